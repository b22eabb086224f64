"""The supervisor's table of running jobs with their deadlines, and of uncollected results."""

from __future__ import annotations

import contextlib
import math
import os
from typing import TYPE_CHECKING, Final, Generic, TypeVar

from decube.kit.boot_clock import timestamp
from decube.parts.jobs.executor.supervisor.job import LeaseDeadlines, SupervisedJob
from decube.parts.jobs.executor.supervisor.slots import DiskBudget, LogSpool

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.parts.jobs.executor.supervisor.protocol import (
        AttemptResult,
        EndCause,
        Message,
        StartRequest,
    )
    from decube.parts.jobs.executor.supervisor.slots import AttemptSlot, AttemptSlots

SPOOL_BYTES_MAX: Final = 2 << 30
JobT = TypeVar("JobT", bound=SupervisedJob)


class AttemptTable(Generic[JobT]):
    """Tracks the supervisor's jobs, enforces their deadlines, and collects events for the executor.

    `running` is keyed by a number that the runtime chooses, such as the pid. `events` and `changed`
    (the attempts whose logs grew) are not yet sent to the executor.
    """

    def __init__(
        self,
        slots: AttemptSlots,
        job_factory: Callable[[AttemptResult, AttemptSlot, LogSpool, list[str]], JobT],
    ) -> None:
        """Load the results that an earlier supervisor left on disk."""
        self.running: dict[int, JobT] = {}
        self.events: list[Message] = []
        self.changed: set[str] = set()
        self._job_factory = job_factory
        self._slots = slots
        self._budget = DiskBudget(SPOOL_BYTES_MAX)
        self._lease = LeaseDeadlines()
        self._due_s = math.inf
        stored = [(slot.read(), slot) for slot in slots.all]
        self._ended = {
            result["id"]: (result, slot) for result, slot in stored if result is not None
        }

    def replay_events(self) -> list[Message]:
        """Return one event per running or ended job, to inform a newly connected executor."""
        self.take_events()
        running = [
            {"event": "found", "is_running": True, "log": str(job.slot.log), "end": job.progress()}
            for job in self.running.values()
        ]
        ended = [
            {"event": "found", "is_running": False, "log": str(slot.log), "end": result}
            for result, slot in self._ended.values()
        ]
        return running + ended

    def take_events(self) -> list[Message]:
        """Return and clear the pending events, oldest first."""
        logs: list[Message] = [
            {"event": "log", "id": job.result["id"], "bytes": job.log_bytes}
            for job in (self.running.values() if self.changed else ())
            if job.result["id"] in self.changed
        ]
        events, self.events = self.events + logs, []
        self.changed.clear()
        return events

    def renew(self, lease: LeaseDeadlines) -> None:
        """Set when all jobs get SIGTERM and SIGKILL unless the executor's lease is renewed."""
        self._lease = lease
        self._due_s = min(self._due_s, lease.stop_at_s)

    def begin(self, request: StartRequest, now_s: float) -> JobT | None:
        """Prepare the files of a job and return it, or emit its failure and return None."""
        result: AttemptResult = {
            "id": request["id"],
            "cause": "vanished",
            "exit_code": None,
            "reason": "",
            "started_at": timestamp(),
            "finished_at": "",
            "log_bytes": 0,
            "keep": request["keep"],
        }
        if now_s >= self._lease.stop_at_s:
            # The executor was paused, and the server may have given the run to another one.
            result["cause"] = "not_started"
            self.events.append({"event": "ended", "log": "", "end": result})
            return None
        try:
            return self._prepare_job_files(request, result)
        except OSError as error:
            reason = f"the executor cannot start a job: {(error.strerror or str(error)).lower()}"
            result |= {"cause": "exit", "reason": reason, "finished_at": timestamp()}
            self.events.append({"event": "ended", "log": os.devnull, "end": result})
            return None

    def _prepare_job_files(self, request: StartRequest, result: AttemptResult) -> JobT:
        """Write a job's result file and open its log file. Raises `OSError`."""
        slot = self._slots.take()
        slot.write(result)
        try:
            spool = LogSpool(slot.log, request["log_bytes_max"], self._budget)
        except OSError:
            slot.release()
            raise
        return self._job_factory(result, slot, spool, request["secrets"])

    def began(self, number: int, job: JobT) -> None:
        """Start tracking a job that is now running."""
        self.running[number] = job
        self.schedule(job)
        log = str(job.slot.log)
        self.events.append({"event": "started", "log": log, "end": job.result.copy()})

    def stop(self, attempt: str, cause: EndCause, now_s: float, grace_s: float) -> None:
        """Stop a job if it is still running."""
        for job in self.running.values():
            if job.result["id"] == attempt:
                job.stop(cause, now_s, grace_s)
                self.schedule(job)

    def schedule(self, job: JobT) -> None:
        """Make sure that `enforce_deadlines` runs by a job's next deadline."""
        self._due_s = min(self._due_s, job.due_s(self._lease.stop_at_s))

    def enforce_deadlines(self, now_s: float) -> None:
        """Stop jobs whose timeout or lease has expired, and kill them after the grace period."""
        if now_s < self._due_s:
            return
        for job in self.running.values():
            job.enforce_deadlines(now_s, self._lease)
        stop_at_s = self._lease.stop_at_s
        self._due_s = min((job.due_s(stop_at_s) for job in self.running.values()), default=math.inf)

    @property
    def due_s(self) -> float:
        """The earliest time at which a job may have to be stopped or killed."""
        return self._due_s

    def finished(self, job: JobT) -> None:
        """Save a job's result, and queue an event that tells the executor about it."""
        result = job.result
        self._ended[result["id"]] = (result, job.slot)
        with contextlib.suppress(OSError):  # the event below still delivers the result
            job.slot.write(result)
        self.events.append({"event": "ended", "log": str(job.slot.log), "end": result})

    def forget(self, attempt: str) -> None:
        """Free the result file, log file and disk quota of an ended job for reuse."""
        result, slot = self._ended.pop(attempt, (None, None))
        if result is not None and slot is not None:
            self._budget.left += result["log_bytes"]
            slot.release()
