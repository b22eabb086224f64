"""The part that serves the problems of the server and of all other parts."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.access.control import AccessControl, AlwaysOnGuard
from decube.api.problems.rest import ProblemRoutes
from decube.api.problems.service import Problems
from decube.kit.clock import SystemClock
from decube.serving.part import Part
from decube.serving.problem_source import ProblemSource
from decube.serving.rest.routing import RestRoutes, RestStreams

if TYPE_CHECKING:
    from collections.abc import Iterable


class ProblemsPart(Part):
    """Serves `/api/v1/problems`."""

    def __init__(
        self, own: Iterable[ProblemSource], parts: Iterable[Part], guard: AccessControl
    ) -> None:
        """`own` are the sources of the server itself, whose problems come first."""
        sources = [*own, *(source for part in parts for source in part.problem_sources())]
        # That guard makes the server store built-in roles, but a migration needs an empty store.
        needs_roles = any(
            isinstance(source, ProblemSource) and source.needs_roles for source in sources
        )
        always_on = AlwaysOnGuard(guard) if needs_roles else None
        self._service = Problems(sources, guard, SystemClock(), always_on)

    def rest_routes(self, streams: RestStreams) -> RestRoutes:
        """Return the routes that list and watch problems."""
        return RestRoutes(ProblemRoutes(self._service, streams))

    async def close(self) -> None:
        """Cancel the running evaluations."""
        await self._service.close()
