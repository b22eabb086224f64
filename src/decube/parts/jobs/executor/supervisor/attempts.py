"""The attempts that a guard knows: running jobs on a lease, and results for the executor."""

from __future__ import annotations

import contextlib
import math
import os
from typing import TYPE_CHECKING, Final, Generic, TypeVar

from decube.kit.boot_clock import timestamp
from decube.parts.jobs.executor.supervisor.job import Job, Lease
from decube.parts.jobs.executor.supervisor.slots import Budget, Spool

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.parts.jobs.executor.supervisor.protocol import Cause, End, Message, StartFields
    from decube.parts.jobs.executor.supervisor.slots import Slot, Slots

SPOOL_BYTES_MAX: Final = 2 << 30
JobT = TypeVar("JobT", bound=Job)


class Attempts(Generic[JobT]):
    """Remembers jobs, and stops them in time.

    `running` has them by a number that the runtime chooses, such as the pid. `events` and `changed`
    are what the executor does not know yet.
    """

    def __init__(self, slots: Slots, make: Callable[[End, Slot, Spool, list[str]], JobT]) -> None:
        """Find the results that an earlier guard left."""
        self.running: dict[int, JobT] = {}
        self.events: list[Message] = []
        self.changed: set[str] = set()
        self._make = make
        self._slots = slots
        self._budget = Budget(SPOOL_BYTES_MAX)
        self._lease = Lease()
        self._due_s = math.inf
        found = [(slot.read(), slot) for slot in slots.all]
        self._ended = {end["id"]: (end, slot) for end, slot in found if end is not None}

    def found(self) -> list[Message]:
        """Return what a new executor process must know."""
        self.take_events()
        running = [
            {"event": "found", "is_running": True, "log": str(job.slot.log), "end": job.so_far()}
            for job in self.running.values()
        ]
        ended = [
            {"event": "found", "is_running": False, "log": str(slot.log), "end": end}
            for end, slot in self._ended.values()
        ]
        return running + ended

    def take_events(self) -> list[Message]:
        """Return the events since the last call, in their order."""
        logs: list[Message] = [
            {"event": "log", "id": job.result["id"], "bytes": job.log_bytes}
            for job in (self.running.values() if self.changed else ())
            if job.result["id"] in self.changed
        ]
        events, self.events = self.events + logs, []
        self.changed.clear()
        return events

    def renew(self, lease: Lease) -> None:
        """Move the end of the lease."""
        self._lease = lease
        self._due_s = min(self._due_s, lease.stop_at_s)

    def begin(self, fields: StartFields, now_s: float) -> JobT | None:
        """Return a job to start; None if it cannot start, which is then its result."""
        end: End = {
            "id": fields["id"],
            "cause": "vanished",
            "exit_code": None,
            "reason": "",
            "started_at": timestamp(),
            "finished_at": "",
            "log_bytes": 0,
            "keep": fields["keep"],
        }
        if now_s >= self._lease.stop_at_s:
            # The executor was paused, and the server may have given the run to another one.
            end["cause"] = "not_started"
            self.events.append({"event": "ended", "log": "", "end": end})
            return None
        try:
            return self._prepare(fields, end)
        except OSError as error:
            reason = f"the executor cannot start a job: {(error.strerror or str(error)).lower()}"
            end |= {"cause": "exit", "reason": reason, "finished_at": timestamp()}
            self.events.append({"event": "ended", "log": os.devnull, "end": end})
            return None

    def _prepare(self, fields: StartFields, end: End) -> JobT:
        """Store that the attempt begins, and open its log. Raises `OSError`."""
        slot = self._slots.take()
        slot.write(end)
        try:
            spool = Spool(slot.log, fields["log_bytes_max"], self._budget)
        except OSError:
            slot.release()
            raise
        return self._make(end, slot, spool, fields["secrets"])

    def began(self, number: int, job: JobT) -> None:
        """Watch a job that was started."""
        self.running[number] = job
        self.schedule(job)
        log = str(job.slot.log)
        self.events.append({"event": "started", "log": log, "end": job.result.copy()})

    def stop(self, attempt: str, cause: Cause, now_s: float, grace_s: float) -> None:
        """End a job, if it still runs."""
        for job in self.running.values():
            if job.result["id"] == attempt:
                job.stop(cause, now_s, grace_s)
                self.schedule(job)

    def schedule(self, job: JobT) -> None:
        """Note when a job needs `check`."""
        self._due_s = min(self._due_s, job.due_s(self._lease.stop_at_s))

    def check(self, now_s: float) -> None:
        """Stop jobs after their timeout and with the lease, and kill those that do not end."""
        if now_s < self._due_s:
            return
        for job in self.running.values():
            job.check(now_s, self._lease)
        stop_at_s = self._lease.stop_at_s
        self._due_s = min((job.due_s(stop_at_s) for job in self.running.values()), default=math.inf)

    @property
    def due_s(self) -> float:
        """When `check` has something to do, or earlier."""
        return self._due_s

    def finished(self, job: JobT) -> None:
        """Keep the result of a job until the executor has it."""
        end = job.result
        self._ended[end["id"]] = (end, job.slot)
        with contextlib.suppress(OSError):  # the executor gets it now
            job.slot.write(end)
        self.events.append({"event": "ended", "log": str(job.slot.log), "end": end})

    def forget(self, attempt: str) -> None:
        """Delete the files of an attempt that has ended."""
        end, slot = self._ended.pop(attempt, (None, None))
        if end is not None and slot is not None:
            self._budget.left += end["log_bytes"]
            slot.release()
