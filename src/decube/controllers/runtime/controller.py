"""The base classes of controllers.

Nearly every controller subclasses `Controller`: it declares what it watches, and its `plan` method
compares the desired state with the actual one without doing any I/O.

    class ReplicaSetController(Controller[ReplicaSet]):
        name = "replicaset-controller"
        kind = REPLICA_SETS
        owns = (PODS,)

        def plan(self, replica_set: ReplicaSet, snapshot: CacheSnapshot) -> ReconcilePlan: ...

`ObjectController` is for the few that need I/O to decide, and `CustomQueueController` for those
whose queue keys are not objects of one kind.
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Hashable, Iterable
from typing import TYPE_CHECKING, Any, ClassVar, override

from decube.controllers.runtime.plan import FIELD_MANAGER, EventToRecord, ReconcilePlan
from decube.controllers.runtime.snapshot import CacheSnapshot
from decube.controllers.runtime.watches import Watch, map_object_to_own_key, map_to_controller_owner
from decube.kube.events import EventRecorder, InvolvedObject, PendingEvent
from decube.kube.metadata import AnyObject, ObjectKey
from decube.registry.event_sink import RegistryEventSink

if TYPE_CHECKING:
    from decube.controllers.runtime.summaries import Summaries
    from decube.kit.clock import Clock
    from decube.kube.kinds import ResourceKind
    from decube.objects.cache import Cache
    from decube.reconcile.queue import WorkQueue
    from decube.registry.cache.watch_caches import WatchCacheManager
    from decube.registry.service import Registry
    from decube.registry.storage.selection import IndexedObjectFields


class ControllerContext:
    """What a running controller uses: API access, watch caches, a clock and an event recorder."""

    def __init__(
        self, registry: Registry, caches: WatchCacheManager, clock: Clock, event_source: str
    ) -> None:
        self.registry = registry
        self.caches = caches
        self.clock = clock
        self.recorder = EventRecorder(RegistryEventSink(registry, clock, event_source), clock)

    def watch_cache_of_kind(self, kind: ResourceKind) -> Cache[IndexedObjectFields]:
        """Return the watch cache of a kind."""
        return self.caches.for_kind(kind).cache

    async def wait_until_caches_are_current(self, kinds: Iterable[ResourceKind]) -> None:
        """Wait until the caches have all writes that were acknowledged before this call."""
        revision = await self.registry.current_store_revision()
        caches = map(self.watch_cache_of_kind, kinds)
        await asyncio.gather(
            *(cache.wait_until(revision) for cache in caches if not cache.has(revision))
        )

    def new_cache_snapshot(
        self, last_rejection: str = "", summaries: Summaries | None = None
    ) -> CacheSnapshot:
        """Return listers for the watch caches, with the current time."""
        return CacheSnapshot(self.watch_cache_of_kind, self.clock.now(), last_rejection, summaries)

    def record_event(self, obj: AnyObject, event: EventToRecord) -> None:
        """Record an Event about `obj`, unless the event names its own `involved_object`."""
        involved = InvolvedObject.from_object(event.involved_object or obj)
        self.recorder.record(
            PendingEvent(
                involved,
                event.reason,
                event.message,
                type="Warning" if event.is_warning else "Normal",
            )
        )


class BaseController:
    """The base class of all controllers: declares the name, Event source and number of workers."""

    name: ClassVar[str]
    """The unique name in logs, metrics and health checks: upstream's name, if there is one."""
    event_source: ClassVar[str] = ""
    """`source.component` of the controller's events, if upstream's differs from `name`."""
    workers: ClassVar[int] = 16
    """The number of keys that are reconciled concurrently."""
    runs_on_full_store: ClassVar[bool] = False
    """Whether deletions need this controller. If so, it also runs while a full etcd has no leader,
    on several servers at once."""


class ObjectController[AnyObjectT: AnyObject](BaseController, ABC):
    """The base of controllers that reconcile the objects of one kind, and watch related kinds."""

    kind: ResourceKind[AnyObjectT]
    """The reconciled kind. Each change of an object enqueues it, unless `watches` has this kind."""
    owns: ClassVar[tuple[ResourceKind, ...]] = ()
    """The kinds whose changes enqueue the object in their controller reference."""
    watches: tuple[Watch, ...] = ()
    """Other changes that enqueue objects."""
    reads: ClassVar[tuple[ResourceKind, ...]] = ()
    """The kinds that the controller reads from the snapshot without watching them."""
    resync_period_s: ClassVar[float | None] = None
    """The requeue delay for plans that set none."""
    debounce_s_min: ClassVar[float] = 0.0
    """How long watch events are batched for an object that has been reconciled before."""
    pause_s_per_summary: ClassVar[float] = 0.00001
    """The pause after a plan over many summaries, which limits its share of the CPU."""
    field_manager: ClassVar[str] = FIELD_MANAGER

    @abstractmethod
    async def reconcile(
        self, obj: AnyObjectT, snapshot: CacheSnapshot, context: ControllerContext, /
    ) -> ReconcilePlan:
        """Return the API writes that move an object towards its desired state."""

    def drop_state_of_deleted_object(self, key: ObjectKey) -> None:
        """Drop the in-memory state that the controller keeps for a deleted object."""

    def all_watches(self) -> list[Watch]:
        """Return the declared `watches`, plus those of the reconciled kind and the owned kinds."""
        watches = [
            *(Watch(kind, map_to_controller_owner(self.kind)) for kind in self.owns),
            *self.watches,
        ]
        if all(watch.kind is not self.kind for watch in watches):
            watches.insert(0, Watch(self.kind, map_object_to_own_key))
        return watches

    def required_cache_kinds(self) -> list[ResourceKind]:
        """Return the kinds whose caches must be in sync before a reconciliation."""
        return list(dict.fromkeys([*(watch.kind for watch in self.all_watches()), *self.reads]))


class Controller[AnyObjectT: AnyObject](ObjectController[AnyObjectT]):
    """A controller that plans its API writes from the watch caches alone, without I/O."""

    @abstractmethod
    def plan(self, obj: AnyObjectT, snapshot: CacheSnapshot, /) -> ReconcilePlan:
        """Return the API writes that move an object towards its desired state. Does no I/O."""

    @override
    async def reconcile(
        self, obj: AnyObjectT, snapshot: CacheSnapshot, context: ControllerContext
    ) -> ReconcilePlan:
        return self.plan(obj, snapshot)


class CustomQueueController[KeyT: Hashable](BaseController, ABC):
    """The base of controllers that enqueue arbitrary keys themselves, like `WatchesRawSource`."""

    @abstractmethod
    async def feed_work_queue(self, context: ControllerContext, queue: WorkQueue[KeyT], /) -> None:
        """Add keys to the work queue. May run until it is cancelled."""

    @abstractmethod
    async def reconcile(self, key: KeyT, context: ControllerContext, /) -> float | None:
        """Reconcile a work queue key. Return the requeue delay in seconds; None for no requeue."""


type AnyController = ObjectController[Any] | CustomQueueController[Any]
