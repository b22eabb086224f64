"""Proctor's routes, next to those of DeCube."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.parts.jobs.compat.proctor.rest import ProctorRoutes
from decube.parts.jobs.compat.proctor.schedules import FIRST, SECOND, ProctorScheduleRoutes
from decube.serving.part import Part
from decube.serving.rest.routes import Description, RestRoutes, RestStreams

if TYPE_CHECKING:
    from decube.parts.jobs.api.services import JobServices
    from decube.serving.rest.cors import Cors


class ProctorPart(Part):
    """Serves Proctor's clients."""

    def __init__(self, services: JobServices, cors: Cors) -> None:
        self._services = services
        self._cors = cors

    def rest(self, streams: RestStreams) -> RestRoutes:
        """Return the routes. Proctor describes them."""
        routes = ProctorRoutes(self._services, streams, self._cors)
        schedules = [
            handler
            for dialect in (FIRST, SECOND)
            for handler in ProctorScheduleRoutes(self._services, dialect).handlers()
        ]
        return RestRoutes(
            handlers=[*routes.handlers(), *schedules],
            description=Description(operations=(), types=()),
        )
