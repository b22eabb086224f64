"""The executor: pulls runs for a runtime until it is told to stop."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

import structlog

from decube.kit.backoff import Backoff
from decube.kit.errors import DecubeError, Exhausted, NotLeader, Unavailable
from decube.parts.jobs.executor.reports import is_over
from decube.parts.jobs.executor.session import Sessions
from decube.parts.jobs.executor.tracker import Ledger

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.parts.jobs.executor.client import Server
    from decube.parts.jobs.executor.reports import Reporter
    from decube.parts.jobs.executor.runtimes.interface import Runtime
    from decube.parts.jobs.executor.session import Identity
    from decube.parts.jobs.protocol import Verdict, Work

_EXIT_GRACE_S: Final = 5.0
"""The time between SIGTERM and SIGKILL for jobs that the executor does not wait for."""
_FULL_S: Final = 0.25
"""The time after which an executor without a free place asks for runs to stop."""
_FLUSH_S_MAX: Final = 10.0
_EARLIER_MAX: Final = 4
_log = structlog.get_logger("decube.executor")


class Executor:
    """One executor. `run` ends after `drain`."""

    def __init__(self, server: Server, runtime: Runtime, identity: Identity) -> None:
        self._server = server
        self._runtime = runtime
        self._capacity = identity.capacity
        self._sessions = Sessions(server, runtime, identity)
        self._ledger = self._sessions.holder = Ledger(
            server, runtime, self._sessions, self._place_freed
        )
        self._freed = asyncio.Event()
        self._requests = WorkRequests(
            server, self._sessions, self._ledger.take, self._ledger.reporter
        )
        self._is_draining = False
        self._is_out_of_time = False

    async def run(self) -> None:
        """Pull and run jobs until `drain`.

        Raises `DecubeError` if the server refuses the executor at the start.
        """
        await self._runtime.open(self._ledger)
        try:
            await self._connect()
            async with asyncio.TaskGroup() as tasks:
                reporting = tasks.create_task(self._ledger.run(), name="report")
                await self._pull()
                await self._finish()
                reporting.cancel()
                self._requests.close()
        finally:
            await self._runtime.close()

    def drain(self, grace_s: float) -> None:
        """Take no new work; stop what still runs after the grace. Can be called again."""
        if not self._is_draining:
            _log.info("stopping", running=len(self._ledger.running), grace_s=grace_s)
        self._is_draining = self._ledger.is_closing = True
        asyncio.get_running_loop().call_later(grace_s, self._stop_all)
        self._freed.set()
        self._requests.interrupt(if_full=False)

    def _stop_all(self) -> None:
        self._is_out_of_time = True
        self._ledger.stop_all(_EXIT_GRACE_S)
        self._freed.set()
        self._requests.interrupt(if_full=False)

    async def _connect(self) -> None:
        """Open the first session."""
        backoff = Backoff()
        while not self._is_draining:
            try:
                await self._sessions.id()
            except (Unavailable, NotLeader, Exhausted) as error:
                if not backoff.failures:
                    _log.warning("waiting for the server", error=error.message)
                await backoff.pause()
            else:
                return

    @property
    def _is_finished(self) -> bool:
        """Whether a draining executor has nothing to wait for."""
        if not self._is_draining:
            return False
        return not self._ledger.running or (self._is_out_of_time and self._ledger.only_kept_run())

    async def _pull(self) -> None:
        """Ask for work, and for runs to stop, until the executor has drained."""
        backoff = Backoff()
        while not self._is_finished:
            free = 0 if self._is_draining else max(0, self._capacity - len(self._ledger.running))
            if not free and not self._is_draining and not await self._stays_full():
                continue
            try:
                await self._requests.ask(free)
            except DecubeError as error:
                if not is_over(error):
                    _log.warning("cannot ask for work", error=error.message)
                await backoff.pause()
            else:
                backoff.reset()

    async def _stays_full(self) -> bool:
        """Return whether no place becomes free within a moment."""
        self._freed.clear()
        try:
            async with asyncio.timeout(_FULL_S):
                await self._freed.wait()
        except TimeoutError:
            return True
        return False

    def _place_freed(self) -> None:
        self._freed.set()
        self._requests.interrupt(if_full=True)

    async def _finish(self) -> None:
        """Report the last results and end the session. The next start reports what is left."""
        try:
            async with asyncio.timeout(_FLUSH_S_MAX):
                await self._requests.finish()
                await self._ledger.settled()
                await self._sessions.end()
        except (TimeoutError, DecubeError) as error:
            _log.warning("stopped without the server", error=str(error) or "no answer in time")


# MERGED Requests for work, which wait on the server until there is some.
# MERGED
# MERGED If the number of free places changes during that, a newer request is sent, and the server ends the
# MERGED earlier one. Its answer still counts: it can have runs that were assigned in the same moment. After
# MERGED the end of the session it does not, because the server has given these runs to others.
# MERGED
# MERGED Reports about jobs that have just ended go with the request, so that an executor of short jobs needs
# MERGED one request for each batch.


class WorkRequests:
    """Asks for work. `take` gets each answer."""

    def __init__(
        self,
        server: Server,
        sessions: Sessions,
        take: Callable[[Work], None],
        reporter: Reporter,
    ) -> None:
        self._server = server
        self._sessions = sessions
        self._take = take
        self._reporter = reporter
        self._free = 0
        self._earlier: set[asyncio.Task[None]] = set()
        self._interrupted: asyncio.Future[None] | None = None

    async def ask(self, free: int) -> None:
        """Wait for an answer or `interrupt`. Raises `DecubeError`."""
        session = await self._sessions.id()
        request = asyncio.create_task(self._request(session, free, self._sessions.wait_s))
        self._free = free
        self._interrupted = asyncio.get_running_loop().create_future()
        await asyncio.wait({request, self._interrupted}, return_when=asyncio.FIRST_COMPLETED)
        if request.done():
            await request
            return
        while len(self._earlier) >= _EARLIER_MAX:
            await asyncio.wait(self._earlier, return_when=asyncio.FIRST_COMPLETED)
        self._earlier.add(request)
        request.add_done_callback(self._ended)

    def interrupt(self, *, if_full: bool) -> None:
        """End `ask`; with `if_full` only if it asked for no runs."""
        waiting = self._interrupted
        if waiting is not None and not waiting.done() and not (if_full and self._free):
            waiting.set_result(None)

    async def _request(self, session: str, free: int, wait_s: float) -> None:
        reports = self._reporter.take() if self._sessions.takes_reports else []
        verdicts: tuple[Verdict, ...] = ()
        try:
            work, began_s = await self._server.work(session, free, wait_s, reports)
            verdicts = work.verdicts
        except DecubeError as error:
            if is_over(error):
                self._sessions.over(session)
            raise
        finally:
            self._reporter.give_back(reports, verdicts)
        if self._sessions.is_current(session):
            self._sessions.renew(began_s)
            self._take(work)

    def _ended(self, request: asyncio.Task[None]) -> None:
        self._earlier.discard(request)
        if not request.cancelled() and (error := request.exception()) is not None:
            _log.debug("a request for work failed", error=str(error))

    async def finish(self) -> None:
        """Wait for the answers of all requests. Raises `DecubeError`."""
        if self._earlier:
            await self._request(await self._sessions.id(), 0, 0.0)
            await asyncio.gather(*self._earlier, return_exceptions=True)

    def close(self) -> None:
        """Give up the requests that are left."""
        for request in self._earlier:
            request.cancel()
