"""Runs a controller: its watches fill a work queue, whose workers plan and apply.

An object is reconciled only when the caches contain the writes of its previous plan and of all
earlier leaders. Otherwise a controller would create the same missing pods twice. This replaces
upstream's `ControllerExpectations`.

One cache can be seconds behind another. So a plan that deletes, or is otherwise irreversible, waits
until the controller's caches are current, and is made again if they have changed. This replaces
most of upstream's live reads.

A reconciliation reads all dependents of its object. The more work that was, the longer the pause
before the next one, so that starting 1,000 pods does not take quadratic time.

Each key fails alone: it is requeued with backoff, and its object gets a warning event.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final, override

import msgspec

from decube.controllers.runtime.controller import (
    AnyController,
    ControllerContext,
    CustomQueueController,
    ObjectController,
)
from decube.controllers.runtime.old_templates import pass_on_old_template_mark
from decube.controllers.runtime.plan import (
    ApiWriteResults,
    EventToRecord,
    ReconcilePlan,
    send_api_writes,
    warning_event,
)
from decube.controllers.runtime.snapshot import CachedObject, CacheSnapshot
from decube.controllers.runtime.summaries import SummaryCache
from decube.kit.errors import Compacted, DecubeError
from decube.kit.tasks import cooperative_batches
from decube.kube.metadata import AnyObject, ObjectKey
from decube.reconcile.informer import LIST_BATCH_SIZE, OLD_AND_NEW, EntryChange, list_and_watch
from decube.reconcile.loop import DeniedWithTimer, ReconcileLoop
from decube.store.types import Revision

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from decube.controllers.runtime.watches import Watch
    from decube.kit.clock import Clock
    from decube.kube.kinds import ResourceKind
    from decube.objects.cache import Cache
    from decube.reconcile.queue import WorkQueue
    from decube.reconcile.supervisor import ControllerStatus, Start
    from decube.registry.cache.watch_caches import WatchCacheManager
    from decube.registry.service import Registry
    from decube.registry.storage.selection import IndexedObjectFields

_PAUSE_OBJECTS_MIN: Final = 50
_PAUSE_S_PER_DECODED_OBJECT: Final = 0.0002
_DEBOUNCE_S: Final = attrgetter("debounce_s")
_RESYNC_PAUSE_S: Final = 1.0
_RESYNC_PAUSE_S_PER_OBJECT: Final = 0.01
_REPLANS_MAX: Final = 3
"""Steady changes must not postpone a plan forever."""
_NAME_CONFLICT_RETRY_S: Final = 1.0
_REJECTED_TIMER_S_MIN: Final = 5.0
"""A plan that polls repeats its rejected writes no more often than this."""


async def run_controller(
    controller: AnyController,
    registry: Registry,
    caches: WatchCacheManager,
    clock: Clock,
    status: ControllerStatus | None = None,
) -> None:
    """Run a controller until cancelled, reporting its metrics and failures to `status`."""
    name = controller.name
    context = ControllerContext(registry, caches, clock, controller.event_source or name)
    reconciler: CustomQueueController[Any] = (
        ControllerRunner(controller) if isinstance(controller, ObjectController) else controller
    )
    loop: ReconcileLoop[Any] = ReconcileLoop(
        name,
        lambda key: reconciler.reconcile(key, context),
        workers=controller.workers,
        clock=clock,
        status=status,
    )
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(reconciler.feed_work_queue(context, loop.queue), name=f"{name}-watches")
        tasks.create_task(context.recorder.run(), name=f"{name}-events")
        tasks.create_task(loop.run(), name=name)


class _PreviousReconcileResult(msgspec.Struct):
    """The state kept between reconciliations of an object, such as the last API error."""

    written_revisions: dict[str, int] = msgspec.field(default_factory=dict)
    has_unknown_writes: bool = False
    last_rejection: str = ""
    debounce_s: float = 0.0
    paused_until_s: float = 0.0
    plan_event_identities: frozenset[tuple[str, str, str]] = frozenset()


_INITIAL_STATE: Final = _PreviousReconcileResult()


class ControllerRunner(CustomQueueController[ObjectKey]):
    """Runs a controller's watches, reconciles the queued objects, and sends its API writes."""

    def __init__(self, controller: ObjectController[Any]) -> None:
        self._controller = controller
        self._kinds = controller.required_cache_kinds()
        self._start_revision: int | None = None
        self._states: dict[ObjectKey, _PreviousReconcileResult] = {}
        # For such a controller, `_states` has the key of each object, to find missed deletions.
        self._is_controller_stateful = (
            type(controller).drop_state_of_deleted_object
            is not ObjectController.drop_state_of_deleted_object
        )
        self._summaries = SummaryCache()
        self._needs_resync = asyncio.Event()

    @override
    async def feed_work_queue(
        self, context: ControllerContext, queue: WorkQueue[ObjectKey]
    ) -> None:
        name = self._controller.name
        for kind in self._kinds:
            await context.watch_cache_of_kind(kind).wait_until_loaded()
        own_cache = context.watch_cache_of_kind(self._controller.kind)
        watches_by_kind: dict[ResourceKind, list[Watch]] = {}
        for watch in self._controller.all_watches():
            watches_by_kind.setdefault(watch.kind, []).append(watch)
        on_list = partial(self._enqueue_missed_deletions, own_cache, queue)
        async with asyncio.TaskGroup() as tasks:
            for kind, watches in watches_by_kind.items():
                handler = partial(
                    self._enqueue_affected_objects, context, queue, own_cache, watches
                )
                informer = (
                    list_and_watch(own_cache, handler, partial(handler, is_list=True), on_list)
                    if kind is self._controller.kind
                    else self._watch_related_kind(context, queue, kind, handler)
                )
                tasks.create_task(informer, name=f"{name}-{kind.resource}")
            tasks.create_task(
                self._resync_after_event_handler_errors(context, queue), name=f"{name}-resync"
            )
            tasks.create_task(
                self._summaries.run_idle_eviction_loop(context.clock), name=f"{name}-summaries"
            )

    async def _watch_related_kind(
        self,
        context: ControllerContext,
        queue: WorkQueue[ObjectKey],
        kind: ResourceKind,
        handle: Callable[[Iterable[EntryChange[IndexedObjectFields]]], None],
    ) -> None:
        """Watch a kind without listing it: a list would enqueue duplicates, and miss deletions."""
        cache = context.watch_cache_of_kind(kind)
        seen = cache.revision
        while True:
            with suppress(Compacted):
                await cache.run_handler(seen, lambda events: handle(map(OLD_AND_NEW, events)))
            seen = cache.revision
            await self._enqueue_all_objects(context, queue)

    def _enqueue_missed_deletions(
        self, cache: Cache[IndexedObjectFields], queue: WorkQueue[ObjectKey]
    ) -> None:
        """Enqueue objects that were deleted without a watch event, to drop their state."""
        for key in self._states:
            if cache.get(self._controller.kind.key(*key)) is None:
                queue.add(key)

    def _enqueue_affected_objects(  # noqa: PLR0913 - all but `changes` are bound once
        self,
        context: ControllerContext,
        queue: WorkQueue[ObjectKey],
        own_cache: Cache[IndexedObjectFields],
        watches: list[Watch],
        changes: Iterable[EntryChange[IndexedObjectFields]],
        *,
        is_list: bool = False,
    ) -> None:
        """Add the objects that a batch of watch events of one kind affects to the work queue."""
        kind = watches[0].kind
        if not own_cache.row_count and kind is not self._controller.kind:
            return  # most controllers have no objects
        snapshot = context.new_cache_snapshot()
        debounce_s = max(map(_DEBOUNCE_S, watches))
        for old_entry, new_entry in changes:
            old = None if old_entry is None else CachedObject(kind, old_entry)
            new = None if new_entry is None else CachedObject(kind, new_entry)
            keys: list[ObjectKey] = []
            try:
                for watch in watches:
                    if watch.predicate is None or watch.predicate(old, new):
                        keys += watch.map_change(old, new, snapshot)
            except Exception:  # noqa: BLE001 - reconciling the malformed object reports the error
                self._needs_resync.set()
            for key in keys:
                state = self._states.get(key, _INITIAL_STATE)
                pause_s = state.paused_until_s - context.clock.monotonic_s()
                delay_s = max(debounce_s, state.debounce_s, pause_s)
                if is_list and not delay_s:
                    queue.add_to_backlog(key)
                else:
                    queue.add(key, after_s=delay_s)

    async def _resync_after_event_handler_errors(
        self, context: ControllerContext, queue: WorkQueue[ObjectKey]
    ) -> None:
        """Enqueue all objects again whenever mapping a watch event to queue keys has failed."""
        while True:
            await self._needs_resync.wait()
            self._needs_resync.clear()
            await self._enqueue_all_objects(context, queue)
            count = len(context.watch_cache_of_kind(self._controller.kind))
            await context.clock.sleep(_RESYNC_PAUSE_S + count * _RESYNC_PAUSE_S_PER_OBJECT)

    async def _enqueue_all_objects(
        self, context: ControllerContext, queue: WorkQueue[ObjectKey]
    ) -> None:
        objects = context.new_cache_snapshot().list_undecoded_objects(self._controller.kind)
        async for batch in cooperative_batches(objects, LIST_BATCH_SIZE):
            for cached in batch:
                queue.add_to_backlog(cached.key)

    @override
    async def reconcile(self, key: ObjectKey, context: ControllerContext) -> float | None:
        state = self._states.setdefault(key, _PreviousReconcileResult())
        try:
            await self._wait_until_caches_see_writes(state, context)
            return await self._reconcile_and_send_writes(key, state, context)
        finally:
            if state == _INITIAL_STATE and not self._is_controller_stateful:
                self._states.pop(key, None)

    async def _wait_until_caches_see_writes(
        self, state: _PreviousReconcileResult, context: ControllerContext
    ) -> None:
        """Wait until the watch caches reflect all writes by this controller and former leaders."""
        if self._start_revision is None:
            self._start_revision = await context.registry.current_store_revision()
        minimum = self._start_revision
        if state.has_unknown_writes:
            minimum = await context.registry.current_store_revision()
        for kind in self._kinds:
            revision = max(minimum, state.written_revisions.get(kind.group_resource, 0))
            await context.watch_cache_of_kind(kind).wait_until(Revision(revision))
        state.written_revisions, state.has_unknown_writes = {}, False

    async def _reconcile_and_send_writes(
        self,
        key: ObjectKey,
        state: _PreviousReconcileResult,
        context: ControllerContext,
        discarded: tuple[ReconcilePlan, ...] = (),
    ) -> float | None:
        controller = self._controller
        snapshot = context.new_cache_snapshot(state.last_rejection, self._summaries.pop(key))
        if snapshot.is_object_unreadable(controller.kind, *key):
            return controller.resync_period_s
        obj = snapshot.get(controller.kind, *key)
        if obj is None:
            del self._states[key]
            controller.drop_state_of_deleted_object(key)
            return None
        changes = self._count_cache_changes(context)
        try:
            plan = await controller.reconcile(obj, snapshot, context)
        except Exception as error:
            context.record_event(obj, self._event_for_reconcile_error(error))
            raise
        self._summaries.put(key, snapshot.summaries)
        if _must_wait_for_caches(plan, discarded):
            await context.wait_until_caches_are_current(self._kinds)
            if self._count_cache_changes(context) != changes:
                return await self._reconcile_and_send_writes(
                    key, state, context, (*discarded, plan)
                )
        state.debounce_s = max(plan.debounce_s, controller.debounce_s_min)
        state.paused_until_s = _reconcile_throttled_until_s(controller, snapshot, context.clock)
        return await self._apply_plan(obj, plan, state, context)

    def _count_cache_changes(self, context: ControllerContext) -> int:
        return sum(context.watch_cache_of_kind(kind).changes for kind in self._kinds)

    async def _apply_plan(
        self,
        obj: AnyObject,
        plan: ReconcilePlan,
        state: _PreviousReconcileResult,
        context: ControllerContext,
    ) -> float | None:
        """Send a plan's writes, record its events, and return the requeue delay."""
        controller = self._controller
        pass_on_old_template_mark(obj, plan)
        if plan.replan is None:
            result = await send_api_writes(context.registry, plan.steps, controller.field_manager)
        else:
            async with plan.replan() as steps:
                result = await send_api_writes(context.registry, steps, controller.field_manager)
        for event in self._events_to_record(plan, result, state):
            context.record_event(obj, event)
        state.plan_event_identities = frozenset(event.identity for event in plan.events)
        state.written_revisions = result.revisions
        state.has_unknown_writes = result.error is not None
        if result.error is None and result.first_api_error is not None:
            state.last_rejection = result.first_api_error.message
            if plan.requeue_after_s is not None:  # such as a Job's deadline under a full quota
                timer_s = max(plan.requeue_after_s, _REJECTED_TIMER_S_MIN)
                raise DeniedWithTimer(state.last_rejection, timer_s)
        result.raise_if_any_write_failed()

        if state.last_rejection:
            state.last_rejection = ""
            return 0.0  # the status may still report the rejection
        if result.name_conflict:
            return _NAME_CONFLICT_RETRY_S
        return controller.resync_period_s if plan.requeue_after_s is None else plan.requeue_after_s

    def _events_to_record(
        self, plan: ReconcilePlan, result: ApiWriteResults, state: _PreviousReconcileResult
    ) -> Iterator[EventToRecord]:
        if result.error is not None and not isinstance(result.error, DecubeError):
            yield self._event_for_reconcile_error(result.error)
        yield from result.events_to_record()
        for event in plan.events:
            if event.identity not in state.plan_event_identities:
                yield event

    def _event_for_reconcile_error(self, error: Exception) -> EventToRecord:
        cause = error.message if isinstance(error, DecubeError) else repr(error)
        message = f"the controller {self._controller.name} cannot reconcile this object: {cause}"
        return warning_event("ReconcileFailed", message)


def _must_wait_for_caches(plan: ReconcilePlan, discarded: tuple[ReconcilePlan, ...]) -> bool:
    """Return whether a plan needs current caches, after the waits of the `discarded` plans."""
    if not discarded:
        return plan.is_irreversible or bool(plan.deleted_uids)
    # During a wait, one cache can get ahead of another again, and cause new deletes.
    new_uids = plan.deleted_uids.difference(*(earlier.deleted_uids for earlier in discarded))
    return bool(new_uids) and len(discarded) < _REPLANS_MAX


def _reconcile_throttled_until_s(
    controller: ObjectController[Any], snapshot: CacheSnapshot, clock: Clock
) -> float:
    """Return until when to delay the next reconciliation, or 0 if this one read few objects."""
    if max(snapshot.decode_count, snapshot.summary_count) <= _PAUSE_OBJECTS_MIN:
        return 0.0
    return clock.monotonic_s() + max(
        snapshot.decode_count * _PAUSE_S_PER_DECODED_OBJECT,
        snapshot.summary_count * controller.pause_s_per_summary,
    )


def controller_task_factories(
    controllers: Iterable[AnyController],
    registry: Registry,
    caches: WatchCacheManager,
    clock: Clock,
) -> dict[str, Start]:
    """Return the functions that start each controller and the GC's graph builder, by task name."""
    tasks: dict[str, Start] = {"owner-graph": lambda _: caches.owner_graph.run()}
    for controller in controllers:
        tasks[controller.name] = partial(run_controller, controller, registry, caches, clock)
    return tasks
