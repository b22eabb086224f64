"""The preflight checks that send real traffic: to a pod, a Service, DNS and the API server."""

from __future__ import annotations

import socket
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.agent.connectivity.probes import (
    ConnectivityResult,
    probe_existing_pod_network,
    run_connectivity_probe,
)
from decube.agent.connectivity.temporary_pod_network import (
    check_nftables_support,
    probe_temporary_pod_network,
)
from decube.agent.dns.listeners import bind_socket
from decube.agent.network.cni_choice import read_cni_choice
from decube.agent.network.firewall.controller import (
    find_chains_blocking_pods,
    format_firewall_fix_hint,
    read_host_firewall_state,
)
from decube.agent.network.firewall.traffic import AllowedPodTraffic, DefaultDropChain
from decube.agent.node_services.standby import API_PORT, DNS_PORT
from decube.cri.simulated.network import CniNetwork
from decube.kit.errors import Unavailable, system_reason
from decube.kit.net.addresses import Address
from decube.kit.net.local_addresses import route_source

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Sequence

    from decube.agent.network.cni_config import CniPaths
    from decube.model.cluster_networks import ClusterNetworks

_CONDITIONS_HINT: Final = "kubectl describe node shows what a running agent reports"
_HOOKS: Final = {
    "pod to pod": ("forward",),
    "pod to Service": ("forward",),
    "pod to DNS": ("input", "output"),
    "pod to API": ("input", "output"),
}
"""The netfilter hooks that the packets of each check pass."""


async def run_connectivity_checks(
    cni: CniPaths,
    plugin_directories: Sequence[str],
    networks: ClusterNetworks,
    *,
    opens_firewall: bool,
) -> AsyncIterator[tuple[str, ConnectivityResult, str]]:
    """Yield the name, result and remedy of each connectivity check.

    A running node is checked in place. A host that has not joined, or that uses a third-party CNI
    plugin, is checked in a temporary network namespace.
    """
    remedy = "install nft 1.0.2 or later, and the nftables modules of the running kernel"
    yield "nftables rules", await run_connectivity_probe(check_nftables_support()), remedy
    is_node = route_source(networks.dns_address) == networks.dns_address
    is_live = is_node and read_cni_choice(cni) == "decube"
    try:
        if is_live:
            results = await probe_existing_pod_network(
                CniNetwork(cni.config_directory, plugin_directories), networks
            )
        else:
            results = await probe_temporary_pod_network(
                plugin_directories, networks, opens_firewall=opens_firewall
            )
    except Unavailable as error:
        remedy = _CONDITIONS_HINT if is_live else "the kernel needs bridge, veth and br_netfilter"
        yield "pod network", ConnectivityResult(is_working=False, detail=error.message), remedy
        return
    ports = {
        "pod to DNS": (networks.dns_address, DNS_PORT, (socket.SOCK_DGRAM, socket.SOCK_STREAM)),
        "pod to API": (networks.api_address, API_PORT, (socket.SOCK_STREAM,)),
    }
    closed: list[DefaultDropChain] = []
    if not all(result.is_working for result in results):
        with suppress(Unavailable):
            chains = await find_chains_blocking_pods(
                await read_host_firewall_state(), AllowedPodTraffic(networks.pod_cidrs)
            )
            # The trial network has opened what an agent would.
            closed = [c for c in chains if is_live or not (opens_firewall and c.is_managed)]
    for (name, hooks), result in zip(_HOOKS.items(), results, strict=True):
        remedy = format_firewall_fix_hint(chain for chain in closed if chain.hook in hooks)
        remedy = remedy or f"let the firewall accept the packets of decube0 in the hook {hooks[0]}"
        if is_live:
            yield name, result, f"start the agent if it is stopped; {remedy}; {_CONDITIONS_HINT}"
        elif not is_node and name in ports and (reason := _port_bind_error_message(*ports[name])):
            port_remedy = "let the program with this port listen only on its own addresses"
            yield name, ConnectivityResult(is_working=False, detail=reason), port_remedy
        else:
            yield name, result._replace(detail=f"in a trial network: {result.detail}"), remedy


def _port_bind_error_message(
    address: str, port: int, socket_types: Sequence[socket.SocketKind]
) -> str:
    """Return the error that binding an address would cause, or "" if it is free."""
    try:
        for socket_type in socket_types:
            bind_socket(socket_type, address, port).close()
    except OSError as error:
        return f"cannot listen at {Address(address, port)}: {system_reason(error)}"
    return ""
