"""Options and dependencies of the REST server."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Protocol

from prometheus_client import CollectorRegistry

from decube.access.guard import Guard, OpenGuard
from decube.access.web_sessions import WebSessions
from decube.config.sections.api import RestSettings
from decube.kit.clock import Clock, SystemClock
from decube.kit.ids import Ids, RandomIds
from decube.kit.net.port_budget import DEFAULT_BUDGET, PortBudget
from decube.serving.rest.transport.metrics import PortMetrics

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from decube.access.guarded_mode import GuardedMode
    from decube.kit.net.addresses import Address
    from decube.serving.certificate import ServerCertificate
    from decube.serving.rest.routing import RestRoutes, RestStreams


class RouteProvider(Protocol):
    """A server feature that provides REST routes."""

    def rest_routes(self, streams: RestStreams) -> RestRoutes | None:
        """Return the REST routes."""
        ...


@dataclass(frozen=True, slots=True, kw_only=True)
class RestOptions:
    """The listen address, certificate and limits of the REST server.

    `timeout_s` limits the time to receive a request, and the time for which a client may stall a
    response; a watch whose client reads never ends. `allowed_hosts` are accepted in `Host` in
    addition to the listener's own names. `owner_socket` is the path of a Unix socket whose clients
    have all permissions. `token_header` is the lower-case name of a header that can carry the token
    instead of `Authorization`.
    """

    listen: Address
    cors_origins: tuple[str, ...] = ()
    cors_headers: tuple[str, ...] = RestSettings().cors_headers
    allowed_hosts: tuple[str, ...] = ()
    body_bytes_max: int = 1024 * 1024
    header_bytes_max: int = 32 * 1024
    connections_max: int = 8192
    budget: PortBudget = DEFAULT_BUDGET
    timeout_s: float = 15.0
    keep_alive_s: float = 75.0
    bookmark_interval_s: float = 30.0
    certificate: ServerCertificate | None = None
    handshake_timeout_s: float = 15.0
    owner_socket: Path | None = None
    token_header: bytes = b""


@dataclass(frozen=True, slots=True, kw_only=True)
class RestDependencies:
    """The REST server's inputs: the features with their routes, and the metrics registry."""

    parts: Sequence[RouteProvider]
    version: str
    options: RestOptions
    metrics: CollectorRegistry = field(default_factory=CollectorRegistry)
    port_metrics: PortMetrics = field(default_factory=PortMetrics)
    clock: Clock = field(default_factory=SystemClock)
    ids: Ids = field(default_factory=RandomIds)
    guard: Guard = field(default_factory=OpenGuard)
    guarded_mode: GuardedMode | None = None
    web_sessions: WebSessions = field(
        default_factory=lambda: WebSessions(SystemClock(), RandomIds())
    )
