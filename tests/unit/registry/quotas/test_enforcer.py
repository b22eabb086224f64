"""Objects are created only while they fit into all ResourceQuotas of their namespace."""

from __future__ import annotations

import asyncio
import re
from datetime import UTC, datetime
from random import Random  # noqa: TID251 - seeded
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.orchestrator.registries import registry_with_admission
from tests.support.store.backends import embedded

from decube.kit.clock import SystemClock
from decube.kit.errors import Unavailable
from decube.kit.ids import RandomIds
from decube.kube.errors import StatusError
from decube.kube.kinds import (
    CONFIG_MAPS,
    NAMESPACES,
    PODS,
    RESOURCE_QUOTAS,
    SERVICE_ACCOUNTS,
    SERVICES,
    built_in_kind,
)
from decube.registry.cache.listers import ObjectLister
from decube.registry.cache.watch_caches import WatchCacheManager
from decube.registry.options import WriteOptions
from decube.registry.quotas.evaluator import (
    matches_scopes,
    quota_scopes_of_object,
    quota_usage_of_object,
)
from decube.registry.service import Registry
from decube.store.types import KeyRange, RangeRequest
from decube.store.wrappers import DelegatingStore

if TYPE_CHECKING:
    from decube.store.protocol import Store
    from decube.store.types import Txn, TxnResult

NOW = datetime(2026, 1, 1, tzinfo=UTC)


async def create_maps(
    store: Store, server: str, caches: WatchCacheManager | None = None, *, is_remote: bool = False
) -> int:
    """Create ten ConfigMaps at once as one server does, and return how many were created."""
    watch_caches = caches or WatchCacheManager(store)
    listers = ObjectLister(store, watch_caches, SystemClock())
    registry = Registry(
        store, SystemClock(), RandomIds(), listers=listers, is_store_remote=lambda: is_remote
    )

    async def create(index: int) -> str:
        item = {"metadata": {"name": f"{server}-{index}", "namespace": "default"}}
        try:
            await registry.create(CONFIG_MAPS, item, WriteOptions())
        except (StatusError, Unavailable) as raised:
            return raised.message
        return ""

    async with asyncio.TaskGroup() as tasks:
        running = tasks.create_task(watch_caches.run())
        assert not await registry.can_replicas_share_admission(CONFIG_MAPS, "default")
        errors = await asyncio.gather(*map(create, range(10)))
        running.cancel()
    expected = "exceeded quota: few, requested: configmaps=1|already exists|lost by the test"
    assert all(re.search(expected, error) for error in errors if error), errors
    return errors.count("")


async def used_and_stored_maps(registry: Registry, store: Store) -> tuple[int, int]:
    quota = await registry.get(RESOURCE_QUOTAS, "default", "few")
    maps = await store.range(RangeRequest(range=KeyRange.prefix(CONFIG_MAPS.key_prefix.encode())))
    return int(quota["status"]["used"]["configmaps"]), len(maps.kvs)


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


class CountingStore(DelegatingStore):
    conflicts = running = running_max = 0

    async def txn(self, request: Txn) -> TxnResult:
        self.running += 1
        self.running_max = max(self.running_max, self.running)
        result = await super().txn(request)
        self.running -= 1
        self.conflicts += not result.succeeded
        return result


@pytest.mark.parametrize("is_remote", [False, True])
async def test_concurrent_writes_of_one_server_do_not_conflict(*, is_remote: bool) -> None:
    async with embedded() as store:
        await limit_to_seven_maps(store)
        counting = CountingStore(store)
        assert await create_maps(counting, "a", is_remote=is_remote) == 7
        assert counting.conflicts == 0
        assert (counting.running_max == 1) == is_remote


@pytest.mark.parametrize("taken", range(7))
async def test_a_write_that_fails_leaves_its_share_to_the_others(taken: int) -> None:
    async with embedded() as store:
        registry = await limit_to_seven_maps(store)
        uncharged = {"metadata": {"name": f"a-{taken}", "namespace": "default"}}
        await registry.create(CONFIG_MAPS, uncharged, WriteOptions())
        assert await create_maps(store, "a") == 7
        assert await used_and_stored_maps(registry, store) == (7, 8)


async def test_a_write_that_never_reaches_the_store_leaves_its_share_to_the_others() -> None:
    class LosingStore(DelegatingStore):
        writes = 0

        async def txn(self, request: Txn) -> TxnResult:
            self.writes += 1
            if self.writes == 7:
                raise Unavailable("lost by the test")
            return await super().txn(request)

    async with embedded() as store:
        await limit_to_seven_maps(store)
        assert await create_maps(LosingStore(store), "a") == 7


@pytest.mark.parametrize("seed", range(20))
async def test_usage_stays_exact_if_transactions_are_reordered_or_lost(seed: int) -> None:
    random = Random(seed)  # noqa: S311 - no secret

    async def disturb() -> None:
        for _ in range(random.choice([0, 0, 5, 20])):
            await asyncio.sleep(0)
        if random.random() < 0.05:
            raise Unavailable("lost by the test")

    class UnreliableStore(DelegatingStore):
        async def txn(self, request: Txn) -> TxnResult:
            await disturb()
            result = await super().txn(request)
            await disturb()
            return result

    async with embedded() as store:
        registry, unreliable = await limit_to_seven_maps(store), UnreliableStore(store)
        await asyncio.gather(*(create_maps(unreliable, server) for server in "aab"))
        used, stored = await used_and_stored_maps(registry, store)
        assert 0 < used == stored <= 7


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


async def test_only_cpu_and_memory_must_be_specified() -> None:
    """A quota of an extended resource that ends in `.memory` rejected each pod without it."""
    hard = {"requests.example.com/gpu.memory": "1", "limits.memory": "1"}
    metadata = {"name": "default", "namespace": "default"}
    counted = {"hard": hard, "used": dict.fromkeys(hard, "0")}
    item = {"metadata": metadata, "spec": {"containers": [{"name": "c", "image": "i"}]}}
    async with registry_with_admission() as registry:
        for kind in (SERVICE_ACCOUNTS, RESOURCE_QUOTAS):
            await registry.create(kind, {"metadata": metadata}, WriteOptions())
        status = WriteOptions(subresource="status")
        await registry.update(
            RESOURCE_QUOTAS,
            ("default", "default"),
            lambda quota: {**quota, "status": counted},
            status,
        )
        with pytest.raises(StatusError, match=r"must specify limits\.memory for: c$"):
            await registry.create(PODS, item, WriteOptions())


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
