"""Builds a node's pod network in a temporary network namespace, to check a host before it joins.

It uses the agent's code, the host's kernel, `nft` and CNI plugins, and a copy of the host's
firewall rules. The host's own network is never changed.
"""

from __future__ import annotations

import asyncio
import socket
import tempfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from decube.agent.connectivity import probes
from decube.agent.connectivity.probes import probe_service_cluster_ip
from decube.agent.dns.forwarder import Forwarder
from decube.agent.dns.listeners import UdpListener, bind_udp_and_tcp_sockets
from decube.agent.dns.resolver import Resolver
from decube.agent.dns.zone import ClusterDnsZone, service_dns_records_by_name
from decube.agent.network import pod_network
from decube.agent.network.cni_config import CniPaths
from decube.agent.network.firewall.controller import (
    read_host_firewall_state,
    sync_pod_traffic_firewall_rules,
)
from decube.agent.network.firewall.firewalld import FIREWALLD_TABLE
from decube.agent.network.firewall.iptables import find_iptables_programs
from decube.agent.network.firewall.traffic import AllowedPodTraffic
from decube.agent.network.masquerade import load_masquerade_rules
from decube.agent.network.policy_chains import (
    PodLabelsAndIps,
    parse_network_policy,
    plan_chains_for_isolated_pods,
)
from decube.agent.network.policy_table import BlockPodIpv6NftablesTable, NetworkPolicyNftablesTable
from decube.agent.network.reconciler import reconcile_host_network_once
from decube.agent.node_services.standby import API_PORT, DNS_PORT
from decube.agent.service_proxy.desired_state import DesiredProxyState
from decube.agent.service_proxy.nft import find_unsupported_nftables_features
from decube.agent.service_proxy.nftables import NftablesProxier
from decube.cri.simulated import namespaces
from decube.cri.simulated.network import CniNetwork
from decube.kit.clock import SystemClock
from decube.kit.errors import Unavailable, system_reason
from decube.kit.net.addresses import Address
from decube.kit.net.ip_families import ip_family_of, socket_family_of
from decube.kit.process.libc import LIBC, check_libc_result
from decube.kit.process.subprocesses import run_program
from decube.model.cluster_networks import DEFAULT_NETWORKS, ClusterNetworks, node_prefix_length

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine, Sequence

    from decube.agent.connectivity.probes import ConnectivityResult, ConnectivityTestPod
    from decube.kube.api import NetworkPolicy, NetworkPolicyIngressRule, Service

_SAMPLE_CIDR: Final = "10.240.0.0/24"
_SAMPLE_ADDRESS: Final = "10.240.0.2"
_RULE: Final[NetworkPolicyIngressRule] = {
    "from": [{"podSelector": {}}, {"ipBlock": {"cidr": "10.0.0.0/8", "except": [_SAMPLE_CIDR]}}],
    "ports": [{"port": 80}, {"port": "http"}, {"port": 1, "endPort": 9, "protocol": "SCTP"}],
}
_POLICY: Final[NetworkPolicy] = {"metadata": {"namespace": "default"}, "spec": {"ingress": [_RULE]}}
"""A policy that needs every kind of nftables expression."""


async def check_nftables_support() -> str:
    """Check that the kernel accepts each kind of nftables rule needed. Raises `Unavailable`."""

    async def load_sample_rules() -> None:
        await load_masquerade_rules([_SAMPLE_CIDR], DEFAULT_NETWORKS)
        if missing := await find_unsupported_nftables_features():
            raise Unavailable("; ".join(f"{name}: {reason}" for name, reason in missing.items()))
        rules, ipv6_block = NetworkPolicyNftablesTable(), BlockPodIpv6NftablesTable()
        pod = PodLabelsAndIps("default", {}, (_SAMPLE_ADDRESS,))
        await rules.sync(
            plan_chains_for_isolated_pods([pod], [*filter(None, [parse_network_policy(_POLICY)])])
        )
        await ipv6_block.sync()
        if reason := next(iter(rules.rejected.values()), ipv6_block.error):
            raise Unavailable(f"network policies: {reason}")

    await _run_in_new_network_namespace(load_sample_rules)
    return "the rules of Services and network policies load"


async def probe_temporary_pod_network(
    plugin_directories: Sequence[str], networks: ClusterNetworks, *, opens_firewall: bool
) -> list[ConnectivityResult]:
    """Run all connectivity probes in a temporary pod network. Raises `Unavailable`."""
    # The agent would have firewalld trust the bridge. A copy of its table cannot be told to.
    firewall = await _dump_host_firewall_rules(has_firewalld=not opens_firewall)

    async def set_up_network_and_probe() -> list[ConnectivityResult]:
        for command, rules in firewall:
            with suppress(Unavailable):  # Rules can name devices that only the host has.
                await run_program(*command.split(), text=rules)
        if opens_firewall:
            await sync_pod_traffic_firewall_rules(
                await read_host_firewall_state(), AllowedPodTraffic(networks.pod_cidrs)
            )
        with tempfile.TemporaryDirectory(prefix="decube-check-") as name:
            await _set_up_pod_network(networks, Path(name))
            async with probes.temporary_client_and_server_pods(
                CniNetwork(Path(name), plugin_directories)
            ) as (
                client,
                server,
            ):
                attempts = (
                    probes.probe_pod_to_pod_connection(client, server),
                    _set_up_and_probe_service_proxy(client, server, networks),
                    _check_dns_from_test_pod(client, networks),
                    _probe_kubernetes_service_ip(client, networks),
                )
                return await asyncio.gather(*map(probes.run_connectivity_probe, attempts))

    return await _run_in_new_network_namespace(set_up_network_and_probe)


async def _set_up_pod_network(networks: ClusterNetworks, directory: Path) -> None:
    cni = CniPaths(directory, directory)
    config = pod_network.PodNetworkConfig(_pod_cidrs_for_test_node(networks), networks, cni)
    await pod_network.load_bridge_netfilter()
    await reconcile_host_network_once(
        lambda _: pod_network.plan_api_and_dns_ips_on_loopback(networks),
        lambda _: pod_network.plan_br_netfilter_sysctls(),
        partial(pod_network.plan_pod_bridge, config),
    )


def _pod_cidrs_for_test_node(networks: ClusterNetworks) -> tuple[str, ...]:
    return tuple(
        f"{cidr.partition('/')[0]}/{node_prefix_length(cidr)}" for cidr in networks.pod_cidrs
    )


async def _run_in_new_network_namespace[T](function: Callable[[], Coroutine[Any, Any, T]]) -> T:
    """Run a coroutine in a new network namespace. Raises `Unavailable`.

    Uses a new thread and event loop, so that subprocesses and worker threads inherit the namespace.
    """

    async def run_with_loopback_up() -> T:
        await run_program("ip", "link", "set", "lo", "up")
        return await function()

    def unshare_network_and_run() -> T:
        try:
            check_libc_result(LIBC.unshare(namespaces.CLONE_FLAGS["net"]))
        except OSError as error:
            text = f"cannot create a network namespace: {system_reason(error)}"
            raise Unavailable(text) from error
        return asyncio.run(run_with_loopback_up())

    with ThreadPoolExecutor(1, "decube-check") as thread:
        return await asyncio.get_running_loop().run_in_executor(thread, unshare_network_and_run)


async def _dump_host_firewall_rules(*, has_firewalld: bool) -> list[tuple[str, str]]:
    """Return (restore command, its stdin) pairs that reproduce the host's firewall rules."""
    rulesets: list[tuple[str, str]] = []
    with suppress(Unavailable):
        for line in (await run_program("nft", "list", "tables")).splitlines():
            _, family, name = line.split(maxsplit=2)
            if not name.startswith("decube_") and (has_firewalld or name != FIREWALLD_TABLE):
                rulesets.append(
                    ("nft -f -", await run_program("nft", "list", "table", family, name))
                )
    with suppress(Unavailable):
        for program, _ in find_iptables_programs(await read_host_firewall_state()):
            rulesets.append((f"{program}-restore", await run_program(f"{program}-save")))
    return rulesets


async def _set_up_and_probe_service_proxy(
    client: ConnectivityTestPod, server: ConnectivityTestPod, networks: ClusterNetworks
) -> str:
    for pod_cidr in _pod_cidrs_for_test_node(networks):
        desired = DesiredProxyState("trial", ip_family_of(pod_cidr))
        desired.node = desired.node._replace(pod_cidrs=(pod_cidr,))
        await NftablesProxier().sync(desired)
    return await probe_service_cluster_ip(client, server, networks)


async def _check_dns_from_test_pod(client: ConnectivityTestPod, networks: ClusterNetworks) -> str:
    api_service: Service = {
        "metadata": {"namespace": "default", "name": "kubernetes"},
        "spec": {"clusterIP": networks.api_address},
    }
    zone = ClusterDnsZone(networks.cluster_domain, networks.dns_address)
    zone.replace_service_records(
        ("default", "kubernetes"), service_dns_records_by_name(api_service, (), zone.domain)
    )
    udp, tcp = bind_udp_and_tcp_sockets(networks.dns_address, DNS_PORT)
    with udp, tcp:
        server = UdpListener(udp, Resolver(zone, Forwarder(list, SystemClock())))
        serving = asyncio.create_task(server.run(), name="trial-dns")
        try:
            return await probes.probe_dns_lookup(client, networks)
        finally:
            serving.cancel()
            await asyncio.wait([serving])


async def _probe_kubernetes_service_ip(
    client: ConnectivityTestPod, networks: ClusterNetworks
) -> str:
    address = networks.api_address
    with socket.create_server((address, API_PORT), family=socket_family_of(address)):
        await probes.probe_tcp_connection(client, address, API_PORT)
    return f"{Address(address, API_PORT)} is reachable (no server is tried)"
