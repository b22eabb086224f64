"""The routes about the server itself: index, health, facts and metrics."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec
from litestar import get
from litestar.types import ASGIApp, Scope
from msgspec import UNSET
from prometheus_client import CONTENT_TYPE_LATEST, generate_latest

from decube.daemon.api.page import index_page
from decube.daemon.api.shapes import Health, Index
from decube.daemon.health import problem_of
from decube.kit.clock import SystemClock
from decube.model.timestamps import rfc3339
from decube.serving.rest.accept import prefers_html
from decube.serving.rest.headers import headers_of
from decube.serving.rest.permissions import PUBLIC_ROUTE, needs
from decube.serving.rest.queries import read_query
from decube.serving.rest.responses import Response, json_response

if TYPE_CHECKING:
    from litestar.handlers import HTTPRouteHandler
    from prometheus_client import CollectorRegistry

    from decube.kit.clock import Clock
    from decube.serving.node_info import NodeInfoSource

_OK = 200
_UNHEALTHY = 503
_SYSTEM_CLOCK = SystemClock()


class NodeRoutes:
    """Request handlers."""

    def __init__(
        self, node: NodeInfoSource, metrics: CollectorRegistry, clock: Clock = _SYSTEM_CLOCK
    ) -> None:
        self._node = node
        self._metrics = metrics
        self._clock = clock

    def handlers(self) -> list[HTTPRouteHandler]:
        """Return what the application routes to."""
        return [
            get("/", opt=PUBLIC_ROUTE)(self.index),
            get("/health", opt=PUBLIC_ROUTE)(self.health),
            get("/node/info", opt=needs("get", "nodeinfo"))(self.node_info),
            get("/metrics", opt=needs("get", "metrics"))(self.metrics),
        ]

    async def index(self, scope: Scope) -> ASGIApp:
        """Return the paths to start with, as a page for browsers."""
        node = self._node.node_info()
        if prefers_html(headers_of(scope)):
            # Identity providers add their answer to the address, for the script of the page.
            return index_page(node, problem_of(self._node, ""))
        read_query(scope, ())
        return json_response(_OK, Index(version=node.version), (b"vary", b"Accept"))

    async def health(self, scope: Scope) -> ASGIApp:
        """Return the health: 503 if the store accepts no writes.

        With two primaries or a degraded part it does, but an operator must act: unhealthy with 200.
        Probes that restart the server use `exclude`, and a restart does not help here.
        """
        excluded = read_query(scope, ("exclude",)).get("exclude", "")
        stopped = problem_of(self._node, excluded)
        node = self._node.node_info()
        reason = stopped or ("" if excluded else node.conflict or self._node.degraded())
        health = Health(
            "unhealthy" if reason else "healthy",
            rfc3339(self._clock.now()),
            node.is_leader,
            reason=reason or UNSET,
        )
        if node.role != "none":
            health = msgspec.structs.replace(
                health,
                role=node.role,
                term=node.term,
                lag_seconds=node.lag_seconds,
                has_copy=node.has_copy,
            )
        return json_response(_UNHEALTHY if stopped else _OK, health)

    async def node_info(self, scope: Scope) -> ASGIApp:
        """Return the server's name, role and addresses."""
        read_query(scope, ())
        return json_response(_OK, self._node.node_info())

    async def metrics(self, scope: Scope) -> ASGIApp:  # noqa: ARG002 - scrapers add parameters
        """Return the metrics in Prometheus' text format."""
        return Response(
            _OK, generate_latest(self._metrics), ((b"content-type", CONTENT_TYPE_LATEST.encode()),)
        )
