"""Batches the status reports of attempts, and retries them until the server responds."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

import structlog

from decube.jobs.executor.session import SessionKeeper, is_session_over
from decube.kit.backoff import Backoff
from decube.kit.errors import DecubeError

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from decube.jobs.executor.client import ExecutorClient
    from decube.jobs.protocol import Report, Verdict

_BATCH_MAX: Final = 500
_BATCH_DELAY_S: Final = 0.002
"""How long a report waits for further reports, or for a long poll to carry it."""
_log = structlog.get_logger("decube.executor")


class AttemptReporter:
    """Sends the server status reports on runs, and tells a callback which were accepted."""

    def __init__(
        self,
        client: ExecutorClient,
        sessions: SessionKeeper,
        on_verdict: Callable[[Report, bool], None],
    ) -> None:
        self._client = client
        self._sessions = sessions
        self._on_verdict = on_verdict
        # The latest report on an attempt supersedes the earlier ones.
        self._unsent: dict[tuple[str, int], Report] = {}
        self._taken: set[tuple[str, int]] = set()
        self._is_sending = False
        self._is_urgent = False
        self._added = asyncio.Event()
        self._empty = asyncio.Event()
        self._empty.set()

    def add(self, report: Report, *, is_urgent: bool = False) -> None:
        """Queue a status report, replacing any unsent one on the same attempt of a run.

        An urgent one does not wait for further reports.
        """
        self._is_urgent |= is_urgent
        self._unsent[report.run, report.attempt] = report
        self._added.set()
        self._empty.clear()

    def drop(self, run: str, attempt: int) -> None:
        """Discard the unsent status report on an attempt that the server has superseded."""
        self._unsent.pop((run, attempt), None)

    def take(self) -> list[Report]:
        """Borrow final status reports to send with a long poll; call `give_back` afterwards.

        Returns none while `run` has a request in flight, because the reports on an attempt must
        reach the server in order.
        """
        if self._is_sending:
            return []
        final = [report for report in self._unsent.values() if report.state != "RUNNING"]
        reports = [report for report in final if _key(report) not in self._taken][:_BATCH_MAX]
        self._taken.update(map(_key, reports))
        return reports

    def give_back(self, reports: Sequence[Report], verdicts: Sequence[Verdict]) -> None:
        """Handle the responses to borrowed status reports; those without one are resent."""
        self._taken.difference_update(map(_key, reports))
        self._apply_verdicts(reports, verdicts)
        self._added.set()

    async def flushed(self) -> None:
        """Wait until the server has responded to all reports."""
        await self._empty.wait()

    async def run(self) -> None:
        """Send queued status reports in batches, until cancelled."""
        backoff = Backoff()
        while True:
            await self._added.wait()
            await asyncio.sleep(0 if self._is_urgent else _BATCH_DELAY_S)
            self._is_urgent = False
            waiting = [report for key, report in self._unsent.items() if key not in self._taken]
            if not waiting:
                self._added.clear()
                if not self._unsent:
                    self._empty.set()
                continue
            reports, session = waiting[:_BATCH_MAX], ""
            self._is_sending = True
            try:
                session = await self._sessions.id()
                response, began_s = await self._client.report(session, reports)
            except DecubeError as error:
                if is_session_over(error):
                    self._sessions.discard(session)
                else:
                    _log.warning("cannot report to the server", error=error.message)
                await backoff.pause()
                continue
            finally:
                self._is_sending = False
            backoff.reset()
            self._sessions.renew(began_s)
            self._apply_verdicts(reports, response.verdicts)

    def _apply_verdicts(self, reports: Sequence[Report], verdicts: Sequence[Verdict]) -> None:
        for report, verdict in zip(reports, verdicts, strict=False):
            if self._unsent.get(_key(report)) is report:
                del self._unsent[_key(report)]
            self._on_verdict(report, verdict == "accepted")


def _key(report: Report) -> tuple[str, int]:
    return report.run, report.attempt
