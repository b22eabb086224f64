"""Objects are created only while they fit into all ResourceQuotas of their namespace."""

from __future__ import annotations

import asyncio
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.orchestrator.registries import registry_with_admission
from tests.support.store.backends import embedded

from decube.kit.clock import SystemClock
from decube.kit.ids import RandomIds
from decube.parts.orchestrator.model.errors import StatusError
from decube.parts.orchestrator.model.kinds import (
    CONFIG_MAPS,
    NAMESPACES,
    PODS,
    RESOURCE_QUOTAS,
    SERVICES,
    built_in_kind,
)
from decube.parts.orchestrator.registry.cache.listers import ObjectLister
from decube.parts.orchestrator.registry.cache.watch_caches import WatchCacheManager
from decube.parts.orchestrator.registry.options import WriteOptions
from decube.parts.orchestrator.registry.quotas.evaluator import (
    matches_scopes,
    quota_scopes_of_object,
    quota_usage_of_object,
)
from decube.parts.orchestrator.registry.service import Registry
from decube.store.wrappers import DelegatingStore

if TYPE_CHECKING:
    from decube.store.protocol import Store
    from decube.store.types import Txn, TxnResult

NOW = datetime(2026, 1, 1, tzinfo=UTC)


async def create_maps(store: Store, server: str, caches: WatchCacheManager | None = None) -> int:
    """Create ten ConfigMaps at once as one server does, and return how many were allowed."""
    watch_caches = caches or WatchCacheManager(store)
    registry = Registry(
        store, SystemClock(), RandomIds(), listers=ObjectLister(store, watch_caches, SystemClock())
    )

    async def create(index: int) -> bool:
        item = {"metadata": {"name": f"{server}-{index}", "namespace": "default"}}
        try:
            await registry.create(CONFIG_MAPS, item, WriteOptions())
        except StatusError as raised:
            return "exceeded quota: few, requested: configmaps=1" not in raised.message
        return True

    async with asyncio.TaskGroup() as tasks:
        running = tasks.create_task(watch_caches.run())
        allowed = await asyncio.gather(*map(create, range(10)))
        assert not await registry.can_create_in_bulk(CONFIG_MAPS, "default")
        running.cancel()
    return sum(allowed)


async def limit_to_seven_maps(store: Store) -> Registry:
    registry = Registry(store, SystemClock(), RandomIds())
    namespace = {"metadata": {"name": "default"}}
    await registry.create(NAMESPACES, namespace, WriteOptions())
    hard = {"configmaps": "7"}
    quota = {"metadata": {"name": "few", "namespace": "default"}, "spec": {"hard": hard}}
    await registry.create(RESOURCE_QUOTAS, quota, WriteOptions())
    status = {"hard": hard, "used": {"configmaps": "0"}}
    options = WriteOptions(subresource="status")
    key = ("default", "few")
    await registry.update(RESOURCE_QUOTAS, key, lambda item: {**item, "status": status}, options)
    return registry


class ConflictCountingStore(DelegatingStore):
    conflicts = 0

    async def txn(self, request: Txn) -> TxnResult:
        result = await super().txn(request)
        self.conflicts += not result.succeeded
        return result


async def test_concurrent_writes_of_one_server_do_not_conflict_on_a_quota() -> None:
    async with embedded() as store:
        await limit_to_seven_maps(store)
        counting = ConflictCountingStore(store)
        assert await create_maps(counting, "a") == 7
        assert counting.conflicts == 0


async def test_waiting_writes_see_a_quota_that_was_raised_meanwhile() -> None:
    def raised(quota: Any) -> Any:  # noqa: ANN401 - any JSON
        quota["status"]["hard"] = {"configmaps": "9"}
        return quota

    class RaisingStore(DelegatingStore):
        """Raises the limit before it acknowledges the write that uses up the quota."""

        writes = 0

        async def txn(self, request: Txn) -> TxnResult:
            result = await super().txn(request)
            self.writes += 1
            if self.writes == 7:
                status = WriteOptions(subresource="status")
                await registry.update(RESOURCE_QUOTAS, ("default", "few"), raised, status)
                await caches.for_kind(RESOURCE_QUOTAS).cache.wait_until(
                    await registry.current_store_revision()
                )
            return result

    async with embedded() as store:
        registry, caches = await limit_to_seven_maps(store), WatchCacheManager(store)
        assert await create_maps(RaisingStore(store), "a", caches) == 9


async def test_two_servers_never_exceed_a_quota() -> None:
    async with embedded() as store:
        registry = await limit_to_seven_maps(store)
        assert sum(await asyncio.gather(create_maps(store, "a"), create_maps(store, "b"))) == 7
        result = await registry.get(RESOURCE_QUOTAS, "default", "few")
        assert result["status"]["used"] == {"configmaps": "7"}


def pod(**spec: object) -> dict[str, Any]:
    return {"metadata": {}, "spec": {"containers": [], **spec}}


def test_a_pod_uses_the_most_that_its_containers_need_at_once() -> None:
    def container(amount: str, **fields: object) -> dict[str, Any]:
        return {"resources": {"requests": {"cpu": amount}}, **fields}

    item = pod(
        containers=[container("500m"), container("1")],
        initContainers=[container("100m", restartPolicy="Always"), container("2")],
        overhead={"cpu": "10m"},
    )
    used = quota_usage_of_object(PODS, item, NOW)
    assert {name: str(amount) for name, amount in used.items()} == {
        "count/pods": "1",
        "pods": "1",
        "cpu": "2110m",
        "requests.cpu": "2110m",
    }
    terminal = {**item, "status": {"phase": "Succeeded"}}
    assert quota_usage_of_object(PODS, terminal, NOW).keys() == {"count/pods"}


def test_node_ports_are_counted() -> None:
    service = {"metadata": {}, "spec": {"type": "NodePort", "ports": [{}, {}]}}
    assert str(quota_usage_of_object(SERVICES, service, NOW)["services.nodeports"]) == "2"


@pytest.mark.parametrize(
    ("spec", "scopes"),
    [
        ({"activeDeadlineSeconds": 5}, {"Terminating", "BestEffort"}),
        ({"priorityClassName": "high"}, {"NotTerminating", "BestEffort", "PriorityClass"}),
    ],
)
def test_a_quota_counts_pods_in_its_scope(spec: dict[str, Any], scopes: set[str]) -> None:
    all_scopes = ("Terminating", "NotTerminating", "BestEffort", "NotBestEffort", "PriorityClass")
    matching = {
        scope
        for scope in all_scopes
        if matches_scopes({"spec": {"scopes": [scope]}}, quota_scopes_of_object(PODS, pod(**spec)))
    }
    assert matching == scopes


async def test_an_update_is_charged_for_what_it_needs_more() -> None:
    """Claims could grow, and Services become load balancers, without a quota charge."""
    hard = {"requests.storage": "5Gi", "services.loadbalancers": "0"}
    quota = {"metadata": {"name": "few", "namespace": "default"}, "spec": {"hard": hard}}
    used = {"requests.storage": "2Gi", "services.loadbalancers": "0"}
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "2Gi"}}}
    spec["storageClassName"] = "growing"
    claim = {"metadata": {"name": "data", "namespace": "default"}, "spec": spec}
    service = {
        "metadata": {"name": "web", "namespace": "default"},
        "spec": {"ports": [{"port": 1}]},
    }
    grows = {
        "metadata": {"name": "growing"}, "provisioner": "a.b", "allowVolumeExpansion": True
    }  # fmt: skip
    claims, status = (
        built_in_kind("v1", "PersistentVolumeClaim"),
        WriteOptions(subresource="status"),
    )
    async with registry_with_admission() as registry:
        await registry.create(
            built_in_kind("storage.k8s.io/v1", "StorageClass"), grows, WriteOptions()
        )
        await registry.create(claims, claim, WriteOptions())
        await registry.create(SERVICES, service, WriteOptions())
        bound = {"phase": "Bound", "capacity": {"storage": "2Gi"}}
        key = ("default", "data")
        await registry.update(claims, key, lambda item: {**item, "status": bound}, status)
        await registry.create(RESOURCE_QUOTAS, quota, WriteOptions())
        counted = {"hard": hard, "used": used}
        few = ("default", "few")
        await registry.update(
            RESOURCE_QUOTAS, few, lambda item: {**item, "status": counted}, status
        )

        async def grow(size: str) -> None:
            def change(item: Any) -> Any:  # noqa: ANN401 - any JSON
                item["spec"]["resources"]["requests"]["storage"] = size
                return item

            await registry.update(claims, key, change, WriteOptions())

        await grow("4Gi")
        with pytest.raises(StatusError, match=r"requested: requests\.storage=2Gi, used: .*=4Gi"):
            await grow("6Gi")
        with pytest.raises(StatusError, match=r"requested: services\.loadbalancers=1"):
            await registry.update(
                SERVICES,
                ("default", "web"),
                lambda item: {**item, "spec": {**item["spec"], "type": "LoadBalancer"}},
                WriteOptions(),
            )
        assert (await registry.get(RESOURCE_QUOTAS, *few))["status"]["used"][
            "requests.storage"
        ] == "4Gi"
