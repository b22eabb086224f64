"""The lister memoizes lists, but never a stale one."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.access.certificates import TestCa
from tests.support.cache_lag import LaggingStore
from tests.support.orchestrator.api_servers import OwnApi, Request
from tests.support.orchestrator.webhook_server import WebhookServer
from tests.support.store.backends import embedded
from tests.support.store.held_watches import HoldingStore

from decube.kit.clock import SystemClock
from decube.kit.ids import RandomIds
from decube.kube.kinds import CONFIG_MAPS, CUSTOM_RESOURCE_DEFINITIONS, NAMESPACES
from decube.kube.metadata import name_of
from decube.registry.cache.listers import ObjectLister
from decube.registry.cache.watch_caches import WatchCacheManager
from decube.registry.options import DeleteOptions, WriteOptions
from decube.registry.service import Registry
from decube.store.types import Revision

if TYPE_CHECKING:
    from pathlib import Path

    from decube.kube.kinds import ResourceKind


def definition(client_config: dict[str, str]) -> dict[str, Any]:
    """Return a CRD that is stored in v1 and converted to v2 by a webhook."""
    schema = {"openAPIV3Schema": {"type": "object"}}
    names = {"plural": "boxes", "singular": "box", "kind": "Box", "listKind": "BoxList"}
    webhook = {"clientConfig": client_config, "conversionReviewVersions": ["v1"]}
    return {
        "metadata": {"name": "boxes.example.com"},
        "spec": {
            "group": "example.com",
            "scope": "Cluster",
            "names": names,
            "versions": [
                {"name": name, "served": True, "storage": name == "v1", "schema": schema}
                for name in ("v1", "v2")
            ],
            "conversion": {"strategy": "Webhook", "webhook": webhook},
        },
    }


def establish(crd: dict[str, Any]) -> dict[str, Any]:
    conditions = [{"type": name, "status": "True"} for name in ("NamesAccepted", "Established")]
    status = {**crd["status"], "acceptedNames": crd["spec"]["names"], "conditions": conditions}
    return {**crd, "status": status}


def stop_serving(crd: dict[str, Any]) -> dict[str, Any]:
    versions = [{**version, "served": False} for version in crd["spec"]["versions"]]
    return {**crd, "spec": {**crd["spec"], "versions": versions}}


async def test_a_change_during_a_conversion_is_in_the_next_list(tmp_path: Path) -> None:
    loop = asyncio.get_running_loop()
    async with embedded() as store, asyncio.TaskGroup() as tasks:
        caches, clock = WatchCacheManager(store), SystemClock()
        running = tasks.create_task(caches.run())
        listers = ObjectLister(store, caches, clock)
        registry = Registry(store, clock, RandomIds(), listers=listers)

        async def create_box(name: str) -> None:
            box = await registry.create(v1, {"metadata": {"name": name}}, WriteOptions())
            await caches.for_kind(v2).cache.wait_until(
                Revision(int(box["metadata"]["resourceVersion"]))
            )

        def convert(request: dict[str, Any]) -> dict[str, Any]:
            if len(webhooks.received) == 1:
                asyncio.run_coroutine_threadsafe(create_box("b"), loop).result()
            version = request["desiredAPIVersion"]
            converted = [{**box, "apiVersion": version} for box in request["objects"]]
            return {"result": {"status": "Success"}, "convertedObjects": converted}

        with WebhookServer(TestCa(tmp_path)) as webhooks:
            webhooks.responders["/convert"] = convert
            crd = definition(webhooks.client_config("/convert"))
            await registry.create(CUSTOM_RESOURCE_DEFINITIONS, crd, WriteOptions())
            key, options = ("", name_of(crd)), WriteOptions(subresource="status")
            await registry.update(CUSTOM_RESOURCE_DEFINITIONS, key, establish, options)
            await caches.definitions.wait_for_revision(
                Revision(await registry.current_store_revision())
            )
            v2, v1 = caches.catalogue.custom_kinds()
            await create_box("a")

            assert [name_of(box) for box in await listers.list_objects(v2)] == ["a"]
            assert [name_of(box) for box in await listers.list_objects(v2)] == ["a", "b"]
        running.cancel()


async def test_a_list_is_decoded_again_only_after_a_change_in_its_namespace() -> None:
    """After any EndpointSlice changed, a webhook call decoded all those of its namespace."""
    async with embedded() as store, asyncio.TaskGroup() as tasks:
        caches, clock = WatchCacheManager(store), SystemClock()
        running = tasks.create_task(caches.run())
        listers = ObjectLister(store, caches, clock)
        registry = Registry(store, clock, RandomIds(), listers=listers)

        async def create_in(namespace: str) -> None:
            await registry.create(NAMESPACES, {"metadata": {"name": namespace}}, WriteOptions())
            metadata = {"namespace": namespace, "name": "x"}
            await registry.create(CONFIG_MAPS, {"metadata": metadata}, WriteOptions())

        assert await listers.list_objects(CONFIG_MAPS, "a") == []
        await create_in("a")
        first = await listers.list_objects(CONFIG_MAPS, "a")
        await create_in("b")
        assert await listers.list_objects(CONFIG_MAPS, "a") is first
        updated = await registry.update(
            CONFIG_MAPS, ("a", "x"), lambda old: {**old, "data": {"k": "v"}}, WriteOptions()
        )
        assert await listers.list_objects(CONFIG_MAPS, "a") == [updated]
        await registry.delete(CONFIG_MAPS, "a", "x", DeleteOptions(), WriteOptions())
        deleted = Revision(await registry.current_store_revision())
        await caches.for_kind(CONFIG_MAPS).cache.wait_until(deleted)
        assert await listers.list_objects(CONFIG_MAPS, "a") == []
        running.cancel()


async def test_only_the_changed_objects_of_a_list_are_decoded_again() -> None:
    """After one ClusterRole or parameter of a policy changed, a request decoded all of them."""
    async with embedded() as store, asyncio.TaskGroup() as tasks:
        caches, clock = WatchCacheManager(store), SystemClock()
        running = tasks.create_task(caches.run())
        listers = ObjectLister(store, caches, clock)
        registry = Registry(store, clock, RandomIds(), listers=listers)
        for name in "cab":
            await registry.create(NAMESPACES, {"metadata": {"name": name}}, WriteOptions())
            if name == "a":
                before = await listers.list_objects(NAMESPACES)
        after = await listers.list_objects(NAMESPACES)
        assert list(map(name_of, after)) == ["a", "b", "c"]
        assert after[0] is before[0]
        assert after[2] is before[1]
        running.cancel()


async def test_a_list_has_the_defaults_of_the_current_definition() -> None:
    """The parameters of a policy kept the old defaults until an object of their kind changed."""
    async with embedded() as store, asyncio.TaskGroup() as tasks:
        caches, clock = WatchCacheManager(store), SystemClock()
        running = tasks.create_task(caches.run())
        listers = ObjectLister(store, caches, clock)
        registry = Registry(store, clock, RandomIds(), listers=listers)

        async def current_kind() -> ResourceKind:
            revision = Revision(await registry.current_store_revision())
            await caches.definitions.wait_for_revision(revision)
            _, v1 = caches.catalogue.custom_kinds()
            return v1

        def add_default(crd: dict[str, Any]) -> dict[str, Any]:
            schema = crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]
            schema["properties"] = {"size": {"type": "integer", "default": 3}}
            return crd

        crd = definition({})
        del crd["spec"]["conversion"]
        await registry.create(CUSTOM_RESOURCE_DEFINITIONS, crd, WriteOptions())
        key, options = ("", name_of(crd)), WriteOptions(subresource="status")
        await registry.update(CUSTOM_RESOURCE_DEFINITIONS, key, establish, options)
        await registry.create(await current_kind(), {"metadata": {"name": "a"}}, WriteOptions())
        (before,) = await listers.list_objects(await current_kind())
        await registry.update(CUSTOM_RESOURCE_DEFINITIONS, key, add_default, WriteOptions())
        (after,) = await listers.list_objects(await current_kind())
        assert (before.get("size"), after.get("size")) == (None, 3)
        running.cancel()


async def test_a_deleted_quota_does_not_apply_to_the_next_request() -> None:
    """Only creates and updates made admission wait for a lagging cache."""
    path = "/api/v1/namespaces/default"
    quota = {"metadata": {"name": "none"}, "spec": {"hard": {"configmaps": "0"}}}
    create = Request("POST", f"{path}/configmaps", {"metadata": {"name": "a"}})
    async with embedded() as store:
        api = OwnApi(LaggingStore(store, 0.05), with_admission=True)
        await api.start()
        await api.send(Request("POST", f"{path}/resourcequotas", quota))
        quota["status"] = {**quota["spec"], "used": {"configmaps": "0"}}
        await api.send(Request("PUT", f"{path}/resourcequotas/none/status", quota))
        assert (await api.send(create)).status == 403
        await api.send(Request("DELETE", f"{path}/resourcequotas/none"))
        assert (await api.send(create)).status == 201


@pytest.mark.parametrize("is_reloading", [False, True])
async def test_a_list_ends_if_its_cache_is_stopped_while_it_waits(
    monkeypatch: pytest.MonkeyPatch, *, is_reloading: bool
) -> None:
    """It waited forever for the cache of a CRD that was no longer served."""
    monkeypatch.setattr(f"{ObjectLister.__module__}._LOST_WRITE_CHECK_S", 0.01)
    async with embedded() as opened, asyncio.TaskGroup() as tasks, asyncio.timeout(10):
        caches, clock = WatchCacheManager(store := HoldingStore(opened)), SystemClock()
        running = tasks.create_task(caches.run())
        listers = ObjectLister(store, caches, clock)
        registry = Registry(store, clock, RandomIds(), listers=listers)
        crd = definition({})
        del crd["spec"]["conversion"]
        await registry.create(CUSTOM_RESOURCE_DEFINITIONS, crd, WriteOptions())
        key, options = ("", name_of(crd)), WriteOptions(subresource="status")
        await registry.update(CUSTOM_RESOURCE_DEFINITIONS, key, establish, options)
        await caches.definitions.wait_for_revision(await registry.current_store_revision())
        _, kind = caches.catalogue.custom_kinds()
        await caches.wait_until_synced(kind)
        await registry.update(CUSTOM_RESOURCE_DEFINITIONS, key, stop_serving, WriteOptions())
        await caches.definitions.wait_for_revision(await registry.current_store_revision())

        store.delivers.clear()
        if is_reloading:
            cache = caches.for_kind(kind).cache
            cache._loaded.clear()
            cache.loaded_revision = -1
        box = await registry.create(kind, {"metadata": {"name": "a"}}, WriteOptions())
        listing = tasks.create_task(listers.list_objects(kind))
        await asyncio.sleep(0)
        caches.sweep()
        caches.sweep()
        assert not any(cache.kind.custom for cache in caches.started_caches())
        assert await listing == [box]
        running.cancel()
