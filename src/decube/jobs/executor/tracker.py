"""Tracks each attempt on an executor, from its assignment until the server has result and log.

    assigned -> started -> ended -> log uploaded -> reported -> forgotten

A stale attempt is not reported, but its log is still uploaded. The runtime delivers the events,
including those of attempts that an earlier executor process started.
"""

from __future__ import annotations

import asyncio
from collections import deque
from typing import TYPE_CHECKING, Final

import structlog
from msgspec.structs import replace

from decube.jobs.executor.attempts import LocalAttempt, final_report
from decube.jobs.executor.reports import AttemptReporter
from decube.jobs.executor.runtimes.interface import JobRuntime, attempt_key
from decube.jobs.executor.uploads import LogUploader
from decube.jobs.protocol import AttemptId, Report, Stop, Work
from decube.kit.boot_clock import seconds_since_boot

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.jobs.executor.client import ExecutorClient
    from decube.jobs.executor.session import SessionKeeper
    from decube.jobs.executor.supervisor.protocol import AttemptResult

STOP_GRACE_S: Final = 10.0
"""The time between SIGTERM and SIGKILL for cancelled jobs."""
_LOG_UPLOAD_WAIT_S_MAX: Final = 10.0
"""After this time a result is reported even if its log is not fully uploaded."""
_RESPONSE_DELAY_S_MAX: Final = 30.0
"""The longest time that a server's response can be in flight."""
_RESULTS_MAX: Final = 1000
"""How many accepted results are kept, to replay them after a rollback of the store."""
_REASON_LENGTH_MAX: Final = 200
_log = structlog.get_logger("decube.executor")


class AttemptTracker:
    """Tracks each run on an executor: starts it, reports its status and uploads its log.

    `running` holds the attempts that use capacity; `freed` is called when one ends. While
    `is_closing` is set, new assignments are handed back.
    """

    def __init__(
        self,
        client: ExecutorClient,
        runtime: JobRuntime,
        sessions: SessionKeeper,
        freed: Callable[[], None],
    ) -> None:
        self.running: set[str] = set()
        self.is_closing = False
        self._attempts: dict[str, LocalAttempt] = {}
        # When recently finished attempts were forgotten, oldest first.
        self._recent: dict[str, float] = {}
        self._results: deque[Report] = deque(maxlen=_RESULTS_MAX)
        self._runtime = runtime
        self._sessions = sessions
        self._freed = freed
        self._forgotten = asyncio.Event()
        self.reporter = AttemptReporter(client, sessions, self._on_verdict)
        self._uploads = LogUploader(client, self._report_end, self._on_log_uploaded)

    async def run(self) -> None:
        """Send status reports and upload logs until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self.reporter.run(), name="report")
            tasks.create_task(self._uploads.run(), name="upload-logs")

    async def wait_until_settled(self) -> None:
        """Wait until the server has the results and logs of all ended attempts."""
        while any(attempt.result is not None for attempt in self._attempts.values()):
            self._forgotten.clear()
            await self._forgotten.wait()
        await self.reporter.flushed()

    def held(self) -> list[AttemptId]:
        """Return the attempts of runs that this executor still holds, to resume on reconnect."""
        return [attempt.id for attempt in self._attempts.values() if not attempt.is_dropped]

    def results(self) -> list[Report]:
        """Return the latest results of runs that a server has accepted, the oldest first."""
        return list(self._results)

    def jobs(self) -> dict[str, str]:
        """Return the job name of each run here whose result no server has accepted yet."""
        return {
            attempt.id.run: attempt.job
            for attempt in self._attempts.values()
            if not attempt.is_dropped and not attempt.is_settled
        }

    def runs_only_kept_jobs(self) -> bool:
        """Return whether all running jobs have `on_lost: keep`, and so may outlive the executor."""
        return all(self._attempts[key].keep for key in self.running)

    def stop_all(self, grace_s: float) -> None:
        """Stop the running jobs for a shutdown, except jobs with `on_lost: keep`."""
        for attempt in self.running:
            if not self._attempts[attempt].keep:
                self._runtime.stop(attempt, "stopped", grace_s)

    def take(self, work: Work) -> None:
        """Start and stop jobs as the server's response to a long poll demands."""
        for assignment in work.assignments:
            key = attempt_key(assignment.run, assignment.attempt)
            if key in self._recent:
                continue  # resent before the server got the result
            if self.is_closing and key not in self._attempts:
                run, number = assignment.run, assignment.attempt
                self.reporter.add(Report(run=run, attempt=number, state="PENDING"))
            elif (existing := self._attempts.get(key)) is None:
                attempt = self._attempts[key] = LocalAttempt(key)
                attempt.job = assignment.job
                attempt.is_urgent = assignment.is_urgent
                attempt.keep = assignment.task.on_lost == "keep"
                self.running.add(key)
                self._runtime.start(assignment)
            elif existing.result is None and existing.started_at:
                self.reporter.add(existing.running_report())  # the first report was lost
        for stop in work.stop:
            self._handle_stop_request(stop)

    def _handle_stop_request(self, stop: Stop) -> None:
        key = attempt_key(stop.run, stop.attempt)
        if stop.reason == "replaced":
            self.drop(AttemptId(stop.run, stop.attempt))
        elif key in self._attempts:
            self._runtime.stop(key, "cancelled", STOP_GRACE_S)
        else:  # the assignment did not arrive, and must have no effect if it still does
            self._remember_finished_attempt(key)
            self.reporter.add(Report(run=stop.run, attempt=stop.attempt, state="CANCELLED"))

    def started(self, progress: AttemptResult, log: str) -> None:
        """Handle the start of a job, which may belong to an earlier executor process."""
        key = progress["id"]
        if (attempt := self._attempts.get(key)) is None:
            attempt = self._attempts[key] = LocalAttempt(key)
            attempt.sent_bytes = attempt.log_bytes = progress["log_bytes"]
            attempt.is_sent_certain = False
        attempt.started_at, attempt.keep, attempt.log = (
            progress["started_at"],
            progress["keep"],
            log,
        )
        self.running.add(key)
        self.reporter.add(attempt.running_report())

    def logged(self, key: str, size: int) -> None:
        """Handle the growth of a job's log by scheduling an upload."""
        attempt = self._attempts.get(key)
        if attempt is not None:
            attempt.log_bytes = size
            self._uploads.changed(attempt)

    def ended(self, result: AttemptResult, log: str) -> None:
        """Handle the end of a job: upload the rest of its log, then report the result."""
        key = result["id"]
        attempt = self._attempts.setdefault(key, LocalAttempt(key))
        attempt.ended(result, log)
        self.running.discard(key)
        self._freed()
        if attempt.is_lost and not attempt.is_dropped:
            _log.warning("a job ended without a result", run=attempt.id.run, cause=result["cause"])
            self.drop(attempt.id)
            self._sessions.abandon()
            return
        if attempt.log and attempt.unsent_bytes:
            asyncio.get_running_loop().call_later(_LOG_UPLOAD_WAIT_S_MAX, self._report_end, attempt)
        self._upload_remaining_log(attempt)

    def _upload_remaining_log(self, attempt: LocalAttempt) -> None:
        """Upload the remaining log of an ended attempt."""
        attempt.is_log_done |= not attempt.log
        if attempt.is_log_done:
            self._on_log_uploaded(attempt)
        else:
            self._uploads.changed(attempt)

    def _report_end(self, attempt: LocalAttempt) -> None:
        if attempt.result is not None and not attempt.is_reported and not attempt.is_dropped:
            attempt.is_reported = True
            report = final_report(attempt.id, attempt.result)
            if attempt.log_problem:
                reasons = (report.reason, f"its log is incomplete: {attempt.log_problem}")
                report = replace(report, reason="; ".join(filter(None, reasons)))
            self.reporter.add(report, is_urgent=attempt.is_urgent)

    def _on_log_uploaded(self, attempt: LocalAttempt) -> None:
        self._report_end(attempt)
        if attempt.is_settled or attempt.is_dropped:
            self._forget_attempt(attempt)

    def _on_verdict(self, report: Report, is_accepted: bool) -> None:  # noqa: FBT001 - of a callback
        """Handle the server's acceptance or rejection of a status report on a run."""
        attempt = self._attempts.get(attempt_key(report.run, report.attempt))
        if attempt is None:
            return
        if not is_accepted:
            self.drop(attempt.id)
        elif report.state != "RUNNING":
            attempt.is_settled = True
            # Truncated, because all kept results must fit into one registration.
            self._results.append(replace(report, reason=report.reason[:_REASON_LENGTH_MAX]))
            if attempt.is_log_done:
                self._forget_attempt(attempt)

    def drop(self, attempt_id: AttemptId) -> None:
        """Stop an attempt that the server has superseded, without reporting its result."""
        key = attempt_key(attempt_id.run, attempt_id.attempt)
        self.reporter.drop(attempt_id.run, attempt_id.attempt)
        if (attempt := self._attempts.get(key)) is not None:
            attempt.is_dropped = True
            if attempt.result is not None:
                self._upload_remaining_log(attempt)
            else:
                self._runtime.stop(key, "replaced", 0.0)

    def _forget_attempt(self, attempt: LocalAttempt) -> None:
        key = attempt_key(attempt.id.run, attempt.id.attempt)
        if self._attempts.pop(key, None) is not None:
            self._remember_finished_attempt(key)
            self._runtime.forget(key)
            self._forgotten.set()

    def _remember_finished_attempt(self, key: str) -> None:
        """Remember a finished attempt for a while, to ignore a resent assignment of it."""
        now_s = seconds_since_boot()
        self._recent[key] = now_s
        while now_s - self._recent[oldest := next(iter(self._recent))] > _RESPONSE_DELAY_S_MAX:
            del self._recent[oldest]
