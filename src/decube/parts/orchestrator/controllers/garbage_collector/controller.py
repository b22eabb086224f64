"""Runs the garbage collection: plans for objects when their owners or dependents change."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from decube.kit.errors import Compacted, Denied
from decube.parts.orchestrator.controllers.garbage_collector.dependents import owners_by_state, plan
from decube.parts.orchestrator.controllers.runtime.plan import MANAGER, Plan, apply
from decube.reconcile.loop import ReconcileLoop
from decube.store.types import Revision

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.kit.clock import Clock
    from decube.objects.cache import Cache
    from decube.objects.cache_entries import Entry
    from decube.parts.orchestrator.registry.cache.owner_graph import GraphNode, OwnerGraph
    from decube.parts.orchestrator.registry.service import Registry
    from decube.reconcile.supervisor import ControllerStatus

_NAME: Final = "garbage-collector"
_WORKERS: Final = 16
_RETRY_S: Final = 0.1


class GarbageCollection:
    """The running collector."""

    def __init__(
        self,
        resources: Registry,
        relations: OwnerGraph,
        clock: Clock,
        status: ControllerStatus | None = None,
    ) -> None:
        self._resources = resources
        self._relations = relations
        self._written: dict[bytes, int] = {}
        self._controller: ReconcileLoop[bytes] = ReconcileLoop(
            _NAME, self._reconcile, workers=_WORKERS, clock=clock, status=status
        )

    async def run(self) -> None:
        """Run until cancelled."""
        await self._relations.wait_until(Revision(await self._resources.revision()))
        async with asyncio.TaskGroup() as tasks:
            for cache in self._relations.caches:
                tasks.create_task(self._follow(cache), name=f"{_NAME}-changes")
            tasks.create_task(self._controller.run(), name=_NAME)

    async def _follow(self, cache: Cache[GraphNode]) -> None:
        while True:
            await cache.wait_until_loaded()
            seen = cache.revision
            for entry in list(cache.entries()):
                self._add(concerned(None, entry, self._relations))
            try:
                async for events in cache.watch(seen):
                    for event in events:
                        self._add(concerned(event.before, event.after, self._relations))
            except Compacted:
                continue

    def _add(self, keys: Iterator[bytes]) -> None:
        for key in keys:
            self._controller.add(key)

    async def _reconcile(self, key: bytes) -> float | None:
        await self._relations.wait_until(Revision(self._written.pop(key, 0)))
        entry = self._relations.get(key)
        if entry is None or not self._relations.is_served(key):
            return None
        # An owner was written before what refers to it: if it is missing now, it is gone.
        await self._relations.wait_until(entry.row.mod_revision)
        entry = self._relations.get(key)
        if entry is None:
            return None
        steps = plan(entry, self._relations)
        outcome = await apply(self._resources, Plan(steps), MANAGER)
        if outcome.written:
            self._written[key] = max(outcome.written.values())
        if outcome.error is not None:
            raise outcome.error
        if outcome.refusal is not None:
            raise Denied(outcome.refusal.message)
        # An object changed before a step. If its relatives are the same, nothing will report that.
        return _RETRY_S if len(outcome.done) < len(steps) else None


def concerned(
    before: Entry[GraphNode] | None, after: Entry[GraphNode] | None, relations: OwnerGraph
) -> Iterator[bytes]:
    """Return the keys of the objects to plan for after a change."""
    if before is not None and after is not None and before.view == after.view:
        return
    if after is not None:
        _, waiting, gone = owners_by_state(after.view, relations)
        if after.view.is_terminating or waiting or gone:
            yield after.row.key
    if before is not None:
        yield from _deleted_owners(before.view, relations)
    if before is not None and before.view.is_unreadable:
        for dependent in relations.dependents_by_key(before.row.key):
            yield dependent.row.key
    one = before or after
    if one is not None and (after is None or after.view.is_terminating):
        for dependent in relations.dependents(one.view.uid):
            yield dependent.row.key


def _deleted_owners(dependent: GraphNode, relations: OwnerGraph) -> Iterator[bytes]:
    """Return the keys of the owners that can be waiting for a change of their dependent."""
    for owner in dependent.owners:
        key = relations.owner_key(owner, dependent.namespace)
        found = None if key is None else relations.get(key)
        if key is not None and found is not None and found.view.is_terminating:
            yield key
