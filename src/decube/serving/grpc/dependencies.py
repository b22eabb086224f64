"""Options and dependencies of the gRPC server."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from prometheus_client import CollectorRegistry

from decube.access.guard import Guard, OpenGuard
from decube.kit.net.port_budget import DEFAULT_BUDGET, PortBudget
from decube.serving.rest.transport.metrics import PortMetrics

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.access.guarded_mode import GuardedMode
    from decube.kit.net.addresses import Address
    from decube.serving.certificate import ServerCertificate
    from decube.serving.node_info import NodeInfoSource
    from decube.serving.part import Part


@dataclass(frozen=True, slots=True, kw_only=True)
class GrpcOptions:
    """The listen address, certificate and limits of the gRPC server.

    Clients that do not acknowledge a ping within `keep_alive_timeout_s` are disconnected. A call
    ends if a message takes longer than `message_timeout_s` to arrive, or if its client accepts
    nothing for `stall_timeout_s`. `calls_max` counts only the calls of admitted connections.
    """

    listen: Address
    message_bytes_max: int = 1024 * 1024
    calls_max: int = 4096
    streams_per_connection_max: int = 1024
    budget: PortBudget = DEFAULT_BUDGET
    message_timeout_s: float = 30.0
    stall_timeout_s: float = 300.0
    keep_alive_interval_s: float = 60.0
    keep_alive_timeout_s: float = 20.0
    certificate: ServerCertificate | None = None
    handshake_timeout_s: float = 15.0


@dataclass(frozen=True, slots=True, kw_only=True)
class GrpcDependencies:
    """The gRPC server's inputs: the features' methods, the health source, and the metrics."""

    parts: Sequence[Part]
    node: NodeInfoSource
    options: GrpcOptions
    metrics: CollectorRegistry = field(default_factory=CollectorRegistry)
    port_metrics: PortMetrics = field(default_factory=PortMetrics)
    method_names: Sequence[str] = ()
    """The methods whose metrics exist, as zero, before their first call."""
    guard: Guard = field(default_factory=OpenGuard)
    guarded_mode: GuardedMode | None = None
