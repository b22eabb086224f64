"""The requirements of a machine that only real traffic shows."""

from __future__ import annotations

import socket
from typing import TYPE_CHECKING, Final

from decube.containers.simulated.network import CniNetwork
from decube.kit.errors import Unavailable, system_reason
from decube.parts.orchestrator.agent.network.manager import API_PORT, DNS_PORT
from decube.parts.orchestrator.agent.network.setup import is_local_address, owns_cni_config
from decube.parts.orchestrator.agent.traffic.probes import Outcome, outcome_of, probe_live_node
from decube.parts.orchestrator.agent.traffic.trial_node import probe_trial_node, try_rules
from decube.parts.orchestrator.dns.listeners import IP_FREEBIND
from decube.parts.orchestrator.model.networks import API_ADDRESS, DNS_ADDRESS

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Sequence
    from pathlib import Path

_FORWARD: Final = "let the firewall forward the packets of decube0"
_INPUT: Final = "let the firewall accept the packets of decube0"
_CONDITIONS: Final = "kubectl describe node shows what a running agent reports"
_REMEDIES: Final = {
    "pod to pod": _FORWARD,
    "pod to Service": _FORWARD,
    "pod to DNS": _INPUT,
    "pod to API": _INPUT,
}
_PORTS: Final = {
    "pod to DNS": (DNS_ADDRESS, DNS_PORT, (socket.SOCK_DGRAM, socket.SOCK_STREAM)),
    "pod to API": (API_ADDRESS, API_PORT, (socket.SOCK_STREAM,)),
}


async def check_traffic(
    configurations: Path, plugins: Sequence[str]
) -> AsyncIterator[tuple[str, Outcome, str]]:
    """Yield the name, outcome and remedy of each probe. The directories are those of the CNI.

    A node is probed as it is. Other machines, and nodes whose pod network belongs to another
    program, get a trial network.
    """
    remedy = "install nft 1.0.2 or later, and the nftables modules of the running kernel"
    yield "nftables rules", await outcome_of(try_rules()), remedy
    is_node = is_local_address(DNS_ADDRESS)
    is_live = is_node and owns_cni_config(configurations)
    try:
        if is_live:
            outcomes = await probe_live_node(CniNetwork(configurations, plugins))
        else:
            outcomes = await probe_trial_node(plugins)
    except Unavailable as error:
        remedy = _CONDITIONS if is_live else "the kernel needs bridge, veth and br_netfilter"
        yield "pod network", Outcome(is_working=False, found=error.message), remedy
        return
    for (name, remedy), outcome in zip(_REMEDIES.items(), outcomes, strict=True):
        if is_live:
            yield name, outcome, f"start the agent, or {remedy}; {_CONDITIONS}"
        elif not is_node and name in _PORTS and (reason := _port_conflict(*_PORTS[name])):
            remedy_of_port = "let the program with this port listen only on its own addresses"
            yield name, Outcome(is_working=False, found=reason), remedy_of_port
        else:
            yield name, outcome._replace(found=f"in a trial network: {outcome.found}"), remedy


def _port_conflict(address: str, port: int, kinds: Sequence[socket.SocketKind]) -> str:
    """Return why an agent could not listen at an address, "" if it could."""
    for kind in kinds:
        with socket.socket(socket.AF_INET, kind) as probe:
            probe.setsockopt(socket.IPPROTO_IP, IP_FREEBIND, 1)
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, kind == socket.SOCK_STREAM)
            try:
                probe.bind((address, port))
            except OSError as error:
                return f"cannot listen at {address}:{port}: {system_reason(error)}"
    return ""
