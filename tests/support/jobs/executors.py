"""Executors for tests that ask a dispatcher directly."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

from decube.jobs.protocol import Registration, Report, Reports, WorkRequest
from decube.jobs.runs.dispatch.dispatcher import Dispatcher
from decube.jobs.runs.dispatch.sessions import ExecutorSessions
from decube.jobs.runs.storage import RunStorage
from decube.kit.clock import SystemClock
from decube.kit.ids import RandomIds
from decube.objects.codec import UnreadableRows

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Sequence

    from decube.jobs.protocol import Assignment, ReportedState, Verdict, Work
    from decube.jobs.runs.dispatch.environment import Environment
    from decube.jobs.runs.types import Run
    from decube.store.protocol import Store


async def no_environment(_: Run) -> dict[str, str]:
    """Return no variables."""
    return {}


@asynccontextmanager
async def dispatching(
    store: Store, environments: Callable[[], Environment] = lambda: no_environment
) -> AsyncIterator[Dispatcher]:
    """Run the dispatcher of one server."""
    clock, unreadable = SystemClock(), UnreadableRows()
    sessions = ExecutorSessions(store, unreadable, clock=clock, ids=RandomIds())
    rows = RunStorage(store, unreadable)
    dispatcher = Dispatcher(rows, sessions, environments, clock, "node-1")
    running = asyncio.create_task(dispatcher.run())
    await dispatcher.runs.wait_until_loaded()
    await dispatcher.queue.limits.jobs.wait_until_loaded()
    await dispatcher.queue.limits.quotas.cache.wait_until_loaded()
    try:
        yield dispatcher
    finally:
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)


async def catch_up(store: Store, dispatcher: Dispatcher) -> None:
    """Wait until the caches and the queue of a dispatcher have all that was written."""
    revision = (await store.status()).revision
    await dispatcher.sessions.cache.wait_until(revision)
    await dispatcher.known.cache.wait_until(revision)
    await dispatcher.runs.wait_until(revision)
    await dispatcher.queue.limits.jobs.wait_until(revision)
    await asyncio.sleep(0)  # The queue's task may wake after this one.


async def outdated(store: Store) -> Dispatcher:
    """Return the dispatcher of a server that does not learn of changes any more."""
    async with dispatching(store) as dispatcher:
        await dispatcher.sessions.cache.wait_until_loaded()
        await dispatcher.labels.cache.wait_until_loaded()
        return dispatcher


def reports_of(
    assignments: Sequence[Assignment], state: ReportedState, exit_code: int | None = None
) -> tuple[Report, ...]:
    """Return one report about each attempt."""
    return tuple(
        Report(run=assignment.run, attempt=assignment.attempt, state=state, exit_code=exit_code)
        for assignment in assignments
    )


class FakeExecutor:
    """An executor without jobs: its test decides what becomes of them."""

    def __init__(self, dispatcher: Dispatcher, name: str, session: str) -> None:
        self.name = name
        self.session = session
        self._dispatcher = dispatcher

    @classmethod
    async def connect(
        cls, dispatcher: Dispatcher, name: str = "e1", **details: object
    ) -> FakeExecutor:
        """Register an executor."""
        registration = Registration(**{"instance": name, "capacity": 100, **details})  # type: ignore[arg-type]
        session = await dispatcher.register(name, registration)
        return cls(dispatcher, name, session.session)

    async def work(
        self, free: int = 100, wait_s: float = 0.0, reports: tuple[Report, ...] = ()
    ) -> Work:
        """Ask for work."""
        request = WorkRequest(session=self.session, free=free, wait_seconds=wait_s, reports=reports)
        return await self._dispatcher.work(self.name, request)

    async def report(
        self, assignment: Assignment, state: ReportedState, exit_code: int | None = None
    ) -> str:
        """Report the state of an attempt; return the verdict."""
        return (await self.report_all((assignment,), state, exit_code))[0]

    async def report_all(
        self,
        assignments: Sequence[Assignment],
        state: ReportedState,
        exit_code: int | None = None,
    ) -> tuple[Verdict, ...]:
        """Report one state of many attempts; return the verdicts."""
        reports = reports_of(assignments, state, exit_code)
        return (await self._dispatcher.report(self.name, Reports(self.session, reports))).verdicts
