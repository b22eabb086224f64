"""A claim expands only if its StorageClass allows it, and agents report only the resize."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest
from tests.support.orchestrator.registries import registry_with_admission

from decube.access.users import User
from decube.kube.errors import StatusError
from decube.kube.kinds import LIMIT_RANGES, PERSISTENT_VOLUME_CLAIMS, STORAGE_CLASSES
from decube.registry.options import WriteOptions

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.kube.metadata import Object
    from decube.registry.service import Registry

AGENT = User(name="system:node:one", groups=("system:nodes",), method="certificate")


@pytest.fixture
async def registry() -> AsyncIterator[Registry]:
    async with registry_with_admission() as registry:
        for name, grows in (("fixed", False), ("growing", True)):
            kind = {"provisioner": "example.com", "allowVolumeExpansion": grows}
            await registry.create(
                STORAGE_CLASSES, {"metadata": {"name": name}, **kind}, WriteOptions()
            )
        yield registry


async def add_claim(registry: Registry, kind: str) -> None:
    spec = {
        "accessModes": ["ReadWriteOnce"],
        "storageClassName": kind,
        "resources": {"requests": {"storage": "1Gi"}},
    }
    item = {"metadata": {"name": kind, "namespace": "default"}, "spec": spec}
    await registry.create(PERSISTENT_VOLUME_CLAIMS, item, WriteOptions())


async def change(
    registry: Registry,
    name: str,
    status: dict[str, Any] | None = None,
    user: User | None = None,
) -> None:
    """Update the requested size of a claim, or its status."""

    def changed(item: Object) -> Object:
        if status is not None:
            return {**item, "status": {**item["status"], **status}}
        requests = {"storage": "2Gi"}
        return {**item, "spec": {**item["spec"], "resources": {"requests": requests}}}

    subresource = "" if status is None else "status"
    options = WriteOptions(subresource=subresource, user=user)
    await registry.update(PERSISTENT_VOLUME_CLAIMS, ("default", name), changed, options)


async def test_a_bound_claim_grows_if_its_class_allows_that(registry: Registry) -> None:
    for name in ("fixed", "growing"):
        await add_claim(registry, name)
    with pytest.raises(StatusError, match=r"immutable after creation"):
        await change(registry, "growing")
    for name in ("fixed", "growing"):
        await change(registry, name, {"phase": "Bound"})
    await change(registry, "growing")
    with pytest.raises(StatusError, match="the storageclass that provisions the pvc must support"):
        await change(registry, "fixed")


async def test_an_agent_reports_only_the_size_of_a_volume(registry: Registry) -> None:
    await add_claim(registry, "growing")
    await change(registry, "growing", {"capacity": {"storage": "1Gi"}}, user=AGENT)
    with pytest.raises(StatusError, match="not allowed to update fields other"):
        await change(registry, "growing", {"phase": "Bound"}, user=AGENT)


async def test_a_class_deletes_volumes_with_their_claims(registry: Registry) -> None:
    """Drivers made volumes that stayed, because the default policy was missing."""
    result = await registry.get(STORAGE_CLASSES, "", "fixed")
    assert (result["reclaimPolicy"], result["volumeBindingMode"]) == ("Delete", "Immediate")


async def test_a_claim_cannot_grow_beyond_its_limit_range(registry: Registry) -> None:
    """Only new claims were checked, and a ratio rejected them all for having no limit."""
    ratio = {"maxLimitRequestRatio": {"storage": "2"}}
    limits = [{"type": "PersistentVolumeClaim", "max": {"storage": "1Gi"}, **ratio}]
    item = {"metadata": {"name": "small", "namespace": "default"}, "spec": {"limits": limits}}
    await registry.create(LIMIT_RANGES, item, WriteOptions())
    await add_claim(registry, "growing")
    await change(registry, "growing", {"phase": "Bound"})
    with pytest.raises(StatusError, match="maximum storage usage"):
        await change(registry, "growing")
