"""Pull Secrets do not keep containers from starting."""

from __future__ import annotations

import json
from base64 import b64encode
from typing import TYPE_CHECKING
from unittest.mock import AsyncMock, Mock

import pytest

from decube.agent.runtime.images import ImageManager
from decube.agent.runtime.state import ContainerStartError
from decube.kit.clock import ManualClock
from decube.kit.errors import Unavailable

if TYPE_CHECKING:
    from decube.kube.api import Container, ObjectMeta, Pod

CONTAINER: Container = {"name": "a", "image": "registry.test/a", "imagePullPolicy": "Always"}
METADATA: ObjectMeta = {"namespace": "default", "uid": "u"}


async def test_pull_secrets_without_a_name_are_ignored() -> None:
    references = AsyncMock()
    images = ImageManager(AsyncMock(), AsyncMock(), references, Mock(), ManualClock())
    pod: Pod = {"metadata": METADATA, "spec": {"imagePullSecrets": [{}, {"name": ""}]}}
    await images.ensure_image_exists(pod, CONTAINER)
    references.get_secret.assert_not_called()


async def test_a_restart_without_the_api_server_uses_the_last_credentials() -> None:
    sources, references = AsyncMock(), AsyncMock()
    data = {".dockercfg": b64encode(b'{"registry.test": {"username": "me"}}').decode()}
    references.get_secret.side_effect = [{"data": data}, Unavailable("down"), {}]
    images = ImageManager(AsyncMock(), sources, references, Mock(), ManualClock())
    pod: Pod = {"metadata": METADATA, "spec": {"imagePullSecrets": [{"name": "login"}]}}
    for users in (["me"], ["me"], []):
        await images.ensure_image_exists(pod, CONTAINER)
        assert [auth.username for auth in sources.puller.pull.call_args.args[1]] == users


@pytest.mark.parametrize(
    ("image", "keys"),
    [
        ("a.test/team-a/web:1", ["a.test/team-a/web", "a.test/team-a", "http://a.test/v2/", "*.*"]),
        ("a.test/team-b/web", ["http://a.test/v2/", "*.*"]),
        ("a.test:5000/team-a/web", ["a.test:5000"]),
        ("b.a.test/web", []),
        ("[::1]:5000/web", ["[::1]:5000"]),
        ("web", ["https://index.docker.io/v1/", "*.*"]),
        ("me/web", ["docker.io/me", "https://index.docker.io/v1/", "*.*"]),
    ],
)
async def test_pull_secrets_match_by_host_port_and_path(image: str, keys: list[str]) -> None:
    """The credentials for one path were tried for the whole registry, in the Secret's order."""
    secrets = (
        ("*.*", "http://a.test/v2/", "a.test/team-a", "a.test:5000", "https://index.docker.io/v1/"),
        ("a.test/team-a/web", "a.test/team-a/web:1", "[::1]:5000", "docker.io/me"),
    )
    configs = (json.dumps({key: {"username": key} for key in secret}) for secret in secrets)
    sources, references = AsyncMock(), AsyncMock()
    references.get_secret.side_effect = [
        {"data": {".dockercfg": b64encode(config.encode()).decode()}} for config in configs
    ]
    images = ImageManager(AsyncMock(), sources, references, Mock(), ManualClock())
    pod: Pod = {"metadata": METADATA, "spec": {"imagePullSecrets": [{"name": "a"}, {"name": "b"}]}}
    await images.ensure_image_exists(pod, {**CONTAINER, "image": image})
    assert [auth.username for auth in sources.puller.pull.call_args.args[1]] == keys


async def test_a_missing_pull_secret_is_reported() -> None:
    references, events = AsyncMock(), Mock()
    references.get_secret.return_value = {}
    images = ImageManager(AsyncMock(), AsyncMock(), references, events, ManualClock())
    pod: Pod = {"metadata": METADATA, "spec": {"imagePullSecrets": [{"name": "login"}]}}
    await images.ensure_image_exists(pod, CONTAINER)
    reasons = [call.args[1] for call in events.record_pod_event.call_args_list]
    assert reasons == ["Pulling", "FailedToRetrieveImagePullSecret", "Pulled"]


@pytest.mark.parametrize(
    ("image", "reason"),
    [
        *((name, "InvalidImageName") for name in ("Web", "web:", "${IMAGE}", "https://a.test/b")),
        *(
            (name, "ErrImagePull")
            for name in ("web", "A.test:5/b__c/d--e:V_1.0", f"[::1]:5/a:1@sha256:{'0' * 64}")
        ),
    ],
)
async def test_a_malformed_image_name_is_not_pulled(image: str, reason: str) -> None:
    """It was retried as `ErrImagePull`, so programs that give up on `InvalidImageName` waited."""
    runtime, sources = AsyncMock(), AsyncMock()
    runtime.images.find.return_value = None
    sources.puller.pull.side_effect = Unavailable("down")
    images = ImageManager(runtime, sources, AsyncMock(), Mock(), ManualClock())
    with pytest.raises(ContainerStartError) as raised:
        await images.ensure_image_exists(
            {"metadata": METADATA, "spec": {}}, {"name": "a", "image": image}
        )
    assert raised.value.waiting.reason == reason


async def test_a_malformed_entry_of_a_pull_secret_is_ignored() -> None:
    """An entry for another registry that was not an object kept every image from being pulled."""
    config = json.dumps({"auths": {"other.test": None, "registry.test": {"username": "ann"}}})
    sources, references = AsyncMock(), AsyncMock()
    references.get_secret.return_value = {
        "data": {".dockerconfigjson": b64encode(config.encode()).decode()}
    }
    images = ImageManager(AsyncMock(), sources, references, Mock(), ManualClock())
    pod: Pod = {"metadata": METADATA, "spec": {"imagePullSecrets": [{"name": "a"}]}}
    await images.ensure_image_exists(pod, CONTAINER)
    assert [auth.username for auth in sources.puller.pull.call_args.args[1]] == ["ann"]


@pytest.mark.parametrize("auths", [None, [], {"registry.test": {"identitytoken": None}}])
async def test_null_in_a_pull_secret_is_no_credential(auths: object) -> None:
    """`{"auths": null}` kept every image from being pulled, and null was the token `None`."""
    config = b64encode(json.dumps({"auths": auths}).encode()).decode()
    sources, references = AsyncMock(), AsyncMock()
    references.get_secret.return_value = {"data": {".dockerconfigjson": config}}
    images = ImageManager(AsyncMock(), sources, references, Mock(), ManualClock())
    pod: Pod = {"metadata": METADATA, "spec": {"imagePullSecrets": [{"name": "a"}]}}
    await images.ensure_image_exists(pod, CONTAINER)
    assert not any(auth.identity_token for auth in sources.puller.pull.call_args.args[1])
