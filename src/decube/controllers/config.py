"""The configuration that is passed to the controllers' constructors."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from decube.controllers.node_lifecycle.health import NODE_MONITOR_GRACE_S
from decube.model.cluster_networks import DEFAULT_NETWORKS, ClusterNetworks
from decube.model.reserved_addresses import ReservedAddressSet

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from decube.apiserver.aggregation.aggregator import Aggregator
    from decube.apiserver.identity.ingress import IngressIdentity
    from decube.apiserver.identity.signers import UserCertificateSigner
    from decube.apiserver.identity.token_key import TokenSigningKey
    from decube.controllers.endpoints.kubernetes_service import ApiServerAddress
    from decube.kube.placement.simulation import Simulation
    from decube.kube.usage.reports import ResourceUsageCache
    from decube.model.namespace_content import NamespaceContent
    from decube.store.protocol import Store


async def _assume_response(_node: str) -> bool:
    return True


async def _no_simulation() -> None:
    return None


@dataclass(frozen=True, slots=True, kw_only=True)
class ControllerConfig:
    """The controllers' settings and dependencies, such as CAs, signers and pod usage metrics."""

    ca_certificate: str
    """The PEM certificate of the CA that signed the API server's certificate."""
    client_ca_certificate: str = ""
    """That of the CA of client certificates, if it is another one."""
    kubelet_ca_certificate: str = ""
    """That of the CA of the kubelet APIs."""
    token_key: TokenSigningKey
    user_certificates: UserCertificateSigner
    api_servers: Callable[[], Sequence[ApiServerAddress]]
    server_hosts: Callable[[], Sequence[str] | None] = lambda: None
    """The hosts of all servers, also of those that are down; None if no list has them."""
    usage: ResourceUsageCache
    aggregator: Aggregator
    terminal_pods_max: int = 0
    node_grace_s: float = NODE_MONITOR_GRACE_S
    is_agent_responding: Callable[[str], Awaitable[bool]] = _assume_response
    """Asks the agent of a node. Without that, no node is confirmed lost."""
    simulate_scheduler: Callable[[], Awaitable[Simulation | None]] = _no_simulation
    """Tells whether the pods of a lost node have room elsewhere; None in a very large cluster."""
    host_name: str = ""
    """The name that a node on this server's machine has by default."""
    networks: ClusterNetworks = DEFAULT_NETWORKS
    reserved: Callable[[], ReservedAddressSet] = ReservedAddressSet
    load_balancer_pool: tuple[str, ...] = ()
    """The IPs that LoadBalancer Services can get."""
    fence_store: Store | None = None
    """Has the ledger of fences. A plan has no agents, and so none."""
    namespace_content: NamespaceContent | None = None
    ingress_identity: IngressIdentity
    web_urls: Callable[[], Sequence[str] | None] = tuple
    """The URLs of the servers' REST ports, the leader's first; None while access control is off."""

    @property
    def service_account_ca_bundle(self) -> str:
        """The `ca.crt` that pods mount: the CAs of the API server and of the kubelets' servers.

        The API server's CA is first, for clients that read only one certificate.
        """
        return self.ca_certificate + self.kubelet_ca_certificate
