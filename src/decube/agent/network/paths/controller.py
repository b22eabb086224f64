"""Maintains the routes and tunnels to the pod CIDRs of other nodes, like flanneld.

Until the other nodes are known, those that the previous agent process set up stay as they are.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final, NamedTuple

import structlog

from decube.agent.network.cni_config import BRIDGE
from decube.agent.network.paths import mtu
from decube.agent.network.paths.plan import (
    WIREGUARD_LINK,
    LocalNodeRoutingConfig,
    plan_routes_to_peers,
    tunnel_port,
)
from decube.agent.network.paths.prober import PeerReachabilityProber
from decube.agent.network.paths.wireguard import WireGuardDevice
from decube.agent.network.reconciler import DesiredNetworkProvider
from decube.agent.node_state.problems import NETWORK_DEGRADED, NodeProblemType
from decube.kit.errors import Unavailable, system_reason
from decube.kit.net.ip_families import IPV6, first_of_family

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from decube.agent.network.desired import DesiredNetwork, ObservedNetwork
    from decube.agent.network.paths.peers import PeerNode
    from decube.agent.network.paths.plan import InterNodeRoutingPlan
    from decube.agent.network.reconciler import HostNetworkReconciler
    from decube.agent.node_state.problems import NodeProblemTracker
    from decube.kit.clock import Clock
    from decube.kube.pod_tunnel import TunnelMode
    from decube.model.cluster_networks import ClusterNetworks

_ROUTES_FAILED: Final = NodeProblemType(NETWORK_DEGRADED, "RoutesFailed")
_NO_PATH: Final = NodeProblemType(NETWORK_DEGRADED, "NoPathToNodes")
_UNREACHABLE: Final = NodeProblemType(NETWORK_DEGRADED, "NodesUnreachable")
_log = structlog.get_logger("decube.agent")


class InterNodeRoutingInputs(NamedTuple):
    """This node's IPs and pod CIDRs, the tunnel mode and the peer nodes, for planning routes."""

    addresses: tuple[str, ...]
    pod_cidrs: tuple[str, ...]
    mode: TunnelMode | None
    """None until the mode and the peers are known."""
    peers: Mapping[str, PeerNode]
    is_translated: bool = False
    """Whether peers know this node by an address that a router translates to `addresses`."""


class InterNodeRouteController:
    """Routes pod traffic to other nodes, directly or through a tunnel, and sets the pods' MTU."""

    def __init__(  # noqa: PLR0913 - its dependencies
        self,
        networks: ClusterNetworks,
        reconciler: HostNetworkReconciler,
        problems: NodeProblemTracker,
        clock: Clock,
        *,
        on_wireguard_key: Callable[[bytes], None],
        configured_mtu: int = 0,
        has_default_mtu: bool = False,
    ) -> None:
        self._on_wireguard_key = on_wireguard_key
        self._wireguard = WireGuardDevice()
        self._networks = networks
        self._reconciler = reconciler
        self._problems = problems
        self._configured_mtu = configured_mtu
        self._keeps_default_mtu = has_default_mtu and not configured_mtu
        self._prober = PeerReachabilityProber(self._handle_peer_reachability_results, clock)
        self._inputs: InterNodeRoutingInputs | None = None
        self._plan: InterNodeRoutingPlan | None = None
        self._is_direct_working: dict[str, bool] = {}
        self._underlay_mtu = mtu.ETHERNET_MTU
        self._applied_pod_mtu = 0
        impact = "the pods of some nodes cannot be reached"
        reconciler.add_desired_state_provider(
            DesiredNetworkProvider(
                _ROUTES_FAILED,
                impact,
                self._plan_inter_node_routes,
                self._update_peer_probes_pod_mtu_and_wireguard,
            )
        )

    def set_routing_inputs(self, inputs: InterNodeRoutingInputs) -> None:
        """Store the current state of this node and its peers, and request a sync of the routes."""
        for name, peer in self._inputs.peers.items() if self._inputs else ():
            if not peer.is_ready:
                self._prober.reset_unresponsive_peer_timer(name)
        self._inputs = inputs
        self._reconciler.request_sync()

    async def run(self) -> None:
        """Probe the reachability of the other nodes until cancelled."""
        await self._prober.run()

    def pod_mtu(self, observed: ObservedNetwork) -> int:
        """Return the pod MTU. It leaves room for tunnel headers even while routes are direct.

        A node of an older release keeps CNI's default, which is 0 here, until it first needs less.
        """
        if self._keeps_default_mtu:
            return 0
        if not self._configured_mtu and not self._tunnel_mode and BRIDGE in observed.links:
            return self._clamp_to_ipv6_minimum_mtu(observed.links[BRIDGE].mtu)
        return self._clamp_to_ipv6_minimum_mtu(self._configured_mtu or self._tunnel_mtu(observed))

    @property
    def _tunnel_mode(self) -> TunnelMode | None:
        return None if self._inputs is None else self._inputs.mode

    @property
    def _local_tunnel_endpoint_ip(self) -> str:
        """The node's IP in the cluster's primary family, which all nodes are likely to have."""
        addresses = self._inputs.addresses if self._inputs else ("",)
        return first_of_family(addresses, self._networks.families[0]) or addresses[0]

    def _tunnel_mtu(self, observed: ObservedNetwork) -> int:
        address = self._local_tunnel_endpoint_ip
        self._underlay_mtu = mtu.find_underlay_mtu(address, observed) or self._underlay_mtu
        derived = self._underlay_mtu - mtu.tunnel_overhead_bytes(
            self._tunnel_mode or "auto", address
        )
        return self._clamp_to_ipv6_minimum_mtu(min(derived, self._configured_mtu or derived))

    def _clamp_to_ipv6_minimum_mtu(self, size: int) -> int:
        """Raise an MTU to the IPv6 minimum if the cluster uses IPv6; the kernel then fragments."""
        return max(size, mtu.IPV6_MTU_MIN) if IPV6 in self._networks.families else size

    def _plan_inter_node_routes(self, observed: ObservedNetwork) -> DesiredNetwork | None:
        inputs = self._inputs
        if inputs is None or inputs.mode is None or not inputs.pod_cidrs:
            return None
        local = LocalNodeRoutingConfig(
            self._local_tunnel_endpoint_ip,
            inputs.pod_cidrs,
            self._networks.pod_cidrs,
            inputs.mode,
            self._tunnel_mtu(observed),
            inputs.is_translated,
        )
        self._plan = plan_routes_to_peers(
            local, list(inputs.peers.values()), self._is_direct_working, observed
        )
        has_tunnel = bool(self._plan.network.links)
        if self._keeps_default_mtu and (has_tunnel or self._underlay_mtu < mtu.ETHERNET_MTU):
            _log.warning("pods get a smaller MTU, to fit their paths", mtu=local.tunnel_mtu)
            self._keeps_default_mtu = False
        return self._plan.network

    async def _update_peer_probes_pod_mtu_and_wireguard(self, observed: ObservedNetwork) -> None:
        """After routes are synced, update the nodes to probe, the pod MTU and the WireGuard peers.

        Raises `Unavailable`.
        """
        if (plan := self._plan) is None:
            return
        self._prober.set_targets(plan.probe_targets)
        errors = {f"node {name}": error for name, error in plan.errors.items()}
        self._problems.report_or_clear_problem_with_details(_NO_PATH, errors)
        await self._update_pod_interface_mtu(observed)
        if not any(link.name == WIREGUARD_LINK for link in plan.network.links):
            return
        if WIREGUARD_LINK not in observed.links:
            raise Unavailable("orchestrator.pod_tunnel needs the kernel module wireguard")
        try:
            await asyncio.to_thread(self._wireguard.sync, plan.wireguard_peers)
        except OSError as error:
            raise Unavailable(f"cannot configure WireGuard: {system_reason(error)}") from error
        finally:
            self._on_wireguard_key(self._wireguard.public_key)

    async def _update_pod_interface_mtu(self, observed: ObservedNetwork) -> None:
        if not (size := self.pod_mtu(observed)):
            return
        ports = [
            link.name
            for link in observed.links.values()
            if link.master == BRIDGE and (link.mtu != size or self._applied_pod_mtu != size)
        ]
        self._applied_pod_mtu = size
        if ports:
            await asyncio.to_thread(mtu.set_pod_interface_mtu, ports, size)

    def _handle_peer_reachability_results(self) -> None:
        is_direct_working = self._prober.direct_reachability_by_peer()
        if is_direct_working != self._is_direct_working:
            for name, is_working in is_direct_working.items():
                if is_working != self._is_direct_working.get(name, True):
                    path = "a direct route" if is_working else "the tunnel"
                    _log.info(f"probes have chosen {path} to the pods of a node", node=name)
            self._is_direct_working = is_direct_working
            self._reconciler.request_sync()
        peers = self._inputs.peers if self._inputs else {}
        silent = {
            f"node {name}": "it is Ready, but does not respond to probes"
            for name in self._prober.unresponsive_peers()
            if name in peers and peers[name].is_ready
        }
        remedy = f"allow UDP port {tunnel_port(self._tunnel_mode or 'auto')} between the nodes"
        self._problems.report_or_clear_problem_with_details(_UNREACHABLE, silent, remedy)
