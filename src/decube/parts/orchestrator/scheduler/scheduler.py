"""Runs the scheduler: decides about some pods, and binds them with one transaction."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import structlog

from decube.kit.errors import Compacted
from decube.kit.portions import in_portions
from decube.parts.orchestrator.events import EventRecorder
from decube.parts.orchestrator.model.kinds import PODS
from decube.parts.orchestrator.registry.event_sink import RegistryEventSink
from decube.parts.orchestrator.scheduler.algorithm import Decisions, Failure, Round
from decube.parts.orchestrator.scheduler.binding import Writer
from decube.parts.orchestrator.scheduler.cache.cache import Cluster
from decube.parts.orchestrator.scheduler.event_handlers import KINDS, SCHEDULER, Follower
from decube.parts.orchestrator.scheduler.queue import Queue
from decube.reconcile.supervisor import ControllerStatus

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.kit.clock import Clock
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.registry.cache.watch_caches import WatchCaches
    from decube.parts.orchestrator.registry.service import Registry
    from decube.parts.orchestrator.scheduler.queue import Waiting
    from decube.store.types import Revision

_AT_ONCE: Final = 100
_BEFORE_OTHERS: Final = 16
"""The pods to decide about before other tasks of the event loop get their turn."""
_log = structlog.get_logger("decube.scheduler")


class Scheduler:
    """One running scheduler."""

    def __init__(
        self,
        resources: Registry,
        feeds: WatchCaches,
        clock: Clock,
        status: ControllerStatus | None = None,
    ) -> None:
        self._status = status or ControllerStatus()
        self._feeds = feeds
        self._clock = clock
        self._events = EventRecorder(RegistryEventSink(resources, clock, SCHEDULER), clock)
        self._writer = Writer(resources, clock, self._events)

    async def run(self) -> None:
        """Run until cancelled. If changes are missing, everything is read again."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._events.run(), name="scheduler-events")
            while True:
                for kind in KINDS:
                    await self._feeds.of(kind).cache.wait_until_loaded()
                try:
                    await _Session(self._feeds, self._clock, self._writer, self._status).run()
                except* Compacted:
                    _log.info("the scheduler reads all pods again")


class _Session:
    """The scheduler while it sees all changes."""

    def __init__(
        self, feeds: WatchCaches, clock: Clock, writer: Writer, status: ControllerStatus
    ) -> None:
        self._status = status
        status.failing.clear()
        self._feeds = feeds
        self._writer = writer
        self._cluster = Cluster()
        self._queue = Queue(clock)
        self._follower = Follower(self._cluster, self._queue, status)
        self._decisions = Decisions(self._cluster)
        self._changed = asyncio.Event()
        self._woken = (0, 0)

    async def run(self) -> None:
        seen = {}
        for kind in KINDS:
            cache = self._feeds.of(kind).cache
            seen[kind] = cache.revision
            async for entries in in_portions(cache.entries(), _AT_ONCE):
                for entry in entries:
                    self._follower.apply(kind, entry.row.key, entry.row)
        async with asyncio.TaskGroup() as tasks:
            for kind, revision in seen.items():
                name = f"scheduler-{kind.resource}"
                tasks.create_task(self._follow(kind, revision), name=name)
            tasks.create_task(self._schedule(), name="scheduler")

    async def _follow(self, kind: ResourceKind, seen: Revision) -> None:
        async for events in self._feeds.of(kind).cache.watch(seen):
            for event in events:
                entry = event.after or event.before
                if entry is not None:
                    row = None if event.after is None else event.after.row
                    self._follower.apply(kind, entry.row.key, row)
            self._changed.set()

    async def _schedule(self) -> None:
        while True:
            self._wake()
            pods = self._queue.take(_AT_ONCE)
            if not pods:
                self._changed.clear()
                with suppress(TimeoutError):
                    async with asyncio.timeout(self._queue.next_s()):
                        await self._changed.wait()
                continue
            await self._decide(pods)

    def _wake(self) -> None:
        """Try pods again that may fit now."""
        cluster = self._cluster
        before, self._woken = self._woken, (cluster.freed + cluster.outside, cluster.changes)
        if self._woken != before:
            self._queue.wake(only_dependent=self._woken[0] == before[0])

    async def _decide(self, pods: list[Waiting]) -> None:
        """Decide about pods, and write the result."""
        found, groups = Round(), set[tuple[str, str]]()
        for number, pod in enumerate(pods, 1):
            if number % _BEFORE_OTHERS == 0:
                await asyncio.sleep(0)
            if not self._queue.is_known(pod):
                continue
            if not pod.demand.group:
                one = self._decide_one(pod)
                self._follower.assume(one.bindings)
                found.add(one)
            elif (group := (pod.demand.namespace, pod.demand.group)) not in groups:
                groups.add(group)
                await self._decide_group(*group)
        await self._write(found)

    def _decide_one(self, pod: Waiting) -> Round:
        return self._isolated([pod], lambda: self._decisions.one(pod))

    def _isolated(self, pods: list[Waiting], decide: Callable[[], Round]) -> Round:
        """Return a decision. After an error, only these pods stay without a node."""
        try:
            return decide()
        except Exception as error:  # noqa: BLE001 - all other pods must still be scheduled
            _log.exception("a pod cannot be scheduled", pods=["/".join(pod.place) for pod in pods])
            for pod in pods:
                self._cluster.remove(pod.place)
            self._status.errors += 1
            message = f"the scheduler failed for this pod: {error!r}"
            return Round(failures=[Failure(pod, message) for pod in pods])

    async def _decide_group(self, namespace: str, group: str) -> None:
        pods = self._queue.take_group(namespace, group)
        found = self._isolated(pods, lambda: self._decisions.group(pods))
        self._follower.assume(found.bindings)
        await self._write(found, together=True)

    async def _write(self, found: Round, *, together: bool = False) -> None:
        """Write a result. What could not be written is decided again."""
        revisions = await self._writer.bind(found.bindings, together=together)
        for (pod, _), revision in zip(found.bindings, revisions, strict=True):
            if revision:
                self._follower.confirm(pod, revision)
                continue
            self._follower.reject(pod)
            entry = self._feeds.of(PODS).cache.get(PODS.key(*pod.place))
            self._follower.apply(PODS, pod.row.key, None if entry is None else entry.row)
            self._queue.retry(pod)
        for pod in (*(one[0] for one in found.waiting), *(one.pod for one in found.failures)):
            self._queue.park(pod)
        await self._writer.provision(found.waiting)
        await self._writer.explain(found.failures)
