"""The routes about the server itself: index, health, node info and metrics."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Literal

import msgspec
from msgspec import UNSET, UnsetType
from prometheus_client import CONTENT_TYPE_LATEST

from decube.daemon.api.page import index_page
from decube.daemon.health.checks import degraded_reason, unhealthy_reason
from decube.kit.clock import Clock, SystemClock
from decube.kit.metrics import render_metrics
from decube.model.timestamps import rfc3339
from decube.serving.node_info import ALARMS, NodeInfo, NodeInfoSource
from decube.serving.rest.asgi import ASGIApp, Scope
from decube.serving.rest.headers import headers_of, prefers_html
from decube.serving.rest.openapi.schemas import STRING
from decube.serving.rest.parameters import Query, parse_query
from decube.serving.rest.permissions import PUBLIC_ROUTE, needs
from decube.serving.rest.responses import Response, json_response
from decube.serving.rest.routing import get

if TYPE_CHECKING:
    from prometheus_client import CollectorRegistry


ExcludedAlarm = Annotated[
    str,
    Query(
        "An alarm to ignore, for probes whose failure restarts the server. Another primary is "
        "ignored too.",
        name="exclude",
        schema={"enum": ["", *ALARMS]},
        strip=True,
    ),
]
_SYSTEM_CLOCK = SystemClock()


class Index(msgspec.Struct, frozen=True, kw_only=True):
    """The response of `GET /`: the version, and links to the other entry points."""

    name: str = "DeCube"
    version: str
    docs: str = "/docs"
    openapi: str = "/openapi.json"
    health: str = "/health"
    node: str = "/node/info"
    metrics: str = "/metrics"


class Health(msgspec.Struct, frozen=True):
    """The response of `GET /health`. `reason` says why the server is unhealthy.

    `role`, `term`, `lag_seconds` and `has_copy` are present only with replication.
    """

    status: Literal["healthy", "unhealthy"]
    timestamp: str
    is_leader: bool
    role: Literal["primary", "standby"] | UnsetType = UNSET
    term: int | UnsetType = UNSET
    lag_seconds: float | UnsetType = UNSET
    has_copy: bool | UnsetType = UNSET
    reason: str | UnsetType = UNSET


class NodeRoutes:
    """The handlers of the routes about the server itself."""

    def __init__(
        self, node: NodeInfoSource, metrics: CollectorRegistry, clock: Clock = _SYSTEM_CLOCK
    ) -> None:
        self._node = node
        self._metrics = metrics
        self._clock = clock

    @get(
        "/",
        PUBLIC_ROUTE,
        response={"application/json": Index, "text/html": STRING},
        ignores_query=True,
    )
    async def get_index(self, scope: Scope) -> ASGIApp:
        """Get the version, and links to the API's entry points.

        Browsers, which prefer `text/html`, get a page with links.
        """
        node = self._node.node_info()
        if prefers_html(headers_of(scope)):
            # Identity providers redirect here with query parameters, which the page's script reads.
            return index_page(node, unhealthy_reason(self._node, ""))
        parse_query(scope, {}).validated()
        return json_response(200, Index(version=node.version), (b"vary", b"Accept"))

    @get("/health", PUBLIC_ROUTE, response=Health, other_statuses=(503,))
    async def get_health(self, excluded: ExcludedAlarm = "") -> ASGIApp:
        """Check whether the server is healthy.

        503 and `unhealthy`, with the `reason`, if the store accepts no writes: after an error that
        a restart ends, or because of the alarm NOSPACE. 200 and `unhealthy` while another primary
        has different data, because an operator has to decide between them, and while the
        orchestrator has unreadable objects or failing controllers.
        """
        stopped = unhealthy_reason(self._node, excluded)
        node = self._node.node_info()
        reason = stopped or degraded_reason(self._node, node, excluded)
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
        return json_response(503 if stopped else 200, health)

    @get("/node/info", needs("get", "nodeinfo"))
    async def get_node_info(self) -> NodeInfo:
        """Get the server's name, role and addresses."""
        return self._node.node_info()

    # Scrapers add query parameters.
    @get("/metrics", needs("get", "metrics"), response={"text/plain": STRING}, ignores_query=True)
    async def get_metrics(self) -> ASGIApp:
        """Get the metrics in Prometheus' text format."""
        content_type = (b"content-type", CONTENT_TYPE_LATEST.encode())
        return Response(200, await render_metrics(self._metrics), (content_type,))
