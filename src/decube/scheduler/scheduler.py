"""The scheduler's main loop: pops a batch of pods, schedules them, and binds them together."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

import structlog

from decube.kit.backoff import Backoff
from decube.kit.errors import Compacted, Unavailable
from decube.kit.tasks import cooperative_batches, for_each_concurrently, wait_at_most
from decube.kube.events import EventRecorder
from decube.kube.kinds import PODS, RESOURCE_CLAIMS, ResourceKind
from decube.kube.pods import DEFAULT_SCHEDULER
from decube.reconcile.supervisor import ControllerStatus
from decube.registry.event_sink import RegistryEventSink
from decube.scheduler.algorithm import (
    SchedulingAlgorithm,
    SchedulingFailure,
    SchedulingPlan,
    all_pods_unschedulable_plan,
)
from decube.scheduler.binding import Binder
from decube.scheduler.cache.cache import SchedulerCache
from decube.scheduler.event_handlers import WATCHED_KINDS, SchedulerEventHandler
from decube.scheduler.queue import QueuedPod, SchedulingQueue

if TYPE_CHECKING:
    from decube.kit.clock import Clock
    from decube.kube.metadata import ObjectKey
    from decube.objects.cache_history import CacheWatch
    from decube.registry.cache.watch_caches import WatchCacheManager
    from decube.registry.service import Registry
    from decube.registry.storage.selection import IndexedObjectFields
    from decube.scheduler.cache.device_cache import ClaimWrite

_BATCH_SIZE: Final = 100
_LOAD_BATCH_SIZE: Final = 1_000
"""Large, because no pod is scheduled until all objects are read."""
_YIELD_INTERVAL: Final = 16
"""The number of pods to schedule before yielding to other tasks of the event loop."""
_log = structlog.get_logger("decube.scheduler")


async def run_scheduler_with_restarts(
    registry: Registry,
    caches: WatchCacheManager,
    clock: Clock,
    status: ControllerStatus | None = None,
) -> None:
    """Schedule pods until cancelled. If a watch falls behind, start over with an empty cache."""
    status = status or ControllerStatus()
    recorder = EventRecorder(RegistryEventSink(registry, clock, DEFAULT_SCHEDULER), clock)
    binder = Binder(registry, clock, recorder)
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(recorder.run(), name="scheduler-events")
        claim_writes: dict[ObjectKey, ClaimWrite] = {}
        while True:
            for kind in WATCHED_KINDS:
                await caches.for_kind(kind).cache.wait_until_loaded()
            await _wait_for_earlier_bindings(registry, caches, clock)
            status.failing.clear()
            scheduler = Scheduler(caches, clock, binder, status)
            try:
                await scheduler.run(claim_writes)
            except* Compacted:
                claim_writes = scheduler.claim_writes
                _log.info("the scheduler's watch was compacted; relisting")


async def _wait_for_earlier_bindings(
    registry: Registry, caches: WatchCacheManager, clock: Clock
) -> None:
    """Wait for the writes of a former leader or run, or taken nodes and devices would seem free."""
    backoff = Backoff(clock=clock)
    while True:
        with suppress(Unavailable):
            revision = await registry.current_store_revision()
            for kind in (PODS, RESOURCE_CLAIMS):
                await caches.for_kind(kind).cache.wait_until(revision)
            return
        await backoff.pause()


class Scheduler:
    """Watches the cluster, and assigns pending pods to nodes."""

    def __init__(
        self, caches: WatchCacheManager, clock: Clock, binder: Binder, status: ControllerStatus
    ) -> None:
        self._watch_caches = caches
        self._binder = binder
        self._status = status
        self._cache = SchedulerCache()
        self._queue = SchedulingQueue(clock)
        self._handlers = SchedulerEventHandler(self._cache, self._queue, status)
        self._algorithm = SchedulingAlgorithm(self._cache, clock)
        self._changed = asyncio.Event()
        self._capacity_version = self._additions = 0
        claims = caches.for_kind(RESOURCE_CLAIMS).cache
        self._cache.devices.has_unreadable_claims = lambda: bool(claims.unreadable)

    @property
    def claim_writes(self) -> dict[ObjectKey, ClaimWrite]:
        """The writes of ResourceClaims that the watch has not confirmed."""
        return self._cache.devices.writes

    async def run(self, earlier_claim_writes: dict[ObjectKey, ClaimWrite] | None = None) -> None:
        """Watch and schedule pods. An expired watch raises `Compacted` in an ExceptionGroup."""
        watches = {}
        for kind in WATCHED_KINDS:
            watch_cache = self._watch_caches.for_kind(kind).cache
            watches[kind] = watch_cache.watch(watch_cache.revision)
            async for entries in cooperative_batches(watch_cache.entries(), _LOAD_BATCH_SIZE):
                for entry in entries:
                    self._handlers.handle_watch_event(kind, entry.row.key, entry.row)
        self._cache.devices.adopt_writes(earlier_claim_writes or {})
        async with asyncio.TaskGroup() as tasks:
            for kind, watch in watches.items():
                tasks.create_task(self._watch_kind(kind, watch), name=f"scheduler-{kind.resource}")
            tasks.create_task(self._schedule_forever(), name="scheduler")

    async def _watch_kind(self, kind: ResourceKind, watch: CacheWatch[IndexedObjectFields]) -> None:
        async for events in watch:
            for event in events:
                entry = event.after or event.before
                if entry is not None:
                    row = None if event.after is None else event.after.row
                    self._handlers.handle_watch_event(kind, entry.row.key, row)
            if self._queue:
                self._changed.set()

    async def _schedule_forever(self) -> None:
        while True:
            self._requeue_unschedulable_pods()
            if pods := self._queue.pop(_BATCH_SIZE):
                await self._schedule_pod_batch(pods)
                continue
            self._changed.clear()
            await wait_at_most(self._changed.wait(), self._queue.seconds_until_next_attempt())

    def _requeue_unschedulable_pods(self) -> None:
        """Requeue the unschedulable pods that recent cluster events may have made schedulable."""
        cache = self._cache
        if cache.free_capacity_generation != self._capacity_version:
            self._queue.requeue_unschedulable()
        elif cache.additions != self._additions:
            self._queue.requeue_unschedulable(only_pod_dependent=True)
        self._capacity_version, self._additions = cache.free_capacity_generation, cache.additions

    async def _schedule_pod_batch(self, pods: list[QueuedPod]) -> None:
        """Schedule a batch of pods and write their bindings, separately for each gang of pods."""
        plan, gangs = SchedulingPlan(), dict[tuple[str, str], SchedulingPlan]()
        for count, pod in enumerate(pods, 1):
            if count % _YIELD_INTERVAL == 0 or pod.info.resource_claims:  # A search can be long.
                await asyncio.sleep(0)
            if not self._queue.is_queued_and_unchanged(pod):
                continue
            if not pod.info.pod_group_name:
                plan.extend(self._choose_nodes_and_assume_pods([pod], is_group=False))
            elif (group := (pod.info.namespace, pod.info.pod_group_name)) not in gangs:
                members = self._queue.pop_pod_group_members(*group)
                gangs[group] = self._choose_nodes_and_assume_pods(members, is_group=True)
                await asyncio.sleep(0)
        await for_each_concurrently(gangs.values(), partial(self._run_binding_cycle, atomic=True))
        await self._run_binding_cycle(plan)
        if self.claim_writes:
            await self._binder.write_claims(self._cache.devices)

    def _choose_nodes_and_assume_pods(
        self, pods: list[QueuedPod], *, is_group: bool
    ) -> SchedulingPlan:
        """Choose nodes for one pod or one gang of pods. An exception fails only these pods."""
        algorithm = self._algorithm
        try:
            plan = (
                algorithm.gang_schedule_pod_group(pods)
                if is_group
                else algorithm.schedule_one(pods[0])
            )
        except Exception as error:  # noqa: BLE001 - all other pods must still be scheduled
            _log.exception("failed to schedule a pod", pods=["/".join(pod.key) for pod in pods])
            for pod in pods:
                self._cache.remove_pod(pod.key)
            self._status.errors += 1
            return all_pods_unschedulable_plan(
                pods, f"the scheduler failed for this pod: {error!r}"
            )
        for binding in plan.bindings:
            self._handlers.mark_pod_assumed(binding)
        return plan

    async def _run_binding_cycle(self, plan: SchedulingPlan, *, atomic: bool = False) -> None:
        """Write the pod bindings and failures. Pods whose binding fails go to the backoff queue."""
        revisions = await self._binder.bind_pods(plan.bindings, atomic=atomic)
        for (pod, _), revision in zip(plan.bindings, revisions, strict=True):
            if revision:
                self._handlers.finish_binding(pod, revision)
                continue
            self._handlers.forget_assumed_pod(pod)
            pod.may_be_bound = True
            entry = self._watch_caches.for_kind(PODS).cache.get(PODS.key(*pod.key))
            self._handlers.handle_watch_event(
                PODS, pod.row.key, None if entry is None else entry.row
            )
            self._queue.requeue_with_backoff(pod)
        # No cluster event follows a failed write, so its pod must not wait for one.
        to_retry = await self._binder.bind_pod_volumes(plan.delayed)
        for binding in plan.delayed:
            if binding.pod in to_retry:
                self._algorithm.forget_volumes(binding)
                self._cache.removals += 1  # Another pod may need these volumes.
                self._queue.requeue_with_backoff(binding.pod)
            else:
                self._queue.add_unschedulable(binding.pod, may_retry_early=True)
        # Early retries would flood a pod with Events.
        reported = [
            failure
            for failure in plan.failures
            if not self._is_repeated_failure_during_backoff(failure)
        ]
        to_retry = await self._binder.handle_scheduling_failures(reported) if reported else set()
        for failure in plan.failures:
            if self._queue.is_queued_and_unchanged(failure.pod):
                self._algorithm.release_devices(failure)
            if failure.has_untried_nodes or failure.pod in to_retry:
                self._queue.requeue_with_backoff(failure.pod)
                continue
            # Until the cache shows its victims as terminating, a pod could preempt further ones.
            self._queue.add_unschedulable(failure.pod, may_retry_early=not failure.victims)

    def _is_repeated_failure_during_backoff(self, failure: SchedulingFailure) -> bool:
        is_unchanged = failure.message == failure.pod.message and not failure.victims
        return is_unchanged and self._queue.is_backing_off(failure.pod)
