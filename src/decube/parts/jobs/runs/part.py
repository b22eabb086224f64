"""Runs and executors: their routes, and the tasks that keep the queue going."""

from __future__ import annotations

from datetime import timedelta
from typing import TYPE_CHECKING, Final

from decube.kit.clock import SystemClock
from decube.kit.ids import RandomIds
from decube.parts.jobs.dispatch.api.operations import EXECUTOR_ROUTES
from decube.parts.jobs.dispatch.api.rest import ExecutorRoutes
from decube.parts.jobs.dispatch.dispatcher import Dispatcher
from decube.parts.jobs.dispatch.environment import Environments
from decube.parts.jobs.dispatch.sessions import Sessions
from decube.parts.jobs.runs.api.operations import RUN_ROUTES
from decube.parts.jobs.runs.api.rest import RunRoutes, Waiting
from decube.parts.jobs.runs.history import History
from decube.parts.jobs.runs.rows import RunRows
from decube.parts.jobs.runs.service import Runs
from decube.serving.part import Part, Task
from decube.serving.rest.routes import RestRoutes, RestStreams, joined

if TYPE_CHECKING:
    from decube.parts.jobs.part import JobsNeeds
    from decube.parts.jobs.runs.api.rest import UserOf
    from decube.parts.jobs.runs.catalogue import Catalogue

_LOST_S: Final = 1.0
_HISTORY_S: Final = 60.0


class RunsPart(Part):
    """Runs of jobs. `user_of` returns the user of a request, or refuses it."""

    def __init__(self, needs: JobsNeeds, catalogue: Catalogue, user_of: UserOf) -> None:
        clock = SystemClock()
        store, unreadable = needs.store, needs.unreadable
        rows = RunRows(store, unreadable)
        self._needs = needs
        self.rows = rows
        self._user_of = user_of
        self._clock = clock
        lease_s = int(needs.settings.jobs.executor_ttl.seconds)
        sessions = Sessions(store, unreadable, clock=clock, ids=RandomIds(), lease_s=lease_s)
        self.history = History(store, unreadable)
        self.environment = Environments(catalogue).of
        self.dispatcher = Dispatcher(
            rows, sessions, self.environment, clock, needs.settings.node.id
        )
        self.runs = Runs(store, rows, catalogue, clock)
        self.dispatcher.reconciler.limits_of = self.runs.limits_of

    def rest(self, streams: RestStreams) -> RestRoutes:
        """Return the routes below `/api/v1/runs` and `/api/v1/executors`."""
        waiting = Waiting(
            self.dispatcher.wait_until_finished, streams.recheck, self.dispatcher.explained
        )
        runs = RunRoutes(self.runs, self.history, waiting, self._user_of)
        executors = ExecutorRoutes(self.dispatcher, self._user_of, streams.recheck)
        return RestRoutes(
            handlers=[*runs.handlers(), *executors.handlers()],
            description=joined(RUN_ROUTES, EXECUTOR_ROUTES),
        )

    def tasks(self) -> tuple[Task, ...]:
        """Return the tasks. Only the leader decides about lost executors and old runs."""
        return (
            Task("runs", self.dispatcher.run),
            Task("lost-executors", self._end_lost),
            Task("old-runs", self._remove_old),
        )

    async def _end_lost(self) -> None:
        while True:
            await self._clock.sleep(_LOST_S)
            if self._needs.is_leader():
                await self.dispatcher.end_lost()

    async def _remove_old(self) -> None:
        history = timedelta(seconds=self._needs.settings.jobs.history.seconds)
        while True:
            await self._clock.sleep(_HISTORY_S)
            self.dispatcher.forget()
            if self._needs.is_leader():
                await self.rows.free_slots()
            while self._needs.is_leader() and await self.history.remove(
                self._clock.now() - history
            ):
                pass
