"""Runs controllers: plans for each object when it or what belongs to it changes.

A plan is made only when the caches have the effects of the previous one for the same object, and
all that earlier leaders wrote. Otherwise a controller would create the missing objects again. Only
the leader runs controllers, and a former one cannot write.

A plan reads all objects that belong to one. So the more these are, the longer it waits for further
changes, and the work for 1,000 pods that start is not quadratic.

Each key fails alone: its plan is tried again after a backoff, and its object gets an event.
"""

from __future__ import annotations

import asyncio
import re
from typing import TYPE_CHECKING, Final, Protocol

import msgspec

from decube.kit.errors import Compacted, DecubeError, Denied
from decube.kit.portions import in_portions
from decube.parts.orchestrator.controllers.notes import note_about, notes_of
from decube.parts.orchestrator.controllers.runtime.plan import MANAGER, PlanNote, apply
from decube.parts.orchestrator.controllers.runtime.snapshot import Snapshot
from decube.parts.orchestrator.events import EventRecorder
from decube.parts.orchestrator.model.metadata import ObjectKey, key_of
from decube.parts.orchestrator.registry.event_sink import RegistryEventSink
from decube.reconcile.loop import ReconcileLoop
from decube.store.types import Revision

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from decube.kit.clock import Clock
    from decube.objects.cache_entries import Entry
    from decube.objects.cache_history import CacheEvent
    from decube.parts.orchestrator.controllers.runtime.plan import Outcome, Plan
    from decube.parts.orchestrator.controllers.runtime.snapshot import Objects
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.cache.watch_caches import WatchCaches
    from decube.parts.orchestrator.registry.service import Registry
    from decube.parts.orchestrator.registry.storage.selection import ObjectView
    from decube.reconcile.supervisor import ControllerStatus

_WORKERS: Final = 16
_AT_ONCE: Final = 25
"""The objects that a controller looks at before other requests. All controllers begin together."""
_FEW: Final = 50
_PAUSE_S: Final = 0.0002
"""The time to wait for more changes, for each object that a plan reads."""
_RESYNC_S: Final = 1.0
_RESYNC_S_PER_OBJECT: Final = 0.01
_NAME_TAKEN_S: Final = 1.0
"""The time after which a name that another object has is tried again."""


class Planner(Protocol):
    """A controller of one kind.

    `concerns` returns the objects for which a changed object matters, of the same kind or another.
    These are the same before and after a change that leaves the view of the object as it was.
    """

    @property
    def kind(self) -> ResourceKind:
        """The kind of the objects to plan for."""
        ...

    @property
    def uses(self) -> Sequence[ResourceKind]:
        """The other kinds that `plan` reads or writes."""
        ...

    @property
    def specs_only(self) -> Sequence[ResourceKind]:
        """The kinds of which `plan` reads only labels and specs, but no statuses."""
        ...

    def plan(self, item: Object, world: Snapshot) -> Plan:
        """Return what is missing in the world for an object. Changes nothing."""
        ...

    def concerns(
        self, kind: ResourceKind, entry: Entry[ObjectView], world: Snapshot
    ) -> Iterable[ObjectKey]:
        """Return the places of objects to plan for."""
        ...


def controller_name(planner: Planner) -> str:
    """Return the name of a controller in health and metrics, such as `replica-sets`."""
    return re.sub(r"(?<=.)(?=[A-Z])", "-", type(planner).__name__).lower()


class Running:
    """One running controller."""

    def __init__(
        self,
        planner: Planner,
        resources: Registry,
        feeds: WatchCaches,
        clock: Clock,
        status: ControllerStatus | None = None,
    ) -> None:
        self._planner = planner
        self._kinds = (planner.kind, *planner.uses)
        self._resources = resources
        self._feeds = feeds
        self._clock = clock
        self._name = f"{planner.kind.singular}-controller"
        self._at_start: dict[str, int] = {}
        self._written: dict[ObjectKey, dict[str, int]] = {}
        self._unsure: set[ObjectKey] = set()
        self._refusals: dict[ObjectKey, str] = {}
        self._pauses_s: dict[ObjectKey, float] = {}
        self._said: dict[ObjectKey, list[PlanNote]] = {}
        self._events = EventRecorder(RegistryEventSink(resources, clock, self._name), clock)
        self._controller: ReconcileLoop[ObjectKey] = ReconcileLoop(
            self._name, self._reconcile, workers=_WORKERS, clock=clock, status=status
        )
        self._needs_resync = asyncio.Event()

    async def run(self) -> None:
        """Run until cancelled."""
        for kind in self._kinds:
            await self._feeds.of(kind).cache.wait_until_loaded()
        async with asyncio.TaskGroup() as tasks:
            for kind in self._kinds:
                tasks.create_task(self._follow(kind), name=f"{self._name}-{kind.resource}")
            tasks.create_task(self._resync(), name=f"{self._name}-resync")
            tasks.create_task(self._events.run(), name=f"{self._name}-events")
            tasks.create_task(self._controller.run(), name=self._name)

    async def _follow(self, kind: ResourceKind) -> None:
        """Plan again for the objects that a change concerns."""
        cache = self._feeds.of(kind).cache
        while True:
            await cache.wait_until_loaded()
            seen = cache.revision
            async for entries in in_portions(cache.entries(), _AT_ONCE):
                self._add(kind, entries)
            try:
                async for events in cache.watch(seen):
                    self._add(kind, self._changed(kind, events))
            except Compacted:
                continue

    def _changed(
        self, kind: ResourceKind, events: Iterable[CacheEvent[ObjectView]]
    ) -> Iterator[Entry[ObjectView]]:
        """Return the entries of changes, without those that concern the same objects as others."""
        is_spec_enough = kind in self._planner.specs_only
        for event in events:
            before, after = event.before, event.after
            if is_spec_enough and _is_report(event):
                continue
            if after is not None:
                yield after
            # The cache keeps equal views only once.
            if before is not None and (after is None or before.view is not after.view):
                yield before

    def _add(self, kind: ResourceKind, entries: Iterable[Entry[ObjectView]]) -> None:
        """Plan soon for all objects for which some entries matter."""
        if (
            kind is not self._planner.kind
            and not self._feeds.of(self._planner.kind).cache.row_count
        ):
            return  # most controllers have no objects
        world = self._world()
        for entry in entries:
            try:
                for place in self._planner.concerns(kind, entry, world):
                    self._controller.add(place, after_s=self._pauses_s.get(place, 0.0))
            except Exception:  # noqa: BLE001 - the plan of the malformed object reports it
                self._needs_resync.set()

    async def _resync(self) -> None:
        """Plan for all objects whenever it is unknown which of them a change concerns."""
        kind = self._planner.kind
        while True:
            await self._needs_resync.wait()
            self._needs_resync.clear()
            cache = self._feeds.of(kind).cache
            async for entries in in_portions(cache.entries(), _AT_ONCE):
                for entry in entries:
                    self._controller.add(kind.parse_key(entry.row.key))
            await self._clock.sleep(_RESYNC_S + len(cache) * _RESYNC_S_PER_OBJECT)

    def _world(self, refusal: str = "") -> Snapshot:
        return Snapshot(self._objects, self._clock.now(), refusal)

    def _objects(self, kind: ResourceKind) -> Objects:
        return self._feeds.of(kind).cache

    async def _reconcile(self, place: ObjectKey) -> float | None:
        if not self._at_start:
            self._at_start = await self._newest()
        if place in self._unsure:
            self._written[place] = await self._newest()
            self._unsure.discard(place)
        for needed in (self._at_start, self._written.get(place, {})):
            for kind in self._kinds:
                revision = Revision(needed.get(kind.group_resource, 0))
                await self._feeds.of(kind).cache.wait_until(revision)
        self._written.pop(place, None)
        world = self._world(self._refusals.get(place, ""))
        is_unreadable = world.is_unreadable(self._planner.kind, *place)
        item = None if is_unreadable else world.get(self._planner.kind, *place)
        if item is None:
            self._refusals.pop(place, None)
            self._pauses_s.pop(place, None)
            self._said.pop(place, None)
            return None
        try:
            plan = self._planner.plan(item, world)
        except Exception as error:
            self._record_failure(item, error)
            raise
        if world.decoded > _FEW:
            self._pauses_s[place] = world.decoded * _PAUSE_S
        else:
            self._pauses_s.pop(place, None)
        outcome = await apply(self._resources, plan, MANAGER)
        if outcome.error is not None and not isinstance(outcome.error, DecubeError):
            self._record_failure(item, outcome.error)
        self._record(item, plan, outcome)
        self._note(place, outcome)
        return _NAME_TAKEN_S if outcome.exists else plan.requeue_after_s

    def _record_failure(self, item: Object, error: Exception) -> None:
        cause = error.message if isinstance(error, DecubeError) else repr(error)
        text = (
            f"the controller {controller_name(self._planner)} cannot reconcile this object: {cause}"
        )
        self._events.record(note_about(item, PlanNote("ReconcileFailed", text, is_warning=True)))

    def _record(self, item: Object, plan: Plan, outcome: Outcome) -> None:
        """Record the events of a plan. What it says again is not repeated."""
        for note in notes_of(item, outcome):
            self._events.record(note)
        if plan.notes != self._said.pop(key_of(item), []):
            for said in plan.notes:
                self._events.record(note_about(item, said))
        if plan.notes:
            self._said[key_of(item)] = plan.notes

    async def _newest(self) -> dict[str, int]:
        """Return for each kind the revision that has all writes until now."""
        revision = await self._resources.revision()
        return {kind.group_resource: revision for kind in self._kinds}

    def _note(self, place: ObjectKey, outcome: Outcome) -> None:
        """Keep what the next plan for an object needs. Raises what delays it."""
        if outcome.written:
            self._written[place] = outcome.written
        if outcome.error is not None:
            self._unsure.add(place)
            raise outcome.error
        if outcome.refusal is not None:
            self._refusals[place] = outcome.refusal.message
            raise Denied(outcome.refusal.message)
        if self._refusals.pop(place, ""):
            self._controller.add(place)


class _Stored(msgspec.Struct):
    spec: msgspec.Raw = msgspec.Raw(b"")


_DECODER: Final = msgspec.json.Decoder(_Stored)


def _is_report(event: CacheEvent[ObjectView]) -> bool:
    """Return whether a change left the labels and the spec of an object as they were."""
    before, after = event.before, event.after
    if before is None or after is None or before.view != after.view:
        return False
    specs = [_DECODER.decode(entry.row.value).spec for entry in (before, after)]
    return bytes(specs[0]) == bytes(specs[1])
