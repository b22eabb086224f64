"""The queue of this server: which runs wait, which slots are taken, and who waits for work.

It follows the shared cache of runs.
"""

from __future__ import annotations

import asyncio
import heapq
from collections import Counter, OrderedDict
from contextlib import suppress
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from decube.kit.errors import Compacted, Corrupt
from decube.kit.escaping import escaped
from decube.model.timestamps import rfc3339_micro
from decube.parts.jobs.runs.dispatch.long_poll import Waiters
from decube.parts.jobs.runs.storage import RUNS
from decube.parts.jobs.runs.types import State
from decube.parts.jobs.types import PRIORITY_DEFAULT

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from decube.kit.clock import Clock
    from decube.objects.cache import Cache
    from decube.objects.cache_entries import Entry
    from decube.parts.jobs.runs.dispatch.long_poll import Waiter
    from decube.store.types import KeyValue

_BLOCKED: Final = timedelta(seconds=0.1)
_QUICK: Final = timedelta(seconds=1)
"""The time from the assignment to the end of a run that needs no executor for itself."""
_USERS_KEPT_MAX: Final = 10_000


class Pick(NamedTuple):
    """A run that this server wants to assign, and the slots that it takes."""

    run_id: str
    slots: tuple[str, ...]


class Queue:
    """The waiting runs of all servers, as this one sees them. `run` keeps it current."""

    def __init__(self, runs: Cache[RunSummary], clock: Clock) -> None:
        self.runs = runs
        self._clock = clock
        self._waiting = WaitingRuns()
        self._delayed: list[tuple[str, str]] = []
        self._slots: set[str] = set()
        self._taken: Counter[str] = Counter()
        # Slots of runs that are being assigned, which others can be faster to take.
        self._reserved: dict[str, str] = {}
        self._sessions: Counter[str] = Counter()
        self._endings: dict[str, asyncio.Event] = {}
        # Jobs whose latest run was quick.
        self._quick: set[str] = set()
        self._waiters = Waiters()
        self._delay_changed = asyncio.Event()

    def __len__(self) -> int:
        return len(self._waiting)

    def take(self, waiter: Waiter, number: int) -> list[Pick]:
        """Take up to `number` runs for an executor. `give_back` those that are not assigned."""
        picks = []
        number = min(number, self._waiters.share_of(waiter, len(self._waiting)))
        for run_id, place in self._waiting.take(waiter.labels, number, self._has_room):
            slots = tuple(self._free_slot(*limit) for limit in place.needs.limits)
            self._reserved.update(dict.fromkeys(slots, run_id))
            picks.append(Pick(run_id, slots))
        return picks

    def reserve(self, run_id: str, limits: Mapping[str, int]) -> tuple[str, ...]:
        """Take the free slots of limits for a run that does not wait. `give_back` frees them."""
        slots = tuple(filter(None, (self._free_slot(*limit) for limit in limits.items())))
        self._reserved.update(dict.fromkeys(slots, run_id))
        return slots

    def give_back(self, pick: Pick, *, is_blocked: bool = False) -> None:
        """Let a run wait again, unless somebody else has it now.

        One that `is_blocked` by a slot which looked free here waits a moment before the next try.
        """
        for slot in pick.slots:
            if self._reserved.get(slot) == pick.run_id:
                del self._reserved[slot]
        entry = self.runs.get(key_of(pick.run_id))
        if entry is not None and is_blocked:
            self._delay(rfc3339_micro(self._clock.now() + _BLOCKED), pick.run_id)
        elif entry is not None:
            self._add(entry)

    def is_full(self, limit: str, number: int) -> bool:
        """Return whether as many runs as a limit allows have been assigned."""
        return self._taken[limit] >= number

    async def wait_until_finished(self, run_id: str) -> None:
        """Return when a run that this server knows has finished."""
        if self.runs.get(key_of(run_id)) is not None:
            await self._endings.setdefault(run_id, asyncio.Event()).wait()

    def sessions(self) -> list[str]:
        """Return the sessions that have runs."""
        self._sessions = +self._sessions
        return list(self._sessions)

    def join(self, waiter: Waiter) -> None:
        """Let an executor wait until it leaves. Its earlier request ends."""
        self._waiters.join(waiter)

    def rest(self, waiter: Waiter) -> None:
        """Wake this executor for all news from now on; it looks for runs after this."""
        self._waiters.rest(waiter)

    def leave(self, waiter: Waiter) -> None:
        """Wake this executor no more. Others take their turn, if it was woken for one of them."""
        self._waiters.leave(waiter)
        self.wake_others()

    def wake_others(self) -> None:
        """Wake an executor for each kind of runs that wait and can be assigned."""
        if not self._waiters.are_idle:
            return
        for needs in self._waiting.needs():
            if self._has_room(needs):
                self._waiters.wake(needs.labels)

    async def run(self) -> None:
        """Follow the runs until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._follow())
            tasks.create_task(self._end_delays())

    async def _follow(self) -> None:
        while True:
            await self.runs.wait_until_loaded()
            self._restart()
            try:
                async for changes in self.runs.watch(self.runs.revision):
                    for change in changes:
                        self._apply(change.before, change.after)
            except Compacted:
                continue

    def _restart(self) -> None:
        self._waiting, self._delayed, self._slots = WaitingRuns(), [], set()
        self._reserved.clear()
        self._taken.clear()
        self._sessions.clear()
        for entry in sorted(self.runs.entries(), key=lambda entry: entry.row.key):
            self._apply(None, entry)
        for run_id in [one for one in self._endings if self.runs.get(key_of(one)) is None]:
            self._endings.pop(run_id).set()

    def _apply(self, before: Entry[RunSummary] | None, after: Entry[RunSummary] | None) -> None:
        freed = before.view.status.slots if before is not None else ()
        self._slots.difference_update(freed)
        self._taken.subtract(map(_limit_of, freed))
        for entry, change in ((before, -1), (after, 1)):
            if entry is not None and entry.view.status.state in ("ASSIGNED", "RUNNING"):
                self._sessions[entry.view.status.session] += change
        if after is None:
            if before is not None:
                self._waiting.remove(id_of(before))
                self._note_duration(before.view)
                if ending := self._endings.pop(id_of(before), None):
                    ending.set()
        else:
            self._taken.update(map(_limit_of, after.view.status.slots))
            for slot in after.view.status.slots:
                self._slots.add(slot)
                self._reserved.pop(slot, None)
            self._add(after)
            if after.view.status.cancelled_by:
                self._waiters.wake_session(after.view.status.session)
        if freed:
            self.wake_others()

    def _add(self, entry: Entry[RunSummary]) -> None:
        """Let a run wait if it is its turn."""
        run_id, spec, status = id_of(entry), entry.view.spec, entry.view.status
        if status.state != "PENDING" or status.is_in_doubt:
            self._waiting.remove(run_id)
            return
        if status.not_before and status.not_before > rfc3339_micro(self._clock.now()):
            self._delay(status.not_before, run_id)
            return
        labels = tuple(sorted(spec.task.requires.items()))
        needs = Needs(labels, tuple(sorted(spec.limits.items())))
        place = Place(needs, spec.priority, spec.user)
        self._waiting.add(run_id, place, is_first=status.attempt > 0)
        self._waiters.wake(labels, is_quick=spec.job in self._quick)

    def _note_duration(self, run: RunSummary) -> None:
        """Note whether a run that has finished was quick."""
        if run.status.assigned_at > rfc3339_micro(self._clock.now() - _QUICK):
            self._quick.add(run.spec.job)
        else:
            self._quick.discard(run.spec.job)

    def _delay(self, until: str, run_id: str) -> None:
        heapq.heappush(self._delayed, (until, run_id))
        self._delay_changed.set()

    def _has_room(self, needs: Needs) -> bool:
        return all(self._free_slot(*limit) for limit in needs.limits)

    def _free_slot(self, limit: str, number: int) -> str:
        """Return a free slot below a limit, "" if all are taken."""
        names = (f"{limit}/{place}" for place in range(number))
        taken = (self._slots, self._reserved)
        return next((name for name in names if not any(name in one for one in taken)), "")

    async def _end_delays(self) -> None:
        """Let runs wait whose delay is over."""
        while True:
            self._delay_changed.clear()
            now = self._clock.now()
            while self._delayed and self._delayed[0][0] <= rfc3339_micro(now):
                _, run_id = heapq.heappop(self._delayed)
                entry = self.runs.get(key_of(run_id))
                if entry is not None:
                    self._add(entry)
            pause_s = None
            if self._delayed:
                pause_s = (datetime.fromisoformat(self._delayed[0][0]) - now).total_seconds()
            with suppress(TimeoutError):
                async with asyncio.timeout(pause_s):
                    await self._delay_changed.wait()


def _limit_of(slot: str) -> str:
    return slot.rpartition("/")[0]


def key_of(run_id: str) -> bytes:
    """Return the key of an unfinished run."""
    return f"{RUNS.root}{run_id}".encode()


def id_of(entry: Entry[RunSummary]) -> str:
    """Return the id of a run."""
    return entry.row.key[len(RUNS.root) :].decode()


def row_of(runs: Cache[RunSummary], run_id: str) -> KeyValue | None:
    """Return the row of an unfinished run as this server knows it."""
    entry = runs.get(key_of(run_id))
    return None if entry is None else entry.row


# MERGED The waiting runs in the order of their assignment, in memory.
# MERGED
# MERGED Higher priorities come first. Among equal ones, the user goes first who was served least lately, and
# MERGED each user's runs keep their order. Runs that need the same labels and limits share a lane, so that a
# MERGED full limit or a missing executor delays no others, and each step takes the same time however many
# MERGED runs wait.


class Needs(NamedTuple):
    """The labels that an executor must have, and the limits that the run counts for."""

    labels: tuple[tuple[str, str], ...] = ()
    limits: tuple[tuple[str, int], ...] = ()


class Place(NamedTuple):
    """Where a run waits."""

    needs: Needs
    priority: int
    user: str


class _Lane:
    """Runs with the same needs. The heap has each queue once, with its user's service then."""

    def __init__(self) -> None:
        self.queues: dict[tuple[int, str], OrderedDict[str, None]] = {}
        self.heap: list[tuple[int, float, str]] = []


class WaitingRuns:
    """Runs by their place. Ids sort by age."""

    def __init__(self) -> None:
        self._places: dict[str, Place] = {}
        self._lanes: dict[Needs, _Lane] = {}
        self._served: dict[str, float] = {}
        self._floor = 0.0

    def __len__(self) -> int:
        return len(self._places)

    def add(self, run_id: str, place: Place, *, is_first: bool = False) -> None:
        """Add a run, as the first one of its user if it waited before."""
        if run_id in self._places:
            if self._places[run_id] == place:
                return
            self.remove(run_id)
        self._places[run_id] = place
        lane = self._lanes.setdefault(place.needs, _Lane())
        name = (-place.priority, place.user)
        queue = lane.queues.get(name)
        if queue is None:
            queue = lane.queues[name] = OrderedDict()
            heapq.heappush(lane.heap, (name[0], self._service(place.user), place.user))
        queue[run_id] = None
        if is_first:
            queue.move_to_end(run_id, last=False)

    def remove(self, run_id: str) -> Place | None:
        """Remove a run and return where it waited; None if it did not."""
        place = self._places.pop(run_id, None)
        if place is not None:
            del self._lanes[place.needs].queues[-place.priority, place.user][run_id]
        return place

    def needs(self) -> list[Needs]:
        """Return the needs of all waiting runs."""
        return [needs for needs, lane in self._lanes.items() if any(lane.queues.values())]

    def take(
        self, labels: Mapping[str, str], number: int, has_room: Callable[[Needs], bool]
    ) -> Iterator[tuple[str, Place]]:
        """Remove up to `number` runs for an executor with these labels, and yield them in order.

        `has_room` is asked for the limits of each run before it is taken.
        """
        lanes = [
            (needs, lane)
            for needs, lane in self._lanes.items()
            if all(labels.get(name) == value for name, value in needs.labels)
        ]
        while number > 0:
            best: tuple[tuple[int, float, str], Needs, _Lane] | None = None
            for needs, lane in lanes:
                head = self._head(lane)
                if head is None or (best is not None and head >= best[0]):
                    continue
                if not needs.limits or has_room(needs):
                    best = (head, needs, lane)
            if best is None:
                break
            (priority, service, user), needs, lane = best
            run_id = next(iter(lane.queues[priority, user]))
            self.remove(run_id)
            self._floor = max(self._floor, service)
            self._served[user] = service + 1
            number -= 1
            yield run_id, Place(needs, -priority, user)
        self._forget()

    def _head(self, lane: _Lane) -> tuple[int, float, str] | None:
        """Return the priority, service and user of the lane's next run."""
        heap = lane.heap
        while heap:
            priority, service, user = heap[0]
            if not lane.queues[priority, user]:
                heapq.heappop(heap)
                del lane.queues[priority, user]
                continue
            now = self._service(user)
            if now <= service:
                return heap[0]
            heapq.heapreplace(heap, (priority, now, user))
        return None

    def _service(self, user: str) -> float:
        """Return how much a user was served. New users start where the others are."""
        return max(self._served.get(user, 0.0), self._floor)

    def _forget(self) -> None:
        """Remove what has no effect any more."""
        for needs in [needs for needs, lane in self._lanes.items() if not lane.heap]:
            del self._lanes[needs]
        if len(self._served) > _USERS_KEPT_MAX:
            above = {user: one for user, one in self._served.items() if one > self._floor}
            self._served = above


# MERGED What this server keeps of each unfinished run: its JSON, and the few fields that decide.


class _Task(msgspec.Struct, frozen=True):
    requires: dict[str, str] = {}


class _Spec(msgspec.Struct, frozen=True):
    job: str = ""
    user: str = ""
    schedule: str = ""
    priority: int = PRIORITY_DEFAULT
    limits: dict[str, int] = {}
    task: _Task = _Task()


class _Status(msgspec.Struct, frozen=True, gc=False):
    state: State = "PENDING"
    attempt: int = 0
    executor: str = ""
    session: str = ""
    assigned_at: str = ""
    not_before: str = ""
    is_blocked: bool = False
    cancelled_by: str = ""
    slots: tuple[str, ...] = ()
    is_restored: bool = False
    is_in_doubt: bool = False


class RunSummary(msgspec.Struct, frozen=True):
    """The fields of a run that its assignment depends on."""

    spec: _Spec = _Spec()
    status: _Status = _Status()


_DECODER: Final = msgspec.json.Decoder(RunSummary)


def decode_summary(row: KeyValue) -> RunSummary:
    """Read a row. Raises `Corrupt`."""
    try:
        return _DECODER.decode(row.value)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise Corrupt(f"the stored run {escaped(row.key)} cannot be read: {error}") from error


def schedules_of(view: RunSummary) -> Iterator[str]:
    """Return the schedule of a run that has one. A queued run in doubt blocks no later times."""
    if view.spec.schedule and not (view.status.is_in_doubt and view.status.state == "PENDING"):
        yield view.spec.schedule


def blocked_jobs_of(view: RunSummary) -> Iterator[str]:
    """Return the job of a run that waits for something that is missing."""
    if view.status.is_blocked:
        yield view.spec.job


def sessions_of(view: RunSummary) -> Iterator[str]:
    """Return the session of a run that an executor has."""
    if view.status.session and view.status.state != "PENDING":
        yield view.status.session
