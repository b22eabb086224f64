"""The part that sends alerts. Without a receiver it evaluates nothing, and imports little."""

from __future__ import annotations

import asyncio
import importlib
from typing import TYPE_CHECKING, Final

from decube.access.permissions import Permission
from decube.alerts.needs import AlertsNeeds
from decube.alerts.rest import AlertRoutes
from decube.alerts.service import Alerts
from decube.alerts.storage import RECEIVERS, AlertStorage
from decube.alerts.team_rest import TeamAlertRoutes
from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError
from decube.kit.tasks import wait_at_most
from decube.serving.part import Part, Task
from decube.serving.problem_source import ProblemSource
from decube.serving.rest.routing import RestRoutes, RestStreams
from decube.store.pages import has_rows

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from decube.model.problems import Problem
    from decube.serving.problem_source import AnyProblemSource

__all__ = ["AlertsNeeds", "AlertsPart"]

_IDLE_ROUNDS: Final = 3
"""The pause between two looks for a receiver that another server has created."""


class AlertsPart(Part):
    """Serves `/api/v1/alerts`, and evaluates the sources of `connect`."""

    def __init__(self, needs: AlertsNeeds) -> None:
        self._needs = needs
        self._clock = SystemClock()
        self._storage = AlertStorage(needs.store, needs.keyring)
        self._service = Alerts(needs, self._storage, self._clock)
        self._sources: list[AnyProblemSource] = []
        self._receiver_problems: Callable[[], list[Problem]] = list

    def connect(self, own: Iterable[ProblemSource], parts: Iterable[Part]) -> None:
        """Take the sources of the server itself, and those of all parts."""
        self._sources = [*own, *(source for part in parts for source in part.problem_sources())]

    def rest_routes(self, streams: RestStreams) -> RestRoutes:  # noqa: ARG002
        """Return the routes of alerts, receivers and silences."""
        return RestRoutes(
            AlertRoutes(self._service, self._admits_anonymous), TeamAlertRoutes(self._service)
        )

    def problem_sources(self) -> Sequence[ProblemSource]:
        """Return the source `alerts`, which has the receivers that fail."""

        async def find() -> list[Problem]:
            return self._receiver_problems()

        return (ProblemSource(name="alerts", find=find, permission=Permission("get", "nodeinfo")),)

    def background_tasks(self) -> Sequence[Task]:
        """Return the task that evaluates problems while there is a receiver."""
        return (Task("alerts", self._run),)

    def _admits_anonymous(self) -> bool:
        return self._needs.has_access_control() or self._needs.settings.access.insecure_open_routes

    async def _run(self) -> None:
        has_new_receiver = self._service.has_new_receiver
        while True:
            has_new_receiver.clear()
            if await self._has_receivers():
                await self._evaluate()
            await wait_at_most(has_new_receiver.wait(), _IDLE_ROUNDS * self._needs.round_s)

    async def _has_receivers(self) -> bool:
        try:
            return await has_rows(self._needs.store, RECEIVERS.keys(), serializable=True)
        except DecubeError:
            return False  # The store's failure has its own reports.

    async def _evaluate(self) -> None:
        await asyncio.to_thread(importlib.import_module, "decube.alerts.evaluator")
        from decube.alerts.evaluator import AlertEvaluator  # noqa: PLC0415 - preloaded

        sources = [*self._sources, *await asyncio.to_thread(self._needs.own_sources)]
        evaluator = AlertEvaluator(self._needs, self._storage, sources, self._clock)
        self._receiver_problems = evaluator.receiver_problems
        try:
            await evaluator.run()
        finally:
            self._receiver_problems = list
