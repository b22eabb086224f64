"""The agent's bridge, paths and firewall rules in a bare network namespace, without a runtime.

Node N has the pod CIDRs 10.240.N.0/24 and fd00:240:0:N::/64, as far as the cluster has the family.
"""

from __future__ import annotations

import asyncio
import socket
import subprocess
from contextlib import closing, contextmanager, suppress
from ipaddress import ip_network
from threading import Event, Thread
from typing import TYPE_CHECKING, Final

from tests.support.network.loopback_only import LoopbackOnly
from tests.support.network.shell import shell
from tests.support.waiting import wait_until

from decube.agent.network.cni_config import BRIDGE, CniPaths, is_configured_without_mtu
from decube.agent.network.firewall.controller import FirewallController
from decube.agent.network.firewall.traffic import AllowedPodTraffic
from decube.agent.network.paths.controller import InterNodeRouteController, InterNodeRoutingInputs
from decube.agent.network.paths.membership import PeerNodeTracker
from decube.agent.network.paths.peers import PeerNode
from decube.agent.network.paths.plan import tunnel_port
from decube.agent.network.pod_network import PodNetworkConfig, plan_pod_bridge
from decube.agent.network.reconciler import DesiredNetworkProvider, HostNetworkReconciler
from decube.agent.node_state.problems import (
    NETWORK_UNAVAILABLE,
    NodeProblemTracker,
    NodeProblemType,
)
from decube.agent.node_state.watch_stream import WatchStream
from decube.client.kubernetes.client import KubernetesClient
from decube.kit.clock import SystemClock
from decube.kit.net.ip_families import ip_family_of
from decube.kit.tasks import run_all
from decube.model.cluster_networks import ClusterNetworks

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence
    from pathlib import Path

    from tests.support.network.switch import MachineNetwork

    from decube.agent.network.desired import DesiredNetwork, ObservedNetwork
    from decube.client.kubernetes.kubeconfig import ClientConfig
    from decube.kube.pod_tunnel import TunnelMode

DUAL_STACK: Final = ClusterNetworks("10.240.0.0/12,fd00:240::/48", "10.96.0.0/12,fd00:96::/112")
IPV6_ONLY: Final = ClusterNetworks("fd00:240::/48", "fd00:96::/112")
_LARGE_DATAGRAM: Final = bytes(4000)
"""Leaves a pod in fragments that fill its MTU."""


class NetworkNode:
    """A node with one pod, whose network components run in a thread."""

    def __init__(
        self,
        number: int,
        machine: MachineNetwork | LoopbackOnly,
        addresses: Sequence[str],
        networks: ClusterNetworks,
        directory: Path,
    ) -> None:
        cidrs = {"IPv4": f"10.240.{number}.0/24", "IPv6": f"fd00:240:0:{number}::/64"}
        pod_cidrs = tuple(cidrs[family] for family in networks.families)
        self.peer = PeerNode(f"node-{number}", tuple(addresses), pod_cidrs, "auto")
        self.machine = machine
        self.pod = LoopbackOnly()
        with self.pod.entered():
            self._sandbox = subprocess.Popen(["cat"], stdin=subprocess.PIPE)
        self.pod_ips = [str(ip_network(cidr)[2]) for cidr in pod_cidrs]
        self.problems = NodeProblemTracker()
        self._networks = networks
        self.cni = CniPaths(directory / self.peer.name, directory / self.peer.name)

    def close(self) -> None:
        """End the pod."""
        self._sandbox.communicate()
        self.pod.close()

    def run(self, script: str) -> str:
        """Run a script on the machine."""
        with self.machine.entered():
            return shell(script)

    def reasons(self) -> set[str]:
        """Return the reasons of the node's problems."""
        return {problem.reason for problem in self.problems.messages.copy()}

    def add_pod(self) -> None:
        """Connect the pod as CNI does, with the MTU 1500 like the pods of older agents."""
        wait_until(lambda: BRIDGE in self.run("ip -brief link"), "there is a bridge")
        self.run(f"ip link add pod up type veth peer name eth0 netns {self._sandbox.pid}")
        with self.pod.entered():
            script = "ip link set eth0 up\n"
            for ip, network in zip(self.pod_ips, map(ip_network, self.peer.pod_cidrs), strict=True):
                options = "nodad" if ip_family_of(ip) == "IPv6" else ""
                script += f"ip address add {ip}/{network.prefixlen} dev eth0 {options}\n"
                script += f"ip route add default via {network[1]}\n"
            shell(script)
        self.run(f"ip link set pod master {BRIDGE}")

    def links_to(self, other: NetworkNode) -> set[str]:
        """Return the links through which the pod IPs of another node are routed."""
        routes = self.run("".join(f"ip route get {ip} || :\n" for ip in other.pod_ips))
        return {
            line.partition(" dev ")[2].split()[0] for line in routes.splitlines() if " dev " in line
        }

    def reaches(self, other: NetworkNode) -> bool:
        """Return whether large datagrams travel between the pods, in all families."""
        return all(exchange_datagrams(self.pod, other.pod, ip) for ip in other.pod_ips)

    @contextmanager
    def running(
        self, peers: Sequence[PeerNode] | ClientConfig, mode: TunnelMode = "auto"
    ) -> Iterator[None]:
        """Run the components, with fixed peers or with the Nodes and the mode of a server."""
        stop = Event()

        async def run_until_stopped() -> None:
            components = asyncio.create_task(self._run_components(peers, mode))
            await asyncio.to_thread(stop.wait)
            components.cancel()
            with suppress(asyncio.CancelledError):
                await components

        thread = Thread(target=asyncio.run, args=(run_until_stopped(),))
        with self.machine.entered():
            thread.start()
        try:
            yield
        finally:
            stop.set()
            thread.join()

    async def _run_components(
        self, peers: Sequence[PeerNode] | ClientConfig, mode: TunnelMode
    ) -> None:
        problems, clock, own, networks = self.problems, SystemClock(), self.peer, self._networks
        reconciler = HostNetworkReconciler(problems, clock)
        firewall = FirewallController(AllowedPodTraffic(networks.pod_cidrs), problems, clock)
        membership: PeerNodeTracker | None = None

        def update(mode: TunnelMode | None, peers: dict[str, PeerNode]) -> None:
            paths.set_routing_inputs(
                InterNodeRoutingInputs(own.addresses, own.pod_cidrs, mode, peers)
            )
            ips = tuple(ip for peer in peers.values() for ip in peer.addresses)
            firewall.set_allowed_traffic(
                AllowedPodTraffic(networks.pod_cidrs, ips, tunnel_port(mode or "auto"))
            )

        def plan_bridge(observed: ObservedNetwork) -> DesiredNetwork:
            config = PodNetworkConfig(own.pod_cidrs, networks, self.cni, paths.pod_mtu(observed))
            return plan_pod_bridge(config, observed)

        def publish(key: bytes) -> None:
            if membership is not None:
                membership.publish_own_wireguard_key(key)

        paths = InterNodeRouteController(
            networks,
            reconciler,
            problems,
            clock,
            on_wireguard_key=publish,
            has_default_mtu=is_configured_without_mtu(self.cni),
        )
        bridge_failed = NodeProblemType(NETWORK_UNAVAILABLE, "PodNetworkFailed")
        reconciler.add_desired_state_provider(
            DesiredNetworkProvider(bridge_failed, "no bridge", plan_bridge)
        )
        if isinstance(peers, list):
            update(mode, {peer.name: peer for peer in peers if peer.name != own.name})
            await run_all(reconciler.run(), paths.run(), firewall.run())
            return
        with closing(KubernetesClient(peers)) as api:
            membership = PeerNodeTracker(
                api, own.name, lambda: update(membership.mode, membership.peers), problems, clock
            )
            watches = api.multiplexer = WatchStream(api, own.name)
            update(None, {})
            await run_all(
                reconciler.run(), paths.run(), firewall.run(), membership.run(), watches.run()
            )


def exchange_datagrams(
    client: LoopbackOnly | MachineNetwork, server: LoopbackOnly | MachineNetwork, ip: str
) -> bool:
    """Return whether a large datagram gets to an IP of the server, and back."""
    family = socket.AF_INET6 if ip_family_of(ip) == "IPv6" else socket.AF_INET
    with client.entered():
        sender = socket.socket(family, socket.SOCK_DGRAM)
    with server.entered():
        receiver = socket.socket(family, socket.SOCK_DGRAM)
    with sender, receiver:
        sender.settimeout(0.5)
        receiver.settimeout(0.5)
        try:
            receiver.bind((ip, 0))
            sender.sendto(_LARGE_DATAGRAM, receiver.getsockname())
            receiver.sendto(*receiver.recvfrom(len(_LARGE_DATAGRAM)))
            return sender.recv(len(_LARGE_DATAGRAM)) == _LARGE_DATAGRAM
        except OSError:
            return False
