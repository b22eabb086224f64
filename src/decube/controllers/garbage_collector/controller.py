"""The garbage collector: watches the owner graph of all kinds, and deletes orphaned dependents."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final, override

from decube.controllers.garbage_collector.dependents import (
    classify_owners,
    owners_in_other_namespaces,
    plan_garbage_collection,
)
from decube.controllers.runtime.controller import ControllerContext, CustomQueueController
from decube.controllers.runtime.plan import ApiWriteResults, Step, send_api_writes
from decube.kit.errors import Unavailable
from decube.kube.errors import StatusError
from decube.kube.events import InvolvedObject, PendingEvent
from decube.kube.finalizers import FOREGROUND, ORPHAN
from decube.kube.kinds import API_SERVICES
from decube.reconcile.informer import EntryChange, list_and_watch
from decube.registry.cache.aggregated_objects import is_aggregated_api_object_key
from decube.store.types import Revision

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from decube.apiserver.aggregation.aggregator import Aggregator
    from decube.controllers.garbage_collector.aggregated import AggregatedObjectMonitor
    from decube.objects.cache_storage import Entry
    from decube.reconcile.queue import WorkQueue
    from decube.registry.cache.owner_graph import GraphNode, OwnerGraph

_CONFLICT_RETRY_S: Final = 0.1
_AGGREGATED_RETRY_S: Final = 1.0
_NEW_KINDS_POLL_S: Final = 10.0
_VERIFY_OWNERS_KEY: Final = b"owners"
_VERIFY_OWNERS_S: Final = 0.25


class GarbageCollectorController(CustomQueueController[bytes]):
    """Deletes objects whose owners are gone, and carries out foreground and orphan deletion."""

    name = "garbage-collector-controller"
    runs_on_full_store = True

    def __init__(self, graph: OwnerGraph, aggregator: Aggregator) -> None:
        self._graph = graph
        self._aggregator = aggregator
        self._aggregated: AggregatedObjectMonitor | None = None
        self._written_revisions: dict[bytes, int] = {}
        self._unverified: dict[bytes, Entry[GraphNode]] = {}
        """The objects whose own change, not the deletion of an owner, has enqueued them."""
        self._terminating_owners: dict[str, bytes] = {}
        """The keys of owners that wait for dependents, by uid: an invalid reference has no key."""

    @override
    async def feed_work_queue(self, context: ControllerContext, queue: WorkQueue[bytes]) -> None:
        def enqueue(changes: Iterable[EntryChange[GraphNode]]) -> None:
            for old, new in changes:
                if old is not None and new is None:
                    self._written_revisions.pop(old.row.key, None)
                    if any(self._graph.dependents(old.view.uid)):
                        self._graph.record_owner_deletion(old)
                for key in self._keys_to_reconcile_after_change(old, new):
                    queue.add(key)
                    if new is not None and key == new.row.key and not new.view.is_terminating:
                        self._unverified[key] = new
                        queue.add(_VERIFY_OWNERS_KEY, after_s=_VERIFY_OWNERS_S)

        await self._graph.wait_for_revision(
            Revision(await context.registry.current_store_revision())
        )
        await context.watch_cache_of_kind(API_SERVICES).wait_until_loaded()
        async with asyncio.TaskGroup() as tasks:
            for cache in self._graph.caches:
                tasks.create_task(list_and_watch(cache, enqueue), name=f"{self.name}-graph")
            tasks.create_task(self._monitor_new_kinds(enqueue, context), name=f"{self.name}-kinds")
            await self._aggregator.wait_for_first_extension_server()
            await self._monitor_aggregated_objects(enqueue, context)

    async def _monitor_new_kinds(
        self,
        enqueue: Callable[[Iterable[EntryChange[GraphNode]]], None],
        context: ControllerContext,
    ) -> None:
        """Enqueue the dependents whose owners counted as existing until their CRD was served."""
        known: set[tuple[str, str]] = set()
        while True:
            kinds = context.caches.catalogue.custom_kinds()
            served = {(kind.api_version, kind.kind) for kind in kinds}
            # A restore writes a CRD before its objects, so the scan comes one period later.
            await context.clock.sleep(_NEW_KINDS_POLL_S)
            if new := [kind for _, kind in served - known]:
                enqueue((None, entry) for entry in self._graph.dependents_owned_by_kinds(*new))
            known = served

    async def _monitor_aggregated_objects(
        self,
        enqueue: Callable[[Iterable[EntryChange[GraphNode]]], None],
        context: ControllerContext,
    ) -> None:
        from decube.controllers.garbage_collector import (  # noqa: PLC0415
            aggregated,  # Most clusters have no extension server.
        )

        self._aggregated = aggregated.AggregatedObjectMonitor(
            self._aggregator, self._graph, enqueue, context.clock
        )
        await self._aggregated.run()

    @override
    async def reconcile(self, key: bytes, context: ControllerContext) -> float | None:
        if key == _VERIFY_OWNERS_KEY:
            self._report_owners_in_other_namespaces(context)
            return None
        await self._graph.wait_for_revision(Revision(self._written_revisions.pop(key, 0)))
        entry = self._graph.get(key)
        if entry is None or not self._graph.is_key_of_served_kind(key):
            return None
        # An owner is written before any reference to it. If it is missing now, it was deleted.
        revision = entry.row.mod_revision or await context.registry.current_store_revision()
        await self._graph.wait_for_revision(revision)
        awaited, entry = entry.view, self._graph.get(key)
        if entry is None:
            return None
        if entry.view != awaited:
            return 0.0  # The graph may still lack its new owners, or the dependents to orphan.
        if self._must_deletion_await_informer_sync(entry.view):
            return _AGGREGATED_RETRY_S
        steps = plan_garbage_collection(entry, self._graph)
        if self._aggregated is None:
            result = await send_api_writes(context.registry, steps)
        else:
            result = await _send_garbage_collection_writes(self._aggregated, entry, steps, context)
        if result.revisions and self._graph.get(key) is not None:
            self._written_revisions[key] = max(result.revisions.values())
        result.raise_if_any_write_failed()
        # A conflicting write that leaves owners and finalizers unchanged does not enqueue the key.
        retry_s = _CONFLICT_RETRY_S if self._aggregated is None else _AGGREGATED_RETRY_S
        return retry_s if len(result.succeeded) < len(steps) else None

    def _keys_to_reconcile_after_change(
        self, old: Entry[GraphNode] | None, new: Entry[GraphNode] | None
    ) -> Iterator[bytes]:
        """Yield the owners and dependents that a change affects, like `processGraphChanges`."""
        if old is not None and new is not None and old.view == new.view:
            return
        graph, waiting = self._graph, self._terminating_owners
        if old is not None:
            waiting.pop(old.view.uid, None)
            yield from (waiting[owner.uid] for owner in old.view.owners if owner.uid in waiting)
            if old.view.is_unreadable:
                for dependent in graph.dependents_by_owner_storage_key(old.row.key):
                    yield dependent.row.key
        if new is not None and _needs_garbage_collection(new.view, graph):
            if new.view.is_terminating:
                waiting[new.view.uid] = new.row.key
            yield new.row.key
        changed = old or new
        if changed is not None and (new is None or new.view.is_terminating):
            for dependent in graph.dependents(changed.view.uid):
                yield dependent.row.key

    def _report_owners_in_other_namespaces(self, context: ControllerContext) -> None:
        """Record Events for cross-namespace owners, like `reportInvalidNamespaceOwnerRef`."""
        entries, self._unverified = self._unverified.values(), {}
        served = (entry for entry in entries if self._graph.is_key_of_served_kind(entry.row.key))
        for entry, owner in owners_in_other_namespaces(served, self._graph):
            node, kind = entry.view, self._graph.kind_of_storage_key(entry.row.key)
            key = kind.parse_key(entry.row.key)
            involved = InvolvedObject(kind.api_version, kind.kind, *key, node.uid)
            message = (
                f"ownerRef [{owner.api_version}/{owner.kind}, namespace: {node.namespace}, name: "
                f'{owner.name}, uid: {owner.uid}] does not exist in namespace "{node.namespace}"'
            )
            context.recorder.record(
                PendingEvent(involved, "OwnerRefInvalidNamespace", message, type="Warning")
            )

    def _must_deletion_await_informer_sync(self, node: GraphNode) -> bool:
        """Return whether an orphan or foreground deletion must wait for informers to sync."""
        if not node.is_terminating or {ORPHAN, FOREGROUND}.isdisjoint(node.finalizers):
            return False
        if self._aggregated is None:
            return bool(self._aggregator.servers)
        return self._aggregated.is_initial_list_pending()


async def _send_garbage_collection_writes(
    monitor: AggregatedObjectMonitor,
    entry: Entry[GraphNode],
    steps: list[Step],
    context: ControllerContext,
) -> ApiWriteResults:
    """Send the API writes that garbage-collect an object.

    Sends nothing if a live read shows that a cached owner from an aggregated API is stale.
    """
    try:
        depends_on_owners = bool(steps) and not entry.view.is_terminating
        if depends_on_owners and not await monitor.are_cached_owners_up_to_date(entry.view):
            return ApiWriteResults()
    except StatusError as error:
        raise Unavailable(f"cannot read an owner: {error.message}") from error
    remote = [step for step in steps if is_aggregated_api_object_key(step.kind.key_prefix.encode())]
    local = [
        step for step in steps if not is_aggregated_api_object_key(step.kind.key_prefix.encode())
    ]
    result = await send_api_writes(context.registry, local)
    for step in remote:
        try:
            await monitor.send_api_write(step, entry.row.value.decode())
        except StatusError as error:
            result.record_write_error(step, error)
        else:
            result.succeeded.append((step, entry.view.uid))
    return result


def _needs_garbage_collection(node: GraphNode, graph: OwnerGraph) -> bool:
    """Return whether the garbage collector must process an object.

    True for a terminating object with an `orphan` or `foregroundDeletion` finalizer, and for a
    non-terminating object with an owner that is gone or in foreground deletion. The owners of a
    cluster-scoped object are always checked, because a namespaced one is invalid.
    """
    if node.is_terminating:
        return ORPHAN in node.finalizers or FOREGROUND in node.finalizers
    if not node.owners:
        return False
    owners = classify_owners(node, graph)
    return bool(owners.waiting or owners.dangling or not node.namespace)
