"""A claim grows only where a program enlarges its volume, and agents report only that."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.stores import embedded

from decube.access.users import User
from decube.kit.clock import SystemClock
from decube.kit.ids import RandomIds
from decube.parts.orchestrator.model.errors import StatusError
from decube.parts.orchestrator.model.kinds import PERSISTENT_VOLUME_CLAIMS, kind_of
from decube.parts.orchestrator.registry.cache.listers import Listers
from decube.parts.orchestrator.registry.cache.watch_caches import WatchCaches
from decube.parts.orchestrator.registry.options import WriteOptions
from decube.parts.orchestrator.registry.service import Registry

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.parts.orchestrator.model.metadata import Object

CLASSES = kind_of("storage.k8s.io/v1", "StorageClass")
AGENT = User(name="system:node:one", groups=("system:nodes",), method="certificate")


@pytest.fixture
async def resources() -> AsyncIterator[Registry]:
    async with embedded() as store, asyncio.TaskGroup() as tasks:
        feeds, clock = WatchCaches(store), SystemClock()
        running = tasks.create_task(feeds.run())
        made = Registry(store, clock, RandomIds(), listers=Listers(store, feeds, clock))
        namespace = {"metadata": {"name": "default"}}
        await made.create(kind_of("v1", "Namespace"), namespace, WriteOptions())
        for name, grows in (("fixed", False), ("growing", True)):
            kind = {"provisioner": "example.com", "allowVolumeExpansion": grows}
            await made.create(CLASSES, {"metadata": {"name": name}, **kind}, WriteOptions())
        yield made
        running.cancel()


async def add_claim(resources: Registry, kind: str) -> None:
    spec = {
        "accessModes": ["ReadWriteOnce"],
        "storageClassName": kind,
        "resources": {"requests": {"storage": "1Gi"}},
    }
    item = {"metadata": {"name": kind, "namespace": "default"}, "spec": spec}
    await resources.create(PERSISTENT_VOLUME_CLAIMS, item, WriteOptions())


async def change(
    resources: Registry,
    name: str,
    status: dict[str, Any] | None = None,
    user: User | None = None,
) -> None:
    """Change the size that a claim wants, or its status."""

    def changed(item: Object) -> Object:
        if status is not None:
            return {**item, "status": {**item["status"], **status}}
        requests = {"storage": "2Gi"}
        return {**item, "spec": {**item["spec"], "resources": {"requests": requests}}}

    part = "" if status is None else "status"
    written = WriteOptions(subresource=part, user=user)
    await resources.update(PERSISTENT_VOLUME_CLAIMS, ("default", name), changed, written)


async def test_a_bound_claim_grows_if_its_class_allows_that(resources: Registry) -> None:
    for name in ("fixed", "growing"):
        await add_claim(resources, name)
    with pytest.raises(StatusError, match=r"immutable after creation"):
        await change(resources, "growing")
    for name in ("fixed", "growing"):
        await change(resources, name, {"phase": "Bound"})
    await change(resources, "growing")
    with pytest.raises(StatusError, match="the storageclass that provisions the pvc must support"):
        await change(resources, "fixed")


async def test_an_agent_reports_only_the_size_of_a_volume(resources: Registry) -> None:
    await add_claim(resources, "growing")
    await change(resources, "growing", {"capacity": {"storage": "1Gi"}}, user=AGENT)
    with pytest.raises(StatusError, match="not allowed to update fields other"):
        await change(resources, "growing", {"phase": "Bound"}, user=AGENT)


async def test_a_class_deletes_volumes_with_their_claims(resources: Registry) -> None:
    """Drivers made volumes that stayed, because the usual policy was missing."""
    found = await resources.get(CLASSES, "", "fixed")
    assert (found["reclaimPolicy"], found["volumeBindingMode"]) == ("Delete", "Immediate")
