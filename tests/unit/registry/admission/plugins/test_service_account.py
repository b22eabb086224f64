"""The annotation `enforce-mountable-secrets` limits pods to their ServiceAccount's Secrets."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.registries import registry_with_admission

from decube.kube.errors import StatusError
from decube.kube.kinds import PODS, SERVICE_ACCOUNTS
from decube.registry.options import WriteOptions

if TYPE_CHECKING:
    from decube.kube.metadata import Object

METADATA = {"name": "default", "namespace": "default"}
ACCOUNT = {
    "metadata": {**METADATA, "annotations": {"kubernetes.io/enforce-mountable-secrets": "true"}},
    "secrets": [{"name": "own"}],
    "imagePullSecrets": [{"name": "own"}],
}
SPEC = {"containers": [{"name": "a", "image": "a"}]}
DENIAL = '"other" is not allowed because service account default does not reference'


def with_secret(spec: Object, field: str, name: str) -> Object:
    container = {"name": "b", "image": "b"}
    variable = {"name": "A", "valueFrom": {"secretKeyRef": {"name": name, "key": "a"}}}
    entry = {
        "volumes": {"name": "a", "secret": {"secretName": name}},
        "imagePullSecrets": {"name": name},
        "containers": {**container, "env": [variable]},
    }.get(field, {**container, "envFrom": [{"secretRef": {"name": name}}]})
    return {"metadata": dict(METADATA), "spec": {**spec, field: [entry]}}


@pytest.mark.parametrize("field", ["volumes", "imagePullSecrets", "containers", "initContainers"])
async def test_a_pod_uses_only_mountable_secrets(field: str) -> None:
    """The annotation had no effect."""
    async with registry_with_admission() as registry:
        await registry.create(SERVICE_ACCOUNTS, ACCOUNT, WriteOptions())
        pod = with_secret(SPEC, field, "other")
        with pytest.raises(StatusError, match=DENIAL):
            await registry.create(PODS, pod, WriteOptions())
        pod["metadata"]["annotations"] = {"kubernetes.io/config.mirror": "a"}
        with pytest.raises(StatusError, match="a mirror pod may not reference secrets"):
            await registry.create(PODS, pod, WriteOptions())
        await registry.create(PODS, with_secret(SPEC, field, "own"), WriteOptions())


async def test_an_ephemeral_container_uses_only_mountable_secrets() -> None:
    key, field = ("default", "default"), "ephemeralContainers"
    options = WriteOptions(subresource="ephemeralcontainers")
    async with registry_with_admission() as registry:
        await registry.create(SERVICE_ACCOUNTS, ACCOUNT, WriteOptions())
        await registry.create(PODS, {"metadata": METADATA, "spec": SPEC}, WriteOptions())
        with pytest.raises(StatusError, match=DENIAL):
            await registry.update(PODS, key, lambda _: with_secret(SPEC, field, "other"), options)
        await registry.update(PODS, key, lambda _: with_secret(SPEC, field, "own"), options)


async def test_a_mirror_pod_cannot_project_a_service_account_token() -> None:
    """It was admitted, although it has no ServiceAccount."""
    volume = {"name": "a", "projected": {"sources": [{"serviceAccountToken": {"path": "token"}}]}}
    pod = {
        "metadata": {**METADATA, "annotations": {"kubernetes.io/config.mirror": "a"}},
        "spec": {**SPEC, "nodeName": "a", "volumes": [volume]},
    }
    async with registry_with_admission() as registry:
        with pytest.raises(StatusError, match="may not use ServiceAccountToken volume") as denial:
            await registry.create(PODS, pod, WriteOptions())
    assert denial.value.reason == "Forbidden"
