"""Writes Events: what happened to an object, for people who look at it.

Events are written in the background a moment later, many with one transaction. So their writes do
not compete with those that they are about, such as the start of a pod that was just scheduled. An
event that repeats within an hour is counted in the one that exists. If too many wait, new ones are
dropped.
"""

from __future__ import annotations

import asyncio
from collections import Counter, OrderedDict
from typing import TYPE_CHECKING, Any, Final, Literal, NamedTuple

import structlog

from decube.kit.errors import DecubeError
from decube.model.timestamps import rfc3339
from decube.parts.orchestrator.model.errors import StatusError
from decube.parts.orchestrator.model.kinds import EVENTS
from decube.parts.orchestrator.registry.options import WriteOptions

if TYPE_CHECKING:
    from decube.kit.clock import Clock
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.service import Registry

_WAITING_MAX: Final = 10_000
_KNOWN_MAX: Final = 4096
_AT_ONCE: Final = 100
_LATER_S: Final = 0.1
_TEXT_MAX: Final = 1024
_REPEATED_S_MAX: Final = 3600.0
_log = structlog.get_logger("decube.events")


class Reference(NamedTuple):
    """The object that an event is about."""

    api_version: str
    kind: str
    namespace: str
    name: str
    uid: str


class Event(NamedTuple):
    """An event. `action` is what the component did or tried."""

    about: Reference
    reason: str
    message: str
    action: str = ""
    type: Literal["Normal", "Warning"] = "Normal"


class EventRecorder:
    """Records the events of one component. `run` writes them."""

    def __init__(self, resources: Registry, clock: Clock, component: str) -> None:
        self._resources = resources
        self._clock = clock
        self._component = component
        self._waiting: asyncio.Queue[Event] = asyncio.Queue(_WAITING_MAX)
        self._known: OrderedDict[Event, tuple[float, str]] = OrderedDict()
        self._number = int(clock.now().timestamp() * 1e9)

    def record(self, note: Event) -> None:
        """Write an event soon."""
        if not self._waiting.full():
            self._waiting.put_nowait(note._replace(message=note.message[:_TEXT_MAX]))

    async def run(self) -> None:
        """Write events until cancelled."""
        while True:
            notes = [await self._waiting.get()]
            if self._waiting.qsize() < _AT_ONCE:
                await self._clock.sleep(_LATER_S)
            while not self._waiting.empty() and len(notes) < _AT_ONCE:
                notes.append(self._waiting.get_nowait())
            try:
                await self._write(notes)
            except (StatusError, DecubeError) as error:
                _log.debug("events are lost", number=len(notes), error=str(error))

    async def _write(self, notes: list[Event]) -> None:
        new = []
        for note, number in Counter(notes).items():
            since, name = self._known.get(note, (0.0, ""))
            is_old = self._clock.monotonic_s() - since > _REPEATED_S_MAX
            if not name or is_old or not await self._repeat(note, name, number):
                new.append(self._event(note, number))
        if new:
            await self._resources.create_many(EVENTS, new)

    async def _repeat(self, note: Event, name: str, number: int) -> bool:
        """Count an event in an existing one. Returns whether that still exists."""
        now = rfc3339(self._clock.now())

        def count(event: Object) -> Object:
            return {**event, "count": event.get("count", 1) + number, "lastTimestamp": now}

        place = (note.about.namespace or "default", name)
        try:
            await self._resources.update(EVENTS, place, count, WriteOptions())
        except StatusError as error:
            if error.reason != "NotFound":
                raise
            return False
        return True

    def _event(self, note: Event, number: int) -> dict[str, Any]:
        """Return a new event, and remember its name."""
        self._number += 1
        name = f"{note.about.name}.{self._number:x}"
        self._known[note] = (self._clock.monotonic_s(), name)
        if len(self._known) > _KNOWN_MAX:
            self._known.popitem(last=False)
        about, now = note.about, rfc3339(self._clock.now())
        return {
            "metadata": {"name": name, "namespace": about.namespace or "default"},
            "involvedObject": {
                "kind": about.kind,
                **({"namespace": about.namespace} if about.namespace else {}),
                "name": about.name,
                "uid": about.uid,
                "apiVersion": about.api_version,
            },
            "reason": note.reason,
            "message": note.message,
            "source": {"component": self._component},
            "firstTimestamp": now,
            "lastTimestamp": now,
            "count": number,
            "type": note.type,
            "eventTime": None,
            **({"action": note.action} if note.action else {}),
            "reportingComponent": self._component,
            "reportingInstance": "",
        }
