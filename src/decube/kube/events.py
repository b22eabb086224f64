"""Records Kubernetes Events in the background, like client-go's `record.EventRecorder`.

`record` only enqueues, so an event never delays the work that it reports. A repeated event
increments `count` in the existing Event. Events are best effort: they are dropped if the queue is
full or the write fails, which is logged.

The control plane writes through a `RegistryEventSink`, agents through an `ApiEventSink`.
"""

from __future__ import annotations

import asyncio
from collections import Counter, OrderedDict, deque
from typing import TYPE_CHECKING, Final, Literal, NamedTuple, Protocol

import structlog

from decube.kit.errors import DecubeError
from decube.kit.tasks import run_all
from decube.kube.errors import StatusError
from decube.kube.metadata import AnyObject, ObjectKey, key_of, uid_of
from decube.model.timestamps import rfc3339

if TYPE_CHECKING:
    from collections.abc import Sequence
    from datetime import datetime

    from decube.kit.clock import Clock
    from decube.kube.api import Event, ObjectReference

EventType = Literal["Normal", "Warning"]

_QUEUED_MAX: Final = 10_000
_WRITTEN_MAX: Final = 4096
_MESSAGE_LENGTH_MAX: Final = 1024
_BATCH_DELAY_S: Final = 0.1
_ORDINARY_ERRORS: Final = (
    "NotFound",
    "Forbidden",
    "Exhausted",
    "Unavailable",
    "NotLeader",
    "Closed",
)
"""A deleted namespace, a used-up quota, a full or lost store: they last, and would fill the log."""
_log = structlog.get_logger("decube.events")


class InvolvedObject(NamedTuple):
    """The `involvedObject` of an Event, in a hashable form."""

    api_version: str
    kind: str
    namespace: str
    name: str
    uid: str
    field_path: str = ""

    @classmethod
    def from_object(cls, item: AnyObject) -> InvolvedObject:
        """Return the reference to an object, like `reference.GetReference`."""
        return cls(item["apiVersion"], item["kind"], *key_of(item), uid_of(item))


class PendingEvent(NamedTuple):
    """An event in the recorder's queue. Equal ones are aggregated into one Event with a `count`."""

    involved_object: InvolvedObject
    reason: str
    message: str
    action: str = ""
    type: EventType = "Normal"


class EventSink(Protocol):
    """Writes Events to the API, like `record.EventSink`, and sets their names and `source`."""

    batch_size_max: int
    """How many Events `create` accepts in one call."""
    aggregation_s: float
    """How long after its creation an Event still counts repetitions."""

    async def create(self, events: Sequence[Event]) -> Sequence[str | StatusError | DecubeError]:
        """Create Events. Return the name of each, or its error; raise one that concerns all."""
        ...

    async def update_count(self, key: ObjectKey, count: int, last_timestamp: str) -> bool:
        """Set `count` and `lastTimestamp` of an Event. Return False if it no longer exists."""
        ...


class _EventAggregationEntry(NamedTuple):
    """The key, count and creation time of an existing Event, so that repeats update its `count`."""

    key: ObjectKey
    total: int
    created_s: float


class EventRecorder:
    """Queues and aggregates the events of one component. `run` writes them to the sink."""

    def __init__(self, sink: EventSink, clock: Clock) -> None:
        self._sink = sink
        self._clock = clock
        self._queue: deque[tuple[PendingEvent, datetime]] = deque()
        self._has_events = asyncio.Event()
        self._written: OrderedDict[int, _EventAggregationEntry] = OrderedDict()
        """By the hash of the `PendingEvent`, whose texts would double the size."""

    def record(self, record: PendingEvent) -> None:
        """Enqueue an event, or drop it if the queue is full."""
        if len(self._queue) >= _QUEUED_MAX:
            return
        if len(record.message) > _MESSAGE_LENGTH_MAX:
            record = record._replace(message=record.message[:_MESSAGE_LENGTH_MAX])
        self._queue.append((record, self._clock.now()))
        self._has_events.set()

    async def run(self) -> None:
        """Write queued events until cancelled."""
        while True:
            batch = await self._wait_for_event_batch()
            try:
                await self._write_event_batch(batch)
            except (StatusError, DecubeError) as error:
                # An agent without a server would fill the log.
                _log.debug("events were not written", count=len(batch), error=str(error))

    async def _wait_for_event_batch(self) -> list[tuple[PendingEvent, datetime]]:
        """Wait for queued events and return a batch, after a short delay if it is not yet full."""
        await self._has_events.wait()
        queue, size_max = self._queue, self._sink.batch_size_max
        if len(queue) < size_max:
            # The delay also keeps this write from competing with the one that the event reports.
            await self._clock.sleep(_BATCH_DELAY_S)
        batch = [queue.popleft() for _ in range(min(len(queue), size_max))]
        if not queue:
            self._has_events.clear()
        return batch

    async def _write_event_batch(self, batch: list[tuple[PendingEvent, datetime]]) -> None:
        timestamps = {record: rfc3339(time) for record, time in dict(batch).items()}
        counts = Counter(record for record, _ in batch)

        async def aggregate(record: PendingEvent) -> None:
            try:
                if not await self._try_bump_event_count(record, counts[record], timestamps[record]):
                    return
            except (StatusError, DecubeError) as error:
                _log.debug("an event was not updated", error=str(error))
            del counts[record]

        # Concurrent updates share a commit.
        await run_all(*(aggregate(record) for record in counts if hash(record) in self._written))
        new = {record: _new_event(record, counts[record], timestamps[record]) for record in counts}
        if not new:
            return
        outcomes = await self._sink.create(list(new.values()))
        now_s = self._clock.monotonic_s()
        for (record, event), name in zip(new.items(), outcomes, strict=True):
            if not isinstance(name, str):
                continue
            key = (event["metadata"]["namespace"], name)
            self._written[hash(record)] = _EventAggregationEntry(key, event["count"], now_s)
            if len(self._written) > _WRITTEN_MAX:
                self._written.popitem(last=False)
        _log_unwritten_events([error for error in outcomes if not isinstance(error, str)])

    async def _try_bump_event_count(self, record: PendingEvent, count: int, timestamp: str) -> bool:
        """Increase the `count` of an existing Event. Return False if a new Event is needed."""
        written = self._written[hash(record)]
        if self._clock.monotonic_s() - written.created_s > self._sink.aggregation_s:
            return False
        total = written.total + count
        if not await self._sink.update_count(written.key, total, timestamp):
            return False
        self._written[hash(record)] = written._replace(total=total)
        return True


def _log_unwritten_events(errors: Sequence[StatusError | DecubeError]) -> None:
    """Log why Events of a batch were not written, with one line for each kind of error."""
    by_kind: dict[str, list[Exception]] = {}
    for error in errors:
        kind = error.reason if isinstance(error, StatusError) else type(error).__name__
        by_kind.setdefault(kind, []).append(error)
    for kind, similar in by_kind.items():
        log = _log.debug if kind in _ORDINARY_ERRORS else _log.warning
        log("events were not written", count=len(similar), error=str(similar[0]))


def _new_event(record: PendingEvent, count: int, timestamp: str) -> Event:
    """Build an Event without name or source; in `default` if its object is cluster-scoped."""
    involved = record.involved_object
    reference: ObjectReference = {"kind": involved.kind}
    if involved.namespace:
        reference["namespace"] = involved.namespace
    reference |= {"name": involved.name, "uid": involved.uid, "apiVersion": involved.api_version}
    if involved.field_path:
        reference["fieldPath"] = involved.field_path
    event: Event = {
        "metadata": {"namespace": involved.namespace or "default"},
        "involvedObject": reference,
        "reason": record.reason,
        "message": record.message,
        "firstTimestamp": timestamp,
        "lastTimestamp": timestamp,
        "count": count,
        "type": record.type,
    }
    if record.action:
        event["action"] = record.action
    return event
