"""Resolves conflicts between Nodes that have overlapping pod CIDRs or the same WireGuard key."""

from __future__ import annotations

from bisect import bisect_left, insort
from functools import lru_cache
from ipaddress import ip_network
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.agent.network.paths.peers import PeerNode

_Bound = tuple[int, int]
"""An IP as its version and its number, so that both families sort in one list."""


class PeerNodeConflictChecker:
    """Resolves conflicts between Nodes: the first to claim a pod CIDR or WireGuard key owns it.

    This node's own pod CIDRs come before all others, because its bridge has their routes.
    """

    def __init__(self, own_pod_cidrs: Iterable[str]) -> None:
        self._ranges = sorted(
            (*_first_and_last_ip_of_cidr(cidr), cidr, "this node") for cidr in own_pod_cidrs
        )
        """The first and last IP, the CIDR and the owner of each range. No two overlap."""
        self._key_owners: dict[bytes, str] = {}

    def claim_pod_cidrs_or_return_error(self, peer: PeerNode) -> str:
        """Reserve all of a peer node's pod CIDRs, or none. Return a conflict message or ""."""
        for cidr in peer.pod_cidrs:
            first, last = _first_and_last_ip_of_cidr(cidr)
            index = bisect_left(self._ranges, first, key=lambda granted: granted[1])
            if index < len(self._ranges) and self._ranges[index][0] <= last:
                _, _, other, owner = self._ranges[index]
                relation = "is also that" if other == cidr else f"overlaps {other}"
                return f"its podCIDR {cidr} {relation} of {owner}"
        for cidr in peer.pod_cidrs:
            insort(self._ranges, (*_first_and_last_ip_of_cidr(cidr), cidr, peer.name))
        return ""

    def claim_wireguard_key_or_return_error(self, peer: PeerNode) -> str:
        """Reserve a WireGuard key for a peer node. Return the conflict message, "" if none."""
        if not peer.public_key:
            remedy = "its conditions say why" if peer.mode else "start or upgrade its agent"
            return f"it has no WireGuard key: {remedy}"
        owner = self._key_owners.setdefault(peer.public_key, peer.name)
        return "" if owner == peer.name else f"its WireGuard key is also that of {owner}"


@lru_cache(4096)
def _first_and_last_ip_of_cidr(cidr: str) -> tuple[_Bound, _Bound]:
    network = ip_network(cidr)
    return (network.version, int(network[0])), (network.version, int(network[-1]))
