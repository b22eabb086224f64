"""Reports what became of attempts, many in one request, until the server has answered."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

import structlog

from decube.kit.backoff import Backoff
from decube.kit.errors import Conflict, DecubeError

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from decube.parts.jobs.executor.client import Server
    from decube.parts.jobs.executor.session import Sessions
    from decube.parts.jobs.protocol import Report, Verdict

SESSION_OVER: Final = "session_over"
_BATCH_MAX: Final = 500
_TOGETHER_S: Final = 0.002
"""The time that a report waits for others, and for a request for work that takes it along."""
_log = structlog.get_logger("decube.executor")


class Reporter:
    """Sends reports. `settled` gets each with whether the server accepted it."""

    def __init__(
        self, server: Server, sessions: Sessions, settled: Callable[[Report, bool], None]
    ) -> None:
        self._server = server
        self._sessions = sessions
        self._settled = settled
        # The latest report about each attempt has all that the earlier ones have.
        self._waiting: dict[tuple[str, int], Report] = {}
        self._taken: set[tuple[str, int]] = set()
        self._is_sending = False
        self._added = asyncio.Event()
        self._empty = asyncio.Event()
        self._empty.set()

    def add(self, report: Report) -> None:
        """Report something soon."""
        self._waiting[report.run, report.attempt] = report
        self._added.set()
        self._empty.clear()

    def drop(self, run: str, attempt: int) -> None:
        """Forget the report about an attempt that belongs to others."""
        self._waiting.pop((run, attempt), None)

    def take(self) -> list[Report]:
        """Return reports that go with another request; `give_back` them after it.

        These are last reports about attempts, and there are none during a request of `run`: the
        server must not get reports about an attempt in another order.
        """
        if self._is_sending:
            return []
        ended = [one for one in self._waiting.values() if one.state != "RUNNING"]
        reports = [one for one in ended if _key(one) not in self._taken][:_BATCH_MAX]
        self._taken.update(map(_key, reports))
        return reports

    def give_back(self, reports: Sequence[Report], verdicts: Sequence[Verdict]) -> None:
        """Settle reports that were taken; those without a verdict are sent again."""
        self._taken.difference_update(map(_key, reports))
        self._settle(reports, verdicts)
        self._added.set()

    async def flushed(self) -> None:
        """Wait until everything is reported."""
        await self._empty.wait()

    async def run(self) -> None:
        """Send reports until cancelled."""
        backoff = Backoff()
        while True:
            await self._added.wait()
            await asyncio.sleep(_TOGETHER_S)
            waiting = [one for key, one in self._waiting.items() if key not in self._taken]
            if not waiting:
                self._added.clear()
                if not self._waiting:
                    self._empty.set()
                continue
            reports, session = waiting[:_BATCH_MAX], ""
            self._is_sending = True
            try:
                session = await self._sessions.id()
                answer, began_s = await self._server.report(session, reports)
            except DecubeError as error:
                if is_over(error):
                    self._sessions.over(session)
                else:
                    _log.warning("cannot report to the server", error=error.message)
                await backoff.pause()
                continue
            finally:
                self._is_sending = False
            backoff.reset()
            self._sessions.renew(began_s)
            self._settle(reports, answer.verdicts)

    def _settle(self, reports: Sequence[Report], verdicts: Sequence[Verdict]) -> None:
        for report, verdict in zip(reports, verdicts, strict=False):
            if self._waiting.get(_key(report)) is report:
                del self._waiting[_key(report)]
            self._settled(report, verdict == "accepted")


def _key(report: Report) -> tuple[str, int]:
    return report.run, report.attempt


def is_over(error: DecubeError) -> bool:
    """Return whether the server refused a request because the session has ended."""
    return isinstance(error, Conflict) and error.details.get("reason") == SESSION_OVER
