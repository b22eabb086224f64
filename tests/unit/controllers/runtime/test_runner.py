"""Controllers with old caches do nothing twice."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

import pytest
from tests.support.orchestrator.controllers import cluster
from tests.support.store.backends import embedded
from tests.support.store.held_watches import HoldingStore

from decube.controllers.replica_set import ReplicaSetController
from decube.controllers.runtime import watches
from decube.controllers.runtime.plan import CreateStep, ReconcilePlan
from decube.controllers.runtime.runner import run_controller
from decube.controllers.runtime.summaries import IDLE_S
from decube.kit.clock import ManualClock
from decube.kit.ids import SequentialIds
from decube.kube.kinds import NAMESPACES, PODS, REPLICA_SETS
from decube.registry.cache.watch_caches import WatchCacheManager
from decube.registry.options import WriteOptions
from decube.registry.service import Registry
from decube.store.types import KeyRange, Put, RangeRequest, Txn

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.controllers.runtime.snapshot import CachedObject, CacheSnapshot
    from decube.kube.api import ReplicaSet
    from decube.kube.metadata import Object, ObjectKey
    from decube.objects.cache import Cache
    from decube.store.protocol import Store
    from decube.store.types import WatchBatch


class LatePods(HoldingStore):
    """A store whose events of pods arrive only after `delivers` is set."""

    def __init__(self, store: Store) -> None:
        super().__init__(store)
        self.delivers.clear()

    def holds(self, batch: WatchBatch) -> bool:
        return any(event.kv.key.startswith(b"/decube/pods/") for event in batch.events)


def replica_set(name: str, replicas: int) -> dict[str, Any]:
    labels = {"app": name}
    template = {
        "metadata": {"labels": labels},
        "spec": {"containers": [{"name": "a", "image": "a"}]},
    }
    spec = {"replicas": replicas, "selector": {"matchLabels": labels}, "template": template}
    return {"metadata": {"name": name}, "spec": spec}


async def test_a_controller_waits_until_it_sees_what_it_created() -> None:
    late: list[LatePods] = []

    def wrapped(store: Store) -> LatePods:
        late.append(LatePods(store))
        return late[0]

    async with cluster(wrapped) as running:
        pods = RangeRequest(range=KeyRange.prefix(PODS.key_prefix.encode()), count_only=True)

        async def wait_for_pods(number: int) -> None:
            async with asyncio.timeout(30):
                while (await late[0].range(pods)).count < number:  # noqa: ASYNC110
                    await asyncio.sleep(0.01)

        await running.create(REPLICA_SETS, replica_set("a", 3))
        await wait_for_pods(3)
        await running.change(REPLICA_SETS, "a", lambda item: item["spec"].update(replicas=5))
        await running.create(REPLICA_SETS, replica_set("b", 1))
        await wait_for_pods(4)
        assert (await late[0].range(pods)).count == 4
        late[0].delivers.set()
        await wait_for_pods(6)
        await running.until_settled()
        assert len(running.all(PODS)) == 6


class Counting(ReplicaSetController):
    """Counts its plans, and the objects that they decode."""

    plans = 0
    decoded = 0

    def plan(self, item: ReplicaSet, snapshot: CacheSnapshot) -> ReconcilePlan:
        self.plans += 1
        plan = super().plan(item, snapshot)
        self.decoded += snapshot.decode_count
        return plan


class Running(NamedTuple):
    """The ReplicaSet controller on a manual clock."""

    controller: Counting
    clock: ManualClock
    registry: Registry
    pods: Cache[Any]
    replica_sets: Cache[Any]

    async def settle(self, step_s: float = 1) -> int:
        """Let the controller do all that is due, and return the number of its plans."""
        before = -1
        while before != self.controller.plans:
            before = self.controller.plans
            await self.clock.advance(step_s)
            await self.pods.wait_until(await self.registry.current_store_revision())
            for _ in range(100):
                await asyncio.sleep(0)
        return self.controller.plans

    async def start_pods(self) -> None:
        for entry in list(self.pods.entries()):
            key, status = PODS.parse_key(entry.row.key), WriteOptions(subresource="status")
            await self.registry.update(PODS, key, partial(with_phase, "Running"), status)


@asynccontextmanager
async def controller_with_pods(
    replicas: int, counting: Counting | None = None
) -> AsyncIterator[Running]:
    """Run the controller until it has created the pods of a ReplicaSet, without passing time."""
    clock, counting = ManualClock(), counting or Counting()
    async with embedded() as store, asyncio.TaskGroup() as group, asyncio.timeout(60):
        registry, caches = Registry(store, clock, SequentialIds()), WatchCacheManager(store)
        await registry.create(NAMESPACES, {"metadata": {"name": "default"}}, WriteOptions())
        item = replica_set("a", replicas)
        item["metadata"]["namespace"] = "default"
        await registry.create(REPLICA_SETS, item, WriteOptions())
        controller = run_controller(counting, registry, caches, clock)
        tasks = [group.create_task(caches.run()), group.create_task(controller)]
        pods, replica_sets = (caches.for_kind(kind).cache for kind in (PODS, REPLICA_SETS))
        running = Running(counting, clock, registry, pods, replica_sets)
        async with asyncio.timeout(30):
            while len(running.pods) < replicas:
                await running.settle(step_s=0)
        yield running
        for task in tasks:
            task.cancel()


async def test_changes_of_many_pods_are_planned_for_together() -> None:
    """A plan reads all pods of its owner: one for each changed pod would be quadratic work."""
    async with controller_with_pods(200) as running:
        before = await running.settle()
        await running.start_pods()
        assert await running.settle() - before < 10


async def test_only_changed_pods_are_decoded_until_their_owner_is_idle() -> None:
    async with controller_with_pods(100) as running:
        key = PODS.parse_key(next(running.pods.entries()).row.key)

        async def decoded_after(phase: str) -> int:
            before, status = running.controller.decoded, WriteOptions(subresource="status")
            await running.registry.update(PODS, key, partial(with_phase, phase), status)
            while running.controller.decoded == before:
                await running.settle(step_s=0.1)
            return running.controller.decoded - before

        while running.controller.plans < 3:  # They create pods, count them, and see the status.
            await running.settle(step_s=0.1)
        assert await decoded_after("Running") < 10
        for _ in range(5):
            await running.settle(step_s=IDLE_S)
        assert await decoded_after("Unknown") > 100


async def test_the_first_changes_of_a_new_pod_share_one_plan() -> None:
    async with controller_with_pods(1) as running:
        await running.start_pods()
        assert await running.settle(step_s=0) == 1
        while not (await running.registry.get(REPLICA_SETS, "default", "a"))["status"]["replicas"]:
            await running.settle()


async def test_a_start_maps_no_related_objects() -> None:
    """Each listed node enqueued all DaemonSets, and each listed pod was mapped by many watches."""
    mapped: list[str] = []

    def remember(changed: CachedObject, _: CacheSnapshot) -> tuple[()]:
        mapped.append(changed.name)
        return ()

    counting = Counting()
    counting.watches = (watches.Watch(NAMESPACES, remember),)
    async with controller_with_pods(1, counting) as running:
        await running.registry.create(NAMESPACES, {"metadata": {"name": "new"}}, WriteOptions())
        while not mapped:
            await running.settle()
        assert mapped == ["new"]


async def test_a_deletion_that_a_relist_hides_is_noticed() -> None:
    """Only the listed pods enqueued their owners, so a ReplicaSet never replaced its only one."""
    async with controller_with_pods(1) as running:
        while running.controller.plans < 3:
            await running.settle()
        before = await running.settle()
        (pod,) = running.pods.entries()
        running.pods._entries.remove(pod.row.key)
        running.pods._history.restart(running.pods.revision)
        assert await running.settle() > before


@pytest.mark.parametrize("is_unreadable", [False, True])
async def test_the_state_of_an_object_whose_deletion_a_relist_hides_is_dropped(
    *, is_unreadable: bool
) -> None:
    """Controllers kept it forever, such as the node matcher of a DaemonSet."""
    dropped: list[ObjectKey] = []

    class Stateful(Counting):
        def plan(self, item: ReplicaSet, snapshot: CacheSnapshot) -> ReconcilePlan:
            plan = super().plan(item, snapshot)
            plan.debounce_s = 0  # Otherwise the runner has a state of its own.
            return plan

        def drop_state_of_deleted_object(self, key: ObjectKey) -> None:
            dropped.append(key)

    async with controller_with_pods(1, Stateful()) as running:
        while running.controller.plans < 3:
            await running.settle()
        cache, key = running.replica_sets, REPLICA_SETS.key("default", "a")
        if is_unreadable:
            await cache._store.txn(Txn(success=(Put(key, b"junk"),)))
            while key not in cache.unreadable:
                await running.settle()
            await running.start_pods()
            await running.settle()
            cache.unreadable.clear()
        cache._entries.remove(key)
        cache._history.restart(cache.revision)
        await running.settle()
        assert dropped == [("default", "a")]


@pytest.mark.parametrize(("timer_s", "period_s"), [(10, 10), (0.2, 5)])
async def test_a_rejected_write_keeps_the_timer_of_its_plan(timer_s: float, period_s: int) -> None:
    """Under a full quota, deadlines and `minReadySeconds` waited for a backoff of a minute."""

    class Rejected(Counting):
        def plan(self, item: ReplicaSet, snapshot: CacheSnapshot) -> ReconcilePlan:
            super().plan(item, snapshot)
            invalid = {"metadata": {"name": "a", "namespace": "default"}}
            return ReconcilePlan([CreateStep(PODS, invalid)], timer_s)

    async with controller_with_pods(0, Rejected()) as running:
        while running.controller.plans < 12:  # The backoff reaches its maximum.
            await running.clock.advance(60)
            await running.settle(step_s=0)
        before = running.controller.plans
        for _ in range(3 * period_s - 1):
            await running.clock.advance(1)
            await running.settle(step_s=0)
        assert 1 <= running.controller.plans - before <= 3


def with_phase(phase: str, pod: Object) -> Object:
    return {**pod, "status": {**pod["status"], "phase": phase}}


async def test_recent_changes_do_not_wait_for_the_first_pass_over_all_objects() -> None:
    reconciled: asyncio.Queue[str] = asyncio.Queue()
    may_continue = asyncio.Event()

    class Recording(ReplicaSetController):
        workers = 1

        async def reconcile(self, item: ReplicaSet, *_: object) -> ReconcilePlan:
            reconciled.put_nowait(item["metadata"]["name"])
            await may_continue.wait()
            return ReconcilePlan([])

    async def create(name: str) -> None:
        item = replica_set(name, 0)
        item["metadata"]["namespace"] = "default"
        await registry.create(REPLICA_SETS, item, WriteOptions())

    clock = ManualClock()
    async with embedded() as store, asyncio.TaskGroup() as group, asyncio.timeout(60):
        registry, caches = Registry(store, clock, SequentialIds()), WatchCacheManager(store)
        await registry.create(NAMESPACES, {"metadata": {"name": "default"}}, WriteOptions())
        for name in "abcd":
            await create(name)
        controller = run_controller(Recording(), registry, caches, clock)
        tasks = [group.create_task(caches.run()), group.create_task(controller)]
        order = [await reconciled.get()]
        await create("new")
        await caches.for_kind(REPLICA_SETS).cache.wait_until(
            await registry.current_store_revision()
        )
        may_continue.set()
        order += [await reconciled.get() for _ in range(4)]
        for task in tasks:
            task.cancel()
    assert order == ["d", "new", "c", "b", "a"]
