"""The supervisor's table of running jobs with their deadlines, and of uncollected results."""

from __future__ import annotations

import contextlib
import math
import os
from typing import TYPE_CHECKING, Final

from decube.jobs.executor.supervisor.directories import DirectoryCleaner, RunDirectory
from decube.jobs.executor.supervisor.job import JobFiles, LeaseDeadlines, SupervisedJob
from decube.jobs.executor.supervisor.slots import AttemptSlots
from decube.jobs.executor.supervisor.spool import DiskBudget, LogSpool
from decube.kit.boot_clock import timestamp

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from decube.jobs.executor.supervisor.protocol import (
        AttemptResult,
        EndCause,
        Message,
        StartRequest,
    )

SPOOL_BYTES_MAX: Final = 2 << 30
_FLUSH_INTERVAL_S: Final = 1.0


class AttemptTable[JobT: SupervisedJob]:
    """Tracks the supervisor's jobs, enforces their deadlines, and collects events for the executor.

    `events` and `changed` (the attempts whose logs grew) are not yet sent to the executor. `owner`
    is the uid and gid of the jobs' working directories, if they are not the supervisor's.
    """

    def __init__(
        self,
        directory: Path,
        job_factory: Callable[[AttemptResult, JobFiles, list[str]], JobT],
        owner: tuple[int, int] | None = None,
    ) -> None:
        """Load the results that an earlier supervisor left on disk. Raises `OSError`."""
        self.running: dict[str, JobT] = {}
        self.events: list[Message] = []
        self.changed: set[str] = set()
        self._directory = directory
        self._job_factory = job_factory
        self._owner = owner
        self._slots = AttemptSlots(directory)
        self._lease = LeaseDeadlines()
        self._due_s = math.inf
        self._flush_at_s = 0.0
        stored = [(slot.load(), slot) for slot in self._slots.all]
        self._ended = {
            result["id"]: (result, slot) for result, slot in stored if result is not None
        }
        used_bytes = sum(result["log_bytes"] for result, _ in self._ended.values())
        self._budget = DiskBudget(SPOOL_BYTES_MAX - used_bytes)
        self.cleaner = DirectoryCleaner(directory, self._ended)

    def vanished(self) -> set[str]:
        """Return the attempts that an earlier supervisor did not see end."""
        return {key for key, (result, _) in self._ended.items() if result["cause"] == "vanished"}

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
            {"event": "log", "id": attempt, "bytes": self.running[attempt].log_bytes}
            for attempt in self.changed
            if attempt in self.running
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
        """Write a job's result file, create its directory and open its log. Raises `OSError`."""
        slot, directory = self._slots.take(), RunDirectory(self._directory, request["id"])
        try:
            slot.write(result)
            sandbox = request.get("sandbox")
            directory.create_work((sandbox["uid"], sandbox["uid"]) if sandbox else self._owner)
            spool = LogSpool(slot.log, request["log_bytes_max"], self._budget)
        except OSError:
            slot.release()
            raise
        return self._job_factory(result, JobFiles(slot, spool, directory), request["secrets"])

    def began(self, job: JobT) -> None:
        """Start tracking a job that is now running."""
        self.running[job.result["id"]] = job
        self.schedule(job)
        log = str(job.slot.log)
        self.events.append({"event": "started", "log": log, "end": job.result.copy()})

    def stop(self, attempt: str, cause: EndCause, now_s: float, grace_s: float) -> None:
        """Stop a job if it is still running."""
        if (job := self.running.get(attempt)) is not None:
            job.stop(cause, now_s, grace_s)
            self.schedule(job)

    def schedule(self, job: JobT) -> None:
        """Make sure that `enforce_deadlines` runs by a job's next deadline."""
        self._due_s = min(self._due_s, job.due_s(self._lease))

    def enforce_deadlines(self, now_s: float) -> None:
        """Stop jobs whose timeout or lease has expired, and kill them after the grace period."""
        if now_s < self._due_s:
            return
        for job in self.running.values():
            job.enforce_deadlines(now_s, self._lease)
        self._due_s = min(
            (job.due_s(self._lease) for job in self.running.values()), default=math.inf
        )

    def flush_logs(self, now_s: float) -> None:
        """Once a second, write the output that waits for disk space."""
        if now_s >= self._flush_at_s:
            self._flush_at_s = now_s + _FLUSH_INTERVAL_S
            self.changed.update(key for key, job in self.running.items() if job.flush_log())

    @property
    def due_s(self) -> float:
        """The earliest time at which a job may have to be signalled, or a directory deleted."""
        return min(self._due_s if self.running else math.inf, self.cleaner.due_s)

    def finished(self, job: JobT) -> None:
        """Save a job's result, and queue an event that tells the executor about it."""
        result = job.result
        self.running.pop(result["id"], None)
        self.cleaner.add(job.directory.secrets)
        self.cleaner.add(job.directory.work)
        self._ended[result["id"]] = (result, job.slot)
        with contextlib.suppress(OSError):  # the event below still delivers the result
            job.slot.write(result)
        self.events.append({"event": "ended", "log": str(job.slot.log), "end": result})

    def forget(self, attempt: str) -> None:
        """Delete the directory of an ended job, and free its result file, log file and quota."""
        if attempt not in self.running:
            self.cleaner.add(RunDirectory(self._directory, attempt).path)
        result, slot = self._ended.pop(attempt, (None, None))
        if result is not None and slot is not None:
            self._budget.left += result["log_bytes"]
            slot.release()

    def close(self) -> None:
        """Delete everything but the files of results that the executor has not collected."""
        self._slots.close()
        self.cleaner.close(self._ended)
