"""Gives the part of jobs the routes, tasks and problems of sources."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from decube.access.permissions import Permission
from decube.jobs.sources.problems import find_source_problems
from decube.jobs.sources.rest import SourceRoutes
from decube.jobs.sources.retention import ScriptRetention
from decube.jobs.sources.syncer import SourceSyncer
from decube.jobs.sources.types import RESOURCE
from decube.kit.clock import SystemClock
from decube.serving.part import Task
from decube.serving.problem_source import ProblemSource

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from decube.config.sections.jobs import GitSettings
    from decube.jobs.sources.service import SourceService
    from decube.model.problems import Problem
    from decube.store.protocol import Store

_SWEEP_INTERVAL_S: Final = 600.0


class JobSources:
    """Everything of sources on one server."""

    def __init__(
        self, store: Store, service: SourceService, settings: GitSettings, data_directory: Path
    ) -> None:
        self._clock = SystemClock()
        self._service = service
        self._retention = ScriptRetention(store)
        directory = data_directory.absolute() / "job-sources"
        self._syncer = SourceSyncer(store, service, settings, directory, self._clock)
        self.routes = SourceRoutes(service, service.services.authorization)
        self.problems = ProblemSource(
            name=RESOURCE,
            find=self._find_problems,
            permission=Permission("list", RESOURCE),
            admits=service.services.access.admits,
            is_namespaced=True,
        )

    def tasks(self, is_leader: Callable[[], bool]) -> tuple[Task, ...]:
        """Return the background tasks, which work only on the leader."""
        return (
            Task("job-sources", partial(self._syncer.run, is_leader)),
            Task("old-job-scripts", partial(self._sweep_scripts, is_leader)),
        )

    async def _sweep_scripts(self, is_leader: Callable[[], bool]) -> None:
        while True:
            await self._clock.sleep(_SWEEP_INTERVAL_S)
            if is_leader():
                await self._retention.sweep()

    async def _find_problems(self) -> list[Problem]:
        now = self._clock.now()
        return [
            problem
            async for sources in self._service.objects.pages()
            for source in sources
            for problem in find_source_problems(source, now)
        ]
