"""The executor's main loop: long-poll for work, run it, and drain on shutdown.

If capacity becomes free during a long poll, a newer poll is sent, and the server ends the older
one. The older response still counts, because it can carry runs that were assigned at that moment. A
response from an expired session does not: the server has reassigned those runs.

Final reports ride along with the poll, so an executor of short jobs needs one request per batch.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

import structlog

from decube.jobs.executor.pause import PAUSE_S, PAUSE_STATUS
from decube.jobs.executor.session import ExecutorInfo, SessionKeeper, is_session_over
from decube.jobs.executor.tracker import AttemptTracker
from decube.kit.backoff import Backoff
from decube.kit.errors import DecubeError, Exhausted, NotLeader, Unavailable
from decube.kit.process.service_manager import notify_systemd
from decube.kit.tasks import wait_at_most

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.jobs.executor.client import ExecutorClient
    from decube.jobs.executor.reports import AttemptReporter
    from decube.jobs.executor.runtimes.interface import JobRuntime
    from decube.jobs.protocol import Artifacts, Verdict, Work

_EXIT_GRACE_S: Final = 5.0
"""The time between SIGTERM and SIGKILL for jobs that outlast the drain period."""
_FULL_POLL_DELAY_S: Final = 0.25
"""How long an executor at full capacity waits before it polls just for stop requests."""
_RETRY_S_MAX: Final = 1.0
"""The longest pause after a failed request while jobs run, whose lease may be about to end."""
_FLUSH_S_MAX: Final = 10.0
_POLL_END_S_MAX: Final = 0.25
"""How long a stopping executor waits for its earlier polls before it ends them again."""
_SUPERSEDED_POLLS_MAX: Final = 4
_log = structlog.get_logger("decube.executor")


class ExecutorWorker:
    """Long-polls a server for runs and executes them in a runtime, until it is drained."""

    def __init__(
        self,
        client: ExecutorClient,
        runtime: JobRuntime,
        info: ExecutorInfo,
        artifacts: Callable[[], dict[str, Artifacts]],
    ) -> None:
        self._client = client
        self._runtime = runtime
        self._capacity = info.capacity
        self._sessions = SessionKeeper(client, runtime, info)
        self._sessions.artifacts = artifacts
        self._tracker = self._sessions.attempts = AttemptTracker(
            client, runtime, self._sessions, self._on_capacity_freed
        )
        self._freed = asyncio.Event()
        self._poller = WorkPoller(
            client, self._sessions, self._tracker.take, self._tracker.reporter
        )
        self._is_draining = False
        self._is_grace_over = False
        self._pause: asyncio.TimerHandle | None = None

    async def run(self) -> None:
        """Poll for runs and execute them until `drain` completes.

        Raises `DecubeError` if the server rejects the first registration.
        """
        await self._runtime.open(self._tracker)
        try:
            await self._open_first_session()
            async with asyncio.TaskGroup() as tasks:
                reporting = tasks.create_task(self._tracker.run(), name="report")
                heartbeats = tasks.create_task(
                    self._sessions.send_heartbeats(self._tracker.running), name="heartbeats"
                )
                await self._poll_until_drained()
                heartbeats.cancel()
                await self._flush_and_end_session()
                reporting.cancel()
                self._poller.close()
        finally:
            await self._runtime.close()

    def drain(self, grace_s: float) -> None:
        """Accept no new runs, and stop the running ones after `grace_s`. May be called again."""
        if not self._is_draining:
            _log.info("stopping", running=len(self._tracker.running), grace_s=grace_s)
        self._is_draining = self._tracker.is_closing = True
        asyncio.get_running_loop().call_later(grace_s, self._stop_all_jobs)
        self._freed.set()
        self._poller.interrupt(if_full=False)

    def pause(self) -> None:
        """Accept no new runs for `PAUSE_S`, and tell systemd how many are left."""
        if self._pause is None:
            self._poller.interrupt(if_full=False)
        else:
            self._pause.cancel()
        self._pause = asyncio.get_running_loop().call_later(PAUSE_S, self._end_pause)
        notify_systemd(f"STATUS={PAUSE_STATUS}{len(self._tracker.running)}")

    def _end_pause(self) -> None:
        self._pause = None
        notify_systemd("STATUS=registered")
        self._on_capacity_freed()

    def _stop_all_jobs(self) -> None:
        self._is_grace_over = True
        self._tracker.stop_all(_EXIT_GRACE_S)
        self._freed.set()
        self._poller.interrupt(if_full=False)

    async def _open_first_session(self) -> None:
        """Open the first session, retrying while the server is unavailable."""
        backoff = Backoff()
        while not self._is_draining:
            try:
                await self._sessions.id()
            except (Unavailable, NotLeader, Exhausted) as error:
                if not backoff.failures:
                    _log.warning("waiting for the server", error=error.message)
                await self._pause_before_retry(backoff)
            else:
                notify_systemd("STATUS=registered")  # `decube install` waits for a status.
                return

    @property
    def _is_drained(self) -> bool:
        """Whether the executor is draining and has no job left to wait for."""
        if not self._is_draining:
            return False
        return not self._tracker.running or (
            self._is_grace_over and self._tracker.runs_only_kept_jobs()
        )

    async def _poll_until_drained(self) -> None:
        """Long-poll for attempts to start and to stop, until the executor is drained."""
        backoff = Backoff()
        while not self._is_drained:
            is_closed = self._is_draining or self._pause is not None
            free = 0 if is_closed else max(0, self._capacity - len(self._tracker.running))
            if not free and not self._is_draining and not await self._stays_at_capacity():
                continue
            try:
                await self._poller.poll(free)
            except DecubeError as error:
                if not is_session_over(error):
                    _log.warning("cannot ask for work", error=error.message)
                await self._pause_before_retry(backoff)
            else:
                backoff.reset()

    async def _pause_before_retry(self, backoff: Backoff) -> None:
        await wait_at_most(backoff.pause(), _RETRY_S_MAX if self._tracker.running else None)

    async def _stays_at_capacity(self) -> bool:
        """Wait briefly for a running job to free capacity, and return True if none did."""
        self._freed.clear()
        try:
            async with asyncio.timeout(_FULL_POLL_DELAY_S):
                await self._freed.wait()
        except TimeoutError:
            return True
        return False

    def _on_capacity_freed(self) -> None:
        self._freed.set()
        self._poller.interrupt(if_full=True)

    async def _flush_and_end_session(self) -> None:
        """Send the last status reports and end the session. The next start sends any rest."""
        try:
            async with asyncio.timeout(_FLUSH_S_MAX):
                await self._poller.finish()
                await self._tracker.wait_until_settled()
                await self._sessions.end()
        except (TimeoutError, DecubeError) as error:
            _log.warning("stopped without the server", error=str(error) or "timed out")


class WorkPoller:
    """Long-polls the server for runs to start or stop, and passes responses to a callback."""

    def __init__(
        self,
        client: ExecutorClient,
        sessions: SessionKeeper,
        take: Callable[[Work], None],
        reporter: AttemptReporter,
    ) -> None:
        self._client = client
        self._sessions = sessions
        self._take = take
        self._reporter = reporter
        self._free = 0
        self._superseded: set[asyncio.Task[None]] = set()
        self._interrupted: asyncio.Future[None] | None = None

    async def poll(self, free: int) -> None:
        """Send a long poll, and wait for its response or for `interrupt`. Raises `DecubeError`."""
        session = await self._sessions.id()
        request = asyncio.create_task(self._send_long_poll(session, free, self._sessions.wait_s))
        self._free = free
        self._interrupted = asyncio.get_running_loop().create_future()
        await asyncio.wait({request, self._interrupted}, return_when=asyncio.FIRST_COMPLETED)
        if request.done():
            await request
            return
        while len(self._superseded) >= _SUPERSEDED_POLLS_MAX:
            await asyncio.wait(self._superseded, return_when=asyncio.FIRST_COMPLETED)
        self._superseded.add(request)
        request.add_done_callback(self._on_old_poll_done)

    def interrupt(self, *, if_full: bool) -> None:
        """Stop waiting for the current long poll; with `if_full`, only if it asked for no runs."""
        waiting = self._interrupted
        if waiting is not None and not waiting.done() and not (if_full and self._free):
            waiting.set_result(None)

    async def _send_long_poll(self, session: str, free: int, wait_s: float) -> None:
        reports = self._reporter.take()
        verdicts: tuple[Verdict, ...] = ()
        try:
            work, began_s = await self._client.work(session, free, wait_s, reports)
            verdicts = work.verdicts
        except DecubeError as error:
            if is_session_over(error):
                self._sessions.discard(session)
            raise
        finally:
            self._reporter.give_back(reports, verdicts)
        if self._sessions.is_current(session):
            self._sessions.renew(began_s)
            self._take(work)

    def _on_old_poll_done(self, request: asyncio.Task[None]) -> None:
        self._superseded.discard(request)
        if not request.cancelled() and (error := request.exception()) is not None:
            _log.debug("a request for work failed", error=str(error))

    async def finish(self) -> None:
        """End earlier long polls still in flight, and await them. Raises `DecubeError`."""
        # Repeated, because an earlier poll can reach the server after the one that should end it.
        while polls := set(self._superseded):
            await self._send_long_poll(await self._sessions.id(), 0, 0.0)
            await asyncio.wait(polls, timeout=_POLL_END_S_MAX)

    def close(self) -> None:
        """Cancel the polls that are still in flight."""
        for request in self._superseded:
            request.cancel()
