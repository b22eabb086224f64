"""Connects this node's pods to other nodes, with routes, tunnels and host firewall rules."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING

from decube.agent.network.cni_config import CniPaths, is_configured_without_mtu
from decube.agent.network.firewall.controller import FirewallController, remove_firewall_rules
from decube.agent.network.firewall.traffic import AllowedPodTraffic
from decube.agent.network.paths.controller import InterNodeRouteController, InterNodeRoutingInputs
from decube.agent.network.paths.membership import PeerNodeTracker
from decube.agent.network.paths.plan import tunnel_port
from decube.agent.node_state.problems import NETWORK_DEGRADED, NodeProblemType
from decube.kit.errors import Unavailable
from decube.kit.tasks import wait_for_any

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping

    from decube.agent.network.paths.peers import PeerNode
    from decube.agent.network.pod_cidrs import PodCidrTracker
    from decube.agent.network.reconciler import HostNetworkReconciler
    from decube.agent.node_addresses import NodeAddressTracker
    from decube.agent.node_state.problems import NodeProblemTracker
    from decube.agent.options import AgentOptions
    from decube.client.kubernetes.client import KubernetesClient
    from decube.kit.clock import Clock
    from decube.model.cluster_networks import ClusterNetworks


class RouteAndFirewallManager:
    """Keeps inter-node routes and the host firewall in sync with this node and its peers."""

    def __init__(  # noqa: PLR0913 - its dependencies
        self,
        api: KubernetesClient,
        options: AgentOptions,
        networks: ClusterNetworks,
        problems: NodeProblemTracker,
        clock: Clock,
        *,
        reconciler: HostNetworkReconciler,
        addresses: NodeAddressTracker,
        pod_cidrs: PodCidrTracker,
    ) -> None:
        self._addresses = addresses
        self._pod_cidrs = pod_cidrs
        self._networks = networks
        self._opens_firewall = options.opens_firewall
        self._peers_changed = asyncio.Event()
        self._membership = PeerNodeTracker(
            api, options.name, self._update_routes_and_firewall, problems, clock
        )
        self._firewall = FirewallController(AllowedPodTraffic(networks.pod_cidrs), problems, clock)
        self.paths = InterNodeRouteController(
            networks,
            reconciler,
            problems,
            clock,
            on_wireguard_key=self._membership.publish_own_wireguard_key,
            configured_mtu=options.pod_mtu,
            has_default_mtu=is_configured_without_mtu(CniPaths(options.cni, options.data)),
        )
        self._update_routes_and_firewall()

    @property
    def peers(self) -> Mapping[str, PeerNode]:
        """The other nodes, by name. A change replaces the mapping."""
        return self._membership.peers

    async def wait_for_peers_change(self, previous: Mapping[str, PeerNode]) -> None:
        """Wait until the other nodes differ from `previous`."""
        while self.peers == previous:
            await self._peers_changed.wait()

    def has_ready_peers(self) -> bool:
        """Return whether another node is known to be ready."""
        return any(peer.is_ready for peer in self._membership.peers.values())

    def background_tasks(self) -> dict[NodeProblemType, Callable[[], Awaitable[None]]]:
        """Return the background tasks, each keyed by the Node condition that reports its crash."""
        return {
            NodeProblemType(NETWORK_DEGRADED, "RoutesCrashed"): self._membership.run,
            NodeProblemType(
                NETWORK_DEGRADED, "AddressesCrashed"
            ): self._watch_node_ips_and_pod_cidrs,
            NodeProblemType(NETWORK_DEGRADED, "ProbesCrashed"): self.paths.run,
            NodeProblemType(NETWORK_DEGRADED, "FirewallCrashed"): self._run_firewall_controller,
        }

    async def _watch_node_ips_and_pod_cidrs(self) -> None:
        while True:
            addresses, pod_cidrs = self._addresses.all_addresses, self._pod_cidrs.cidrs
            self._update_routes_and_firewall()
            await wait_for_any(
                self._addresses.wait_for_any_change(addresses),
                self._pod_cidrs.wait_for_change(pod_cidrs),
            )

    async def _run_firewall_controller(self) -> None:
        if self._opens_firewall:
            await self._firewall.run()
        with suppress(Unavailable):  # The administrator has taken the firewall over.
            await remove_firewall_rules()
        await asyncio.Event().wait()

    def _update_routes_and_firewall(self) -> None:
        self._peers_changed.set()
        self._peers_changed.clear()
        mode, peers = self._membership.mode, self._membership.peers
        own = self._addresses.own_addresses
        is_translated = own != self._addresses.addresses
        self.paths.set_routing_inputs(
            InterNodeRoutingInputs(own, self._pod_cidrs.cidrs, mode, peers, is_translated)
        )
        if mode is not None:
            ips = tuple(sorted({ip for peer in peers.values() for ip in peer.addresses}))
            self._firewall.set_allowed_traffic(
                AllowedPodTraffic(self._networks.pod_cidrs, ips, tunnel_port(mode))
            )
