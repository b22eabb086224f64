"""Tests, before an upgrade, the UDP port that the nodes of one subnet did not need in a9347073.

Old agents respond to no probe. But a kernel responds with "port unreachable" where nothing listens,
while a security group drops the datagram. So the test must run on a node, and tells nothing in a
cluster whose VXLAN devices already have the port.
"""

from __future__ import annotations

import asyncio
import errno
import socket
from contextlib import suppress
from ipaddress import IPv4Address
from typing import TYPE_CHECKING, Final

from decube.kit.net.local_addresses import own_addresses
from decube.kube.metadata import name_of
from decube.kube.nodes import is_simulated, ready_condition_status
from decube.kube.pod_tunnel import VXLAN_PORT
from decube.kube.version import parse_decube_agent_version

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.kube.api import Node

PORT_REMEDY: Final = (
    f"direct routes stay, but nodes report NetworkDegraded until you allow UDP port {VXLAN_PORT} "
    "between them; agents open the machines' own firewalls, not a cloud's"
)
_ATTEMPTS: Final = 3
_RESPONSE_WAIT_S: Final = 0.7
"""All attempts together outlast the second for which Linux limits its ICMP errors."""
_SOCKETS_MAX: Final = 256


async def find_closed_tunnel_ports(nodes: Sequence[Node]) -> dict[str, str]:
    """Return a message, by name, for each node with an old agent whose port is not seen open."""
    ips = {name_of(node): ip for node in nodes if (ip := _ip_of_ready_agent(node))}
    old = {name_of(node) for node in nodes if name_of(node) in ips and _has_old_agent(node)}
    own = set(own_addresses())
    source = next((ip for ip in ips.values() if ip in own), "")
    targets = {name: ips[name] for name in sorted(old) if ips[name] != source}
    if len(ips) < 2 or not targets:  # noqa: PLR2004 - a path needs two nodes
        return {}
    if not source or _is_port_in_use(source):
        reason = "the tunnel has it already" if source else "this machine is not a node"
        return dict.fromkeys(targets, f"needs UDP port {VXLAN_PORT}, untested because {reason}")
    sockets = asyncio.Semaphore(_SOCKETS_MAX)

    async def is_reachable(ip: str) -> bool:
        async with sockets:
            return await _is_port_reachable(source, ip)

    results = await asyncio.gather(*map(is_reachable, targets.values()))
    return {
        name: f"does not respond on UDP port {VXLAN_PORT} of {ip}, which agents now need"
        for (name, ip), is_open in zip(targets.items(), results, strict=True)
        if not is_open
    }


def _agent_version(node: Node) -> str | None:
    info = node.get("status", {}).get("nodeInfo", {})
    return parse_decube_agent_version(info.get("kubeletVersion", ""))


def _has_old_agent(node: Node) -> bool:
    return _agent_version(node) == ""


def _ip_of_ready_agent(node: Node) -> str:
    """Return the IPv4 address of a real node that is Ready, or "". Old agents have no IPv6."""
    if _agent_version(node) is None or is_simulated(node) or ready_condition_status(node) != "True":
        return ""
    for entry in node["status"].get("addresses") or ():
        with suppress(ValueError):
            if entry["type"] == "InternalIP":
                return str(IPv4Address(entry["address"]))
    return ""


def _is_port_in_use(ip: str) -> bool:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as listener:
        try:
            listener.bind((ip, VXLAN_PORT))
        except OSError as error:
            return error.errno == errno.EADDRINUSE
    return False


async def _is_port_reachable(source: str, target: str) -> bool:
    """Return whether a datagram gets to a machine, which then denies it."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as sender:
        try:
            sender.bind((source, 0))
            sender.connect((target, VXLAN_PORT))
            for _ in range(_ATTEMPTS):
                sender.send(b"")
                with suppress(TimeoutError):
                    async with asyncio.timeout(_RESPONSE_WAIT_S):
                        await asyncio.get_running_loop().sock_recv(sender, 1)
        except OSError as error:
            return error.errno == errno.ECONNREFUSED
    return False
