"""Adds Proctor's routes to the REST server."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.jobs.compat.proctor.rest import ProctorRoutes
from decube.jobs.compat.proctor.schedules import V1, V2, ProctorScheduleRoutes
from decube.serving.part import Part
from decube.serving.rest.routing import RestRoutes, RestStreams

if TYPE_CHECKING:
    from decube.jobs.api.services import JobServices
    from decube.serving.rest.cors import Cors


class ProctorPart(Part):
    """The optional server part that serves Proctor's HTTP API."""

    def __init__(self, services: JobServices, cors: Cors) -> None:
        self._services = services
        self._cors = cors

    def rest_routes(self, streams: RestStreams) -> RestRoutes:
        """Return Proctor's routes, which are left out of the OpenAPI document."""
        return RestRoutes(
            ProctorRoutes(self._services, streams, self._cors),
            *ProctorScheduleRoutes(self._services, V1).endpoints(),
            *ProctorScheduleRoutes(self._services, V2).endpoints(),
        )
