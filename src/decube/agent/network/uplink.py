"""Keeps cluster CIDRs from shadowing the node's own IPs or its default gateways.

That would cut the node off, so that it could not even report why.
"""

from __future__ import annotations

from ipaddress import ip_address, ip_network
from typing import TYPE_CHECKING

from decube.agent.network.cni_config import BRIDGE, DEFAULT_ROUTES
from decube.kit.errors import Unavailable

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.agent.network.desired import ObservedNetwork


class HostIpConflictChecker:
    """Checks that a CIDR contains neither an IP of this node nor one of its default gateways."""

    def __init__(self, node_addresses: Iterable[str], observed: ObservedNetwork) -> None:
        self._roles = {
            ip_address(route.gateway): "router"
            for route in observed.routes
            if route.destination in DEFAULT_ROUTES.values()
            and route.gateway
            and route.link != BRIDGE
        } | dict.fromkeys(map(ip_address, node_addresses), "address")

    def cidr_conflict_message(self, cidr: str) -> str:
        """Return an error message if a CIDR contains a node or gateway IP, else ""."""
        network = ip_network(cidr)
        for ip, role in self._roles.items():
            if ip in network:
                return f"{cidr} would hide this machine's {role} {ip}"
        return ""

    def verify_no_cidr_conflict(self, cidrs: Iterable[str]) -> None:
        """Raise `Unavailable` if one of these CIDRs or IPs contains a node or gateway IP."""
        if conflict := next(filter(None, map(self.cidr_conflict_message, cidrs)), ""):
            raise Unavailable(f"{conflict}: renumber the machine's network")
