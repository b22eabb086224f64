"""The attempts of an executor, from their assignment until the server has their result and log.

    assigned -> started -> ended -> log uploaded -> reported -> forgotten

An attempt that belongs to others is not reported, but the server gets its log.
The runtime reports the events, also those of an earlier executor process.
"""

from __future__ import annotations

import asyncio
from collections import deque
from typing import TYPE_CHECKING, Final

import structlog
from msgspec.structs import replace

from decube.kit.boot_clock import boot_s
from decube.parts.jobs.executor.attempts import Attempt, report_of
from decube.parts.jobs.executor.reports import Reporter
from decube.parts.jobs.executor.runtimes.interface import attempt_of
from decube.parts.jobs.executor.uploads import Uploads
from decube.parts.jobs.protocol import AttemptId, Report

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.parts.jobs.executor.client import Server
    from decube.parts.jobs.executor.runtimes.interface import Runtime
    from decube.parts.jobs.executor.session import Sessions
    from decube.parts.jobs.executor.supervisor.protocol import End
    from decube.parts.jobs.protocol import Stop, Work

STOP_GRACE_S: Final = 10.0
"""The time between SIGTERM and SIGKILL for cancelled jobs."""
_LOG_S_MAX: Final = 10.0
"""The time after which the end of a job is reported although its log is not complete."""
_ANSWER_S_MAX: Final = 30.0
"""The time for which an answer can be on its way."""
_RESULTS_MAX: Final = 1000
"""The number of results that are kept for a store that goes back in time."""
_REASON_LENGTH_MAX: Final = 200
_log = structlog.get_logger("decube.executor")


class Ledger:
    """Knows all attempts. `running` are those that take a place; `freed` is called after each.

    While `is_closing` is set, new runs are handed back.
    """

    def __init__(
        self, server: Server, runtime: Runtime, sessions: Sessions, freed: Callable[[], None]
    ) -> None:
        self.running: set[str] = set()
        self.is_closing = False
        self._attempts: dict[str, Attempt] = {}
        # When recent attempts were settled, the oldest first.
        self._recent: dict[str, float] = {}
        self._results: deque[Report] = deque(maxlen=_RESULTS_MAX)
        self._runtime = runtime
        self._sessions = sessions
        self._freed = freed
        self._forgotten = asyncio.Event()
        self.reporter = Reporter(server, sessions, self._settled)
        self._uploads = Uploads(server, self._report_end, self._log_done)

    async def run(self) -> None:
        """Send reports and logs until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self.reporter.run(), name="report")
            tasks.create_task(self._uploads.run(), name="upload-logs")

    async def settled(self) -> None:
        """Wait until the server has the results and logs of all jobs that have ended."""
        while any(one.end is not None for one in self._attempts.values()):
            self._forgotten.clear()
            await self._forgotten.wait()
        await self.reporter.flushed()

    def held(self) -> list[AttemptId]:
        """Return the attempts that a new session continues."""
        return [one.id for one in self._attempts.values() if not one.is_dropped]

    def results(self) -> list[Report]:
        """Return the latest results that a server has accepted, the oldest first."""
        return list(self._results)

    def jobs(self) -> dict[str, str]:
        """Return the jobs of the held runs whose results no server has accepted."""
        return {
            attempt.id.run: attempt.job
            for attempt in self._attempts.values()
            if not attempt.is_dropped and not attempt.is_settled
        }

    def only_kept_run(self) -> bool:
        """Return whether all running jobs continue without an executor."""
        return all(self._attempts[one].keep for one in self.running)

    def stop_all(self, grace_s: float) -> None:
        """Stop the running jobs, and report that the executor stopped them."""
        for attempt in self.running:
            if not self._attempts[attempt].keep:
                self._runtime.stop(attempt, "stopped", grace_s)

    def take(self, work: Work) -> None:
        """Start and stop what the server says."""
        for assignment in work.assignments:
            text = attempt_of(assignment.run, assignment.attempt)
            if text in self._recent:
                continue  # the server had repeated it before it got the result
            if self.is_closing and text not in self._attempts:
                run, number = assignment.run, assignment.attempt
                self.reporter.add(Report(run=run, attempt=number, state="PENDING"))
            elif (known := self._attempts.get(text)) is None:
                attempt = self._attempts[text] = Attempt(text)
                attempt.job = assignment.job
                attempt.keep = assignment.task.on_lost == "keep"
                self.running.add(text)
                self._runtime.start(assignment)
            elif known.end is None and known.started_at:
                self.reporter.add(known.running())  # the first report was lost
        for stop in work.stop:
            self._stop(stop)

    def _stop(self, stop: Stop) -> None:
        text = attempt_of(stop.run, stop.attempt)
        if stop.reason == "replaced":
            self.drop(AttemptId(stop.run, stop.attempt))
        elif text in self._attempts:
            self._runtime.stop(text, "cancelled", STOP_GRACE_S)
        else:  # the assignment did not arrive, and must have no effect if it still does
            self._remember(text)
            self.reporter.add(Report(run=stop.run, attempt=stop.attempt, state="CANCELLED"))

    def started(self, so_far: End, log: str) -> None:
        """Report that a job runs. An attempt of an earlier process is known from now on."""
        text = so_far["id"]
        if (attempt := self._attempts.get(text)) is None:
            attempt = self._attempts[text] = Attempt(text)
            attempt.sent_bytes = attempt.log_bytes = so_far["log_bytes"]
            attempt.is_sent_certain = False
        attempt.started_at, attempt.keep, attempt.log = so_far["started_at"], so_far["keep"], log
        self.running.add(text)
        self.reporter.add(attempt.running())

    def logged(self, attempt: str, size: int) -> None:
        """Upload what was printed."""
        known = self._attempts.get(attempt)
        if known is not None:
            known.log_bytes = size
            self._uploads.changed(known)

    def ended(self, end: End, log: str) -> None:
        """Upload the rest of the log and report the result."""
        text = end["id"]
        attempt = self._attempts.setdefault(text, Attempt(text))
        attempt.end, attempt.log, attempt.log_bytes = end, log or attempt.log, end["log_bytes"]
        self.running.discard(text)
        self._freed()
        if attempt.is_lost and not attempt.is_dropped:
            _log.warning("a job ended without a result", run=attempt.id.run, cause=end["cause"])
            self.drop(attempt.id)
            self._sessions.abandon()
            return
        if attempt.log and attempt.unsent_bytes:
            asyncio.get_running_loop().call_later(_LOG_S_MAX, self._report_end, attempt)
        self._upload_rest(attempt)

    def _upload_rest(self, attempt: Attempt) -> None:
        """Upload what the server lacks of the log of an ended attempt."""
        attempt.is_log_done |= not attempt.log
        if attempt.is_log_done:
            self._log_done(attempt)
        else:
            self._uploads.changed(attempt)

    def _report_end(self, attempt: Attempt) -> None:
        if attempt.end is not None and not attempt.is_reported and not attempt.is_dropped:
            attempt.is_reported = True
            self.reporter.add(report_of(attempt.id, attempt.end))

    def _log_done(self, attempt: Attempt) -> None:
        self._report_end(attempt)
        if attempt.is_settled or attempt.is_dropped:
            self._forget(attempt)

    def _settled(self, report: Report, is_accepted: bool) -> None:  # noqa: FBT001 - of a callback
        """Take the server's answer to a report."""
        attempt = self._attempts.get(attempt_of(report.run, report.attempt))
        if attempt is None:
            return
        if not is_accepted:
            self.drop(attempt.id)
        elif report.state != "RUNNING":
            attempt.is_settled = True
            # All of them must fit into one request.
            self._results.append(replace(report, reason=report.reason[:_REASON_LENGTH_MAX]))
            if attempt.is_log_done:
                self._forget(attempt)

    def drop(self, attempt: AttemptId) -> None:
        """End an attempt that belongs to others."""
        text = attempt_of(attempt.run, attempt.attempt)
        self.reporter.drop(attempt.run, attempt.attempt)
        if (known := self._attempts.get(text)) is not None:
            known.is_dropped = True
            if known.end is not None:
                self._upload_rest(known)
            else:
                self._runtime.stop(text, "replaced", 0.0)

    def _forget(self, attempt: Attempt) -> None:
        text = attempt_of(attempt.id.run, attempt.id.attempt)
        if self._attempts.pop(text, None) is not None:
            self._remember(text)
            self._runtime.forget(text)
            self._forgotten.set()

    def _remember(self, text: str) -> None:
        """Start an attempt no more, although the server can repeat its assignment."""
        now_s = boot_s()
        self._recent[text] = now_s
        while now_s - self._recent[oldest := next(iter(self._recent))] > _ANSWER_S_MAX:
            del self._recent[oldest]
