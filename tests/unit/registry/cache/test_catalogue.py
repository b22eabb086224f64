"""The catalogue follows the CRDs, at a cost that does not depend on other API groups."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, NamedTuple

import pytest
from tests.support.cost import calls_on_loop
from tests.support.store.backends import embedded

from decube.kube.kinds import CUSTOM_RESOURCE_DEFINITIONS, NETWORK_POLICIES
from decube.registry.cache.watch_caches import WatchCacheManager
from decube.registry.storage.rows import encode_for_storage
from decube.store.types import Delete, KeyRange, Put, Txn

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.store.types import Operation


class Scene(NamedTuple):
    """Running watch caches."""

    caches: WatchCacheManager

    async def write(self, *operations: Operation) -> None:
        written = await self.caches.store.txn(Txn(success=operations))
        await self.caches.definitions.cache.wait_until(written.revision)

    def served(self) -> list[str]:
        return [
            f"{kind.api_version} {kind.resource}" for kind in self.caches.catalogue.custom_kinds()
        ]


@pytest.fixture
async def scene() -> AsyncIterator[Scene]:
    async with embedded() as store:
        caches = WatchCacheManager(store)
        running = asyncio.create_task(caches.run())
        await caches.definitions.cache.wait_until_loaded()
        yield Scene(caches)
        running.cancel()
        await asyncio.wait([running])


def established(name: str, *versions: str) -> Put:
    plural, _, group = name.partition(".")
    names = {"plural": plural, "kind": plural.capitalize()}
    served = [{"name": version, "served": True} for version in versions or ("v1",)]
    crd: dict[str, Any] = {
        "metadata": {"name": name, "uid": name},
        "spec": {"group": group, "scope": "Cluster", "names": names, "versions": served},
        "status": {
            "acceptedNames": names,
            "conditions": [{"type": "Established", "status": "True"}],
        },
    }
    key = CUSTOM_RESOURCE_DEFINITIONS.key("", name)
    return Put(key, encode_for_storage(CUSTOM_RESOURCE_DEFINITIONS, crd))


def deleted(name: str) -> Delete:
    return Delete(KeyRange(CUSTOM_RESOURCE_DEFINITIONS.key("", name)))


async def test_kinds_come_change_and_go(scene: Scene) -> None:
    catalogue = scene.caches.catalogue
    await scene.write(established("cups.b.io"), established("jars.b.io"), established("cans.a.io"))
    assert scene.served() == ["a.io/v1 cans", "b.io/v1 cups", "b.io/v1 jars"]
    await scene.write(established("jars.b.io", "v1", "v2"), deleted("cans.a.io"))
    assert scene.served() == ["b.io/v2 jars", "b.io/v1 cups", "b.io/v1 jars"]
    assert "a.io" not in catalogue.groups()
    assert catalogue.find_by_storage_prefix("/decube/kubernetes/a.io/cans/") is None
    preferred = catalogue.resolve_group_version_resource("b.io", "v2", "jars")
    assert catalogue.find_by_storage_prefix("/decube/kubernetes/b.io/jars/") is preferred
    assert catalogue.resolve_group_kind("b.io", "Jars") is preferred


async def test_a_built_in_group_outlives_its_custom_kinds(scene: Scene) -> None:
    for write in (established, deleted):
        await scene.write(write("gates.networking.k8s.io"))
        catalogue = scene.caches.catalogue
        assert bool(catalogue.resolve_group_kind("networking.k8s.io", "Gates")) == (
            write is established
        )
        assert (
            catalogue.resolve_group_kind("networking.k8s.io", "NetworkPolicy") is NETWORK_POLICIES
        )


async def test_a_crd_costs_nothing_for_those_of_other_groups(scene: Scene) -> None:
    """Each change sorted and indexed all kinds again."""

    async def look_up() -> None:
        scene.caches.catalogue.groups()

    calls = []
    for others in (1, 100):
        await scene.write(*(established(f"kind{number}.b.io") for number in range(others)))
        await look_up()
        await scene.write(established("cans.a.io", f"v{others}"))
        calls.append(await calls_on_loop(look_up))
    assert calls[1] < 1.2 * calls[0]
