"""The settings and dependencies of the controller of HelmCharts."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from decube.apiserver.identity.cluster import ClusterIdentity
    from decube.apiserver.identity.token_key import TokenSigningKey
    from decube.orchestrator.api_servers import PeerApiServerTracker
    from decube.orchestrator.options import ChartOptions


class ChartConfig(NamedTuple):
    """What the controller needs of its server."""

    options: ChartOptions
    identity: ClusterIdentity
    token_key: TokenSigningKey
    servers: PeerApiServerTracker
