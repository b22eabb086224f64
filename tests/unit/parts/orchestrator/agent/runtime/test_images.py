"""Pull Secrets do not keep containers from starting."""

from __future__ import annotations

from base64 import b64encode
from typing import TYPE_CHECKING
from unittest.mock import AsyncMock, Mock

from decube.kit.clock import ManualClock
from decube.kit.errors import Unavailable
from decube.parts.orchestrator.agent.runtime.images import ImageManager

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.api import Container, ObjectMeta, Pod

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
