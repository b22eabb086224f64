"""Finds the networks of a host that overlap the cluster's pod or Service CIDRs.

A server uses them to choose the CIDRs of a new cluster. An agent reports overlaps as Node
conditions.
"""

from __future__ import annotations

from ipaddress import ip_network
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.agent.network.desired import BRIDGE_ROUTE_PROTOCOL, PEER_ROUTE_PROTOCOL
from decube.agent.network.rtnetlink import read_host_network
from decube.agent.node_addresses import OWN_INTERFACE_PREFIX
from decube.agent.node_state.problems import NETWORK_DEGRADED, NETWORK_UNAVAILABLE, NodeProblemType

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from decube.agent.network.desired import ObservedNetwork
    from decube.agent.node_state.problems import NodeProblemTracker
    from decube.model.cluster_networks import ClusterNetworks

_PREFIX_LENGTH_MIN: Final = 8
"""Shorter prefixes are default routes, or the parts into which a VPN splits one."""
_NETWORKS_OVERLAP: Final = NodeProblemType(NETWORK_DEGRADED, "NetworksOverlap")
_POD_CIDR_OVERLAPS: Final = NodeProblemType(NETWORK_UNAVAILABLE, "PodCIDROverlaps")


class HostSubnet(NamedTuple):
    """A subnet in which the host has an address (`is_attached`), or to which it has a route."""

    cidr: str
    link: str
    is_attached: bool = True

    def __str__(self) -> str:
        return f"{self.cidr} on {self.link}"


def read_host_subnets() -> list[HostSubnet]:
    """Return the host's attached and routed subnets, or none if netlink is forbidden. Blocks."""
    try:
        return list_host_subnets(read_host_network())
    except OSError:
        return []


def list_host_subnets(observed: ObservedNetwork) -> list[HostSubnet]:
    """Return the subnets of the host's addresses and routes, except those that the agent added."""
    found = [
        HostSubnet(str(ip_network(address.cidr, strict=False)), address.link)
        for address in observed.addresses
        if _is_host_subnet(address.link, address.cidr)
    ]
    attached = {network.cidr for network in found}
    found += [
        HostSubnet(route.destination, route.link, is_attached=False)
        for route in observed.routes
        if _is_host_subnet(route.link, route.destination)
        and route.protocol not in (PEER_ROUTE_PROTOCOL, BRIDGE_ROUTE_PROTOCOL)
        and route.destination not in attached
    ]
    return list(dict.fromkeys(found))


def find_cidr_overlaps(
    networks: ClusterNetworks, local_networks: Iterable[HostSubnet]
) -> dict[HostSubnet, str]:
    """Map each host network that overlaps a pod or Service CIDR to a description of that CIDR.

    A route that covers a whole cluster network, such as a cloud's to 10.0.0.0/8, does not count:
    it says nothing about the addresses in use.
    """
    return {
        local: overlap
        for local in local_networks
        if (overlap := networks.find_overlap(local.cidr))
        and (local.is_attached or not _is_supernet_of_cluster_cidr(local.cidr, networks))
    }


class NetworkOverlapDetector:
    """Sets a Node condition while a network of the host overlaps a pod or Service CIDR."""

    def __init__(self, networks: ClusterNetworks, problems: NodeProblemTracker) -> None:
        self._networks = networks
        self._problems = problems

    def report_overlaps(
        self, observed: ObservedNetwork, pod_cidrs: Sequence[str], node_addresses: Sequence[str]
    ) -> None:
        """Report on the Node which of the host's subnets overlap a pod or Service CIDR."""
        overlaps = find_cidr_overlaps(self._networks, list_host_subnets(observed))
        if not self._problems.owns_network:
            # The devices and routes of another CNI plugin look like networks of the machine.
            overlaps = {
                local: overlap
                for local, overlap in overlaps.items()
                if any(_cidr_contains(local.cidr, address) for address in node_addresses)
            }
        self._problems.report_or_clear_problem_with_details(
            _NETWORKS_OVERLAP,
            {str(local): f"it overlaps {overlap}" for local, overlap in overlaps.items()},
            "pods cannot reach the machines there: renumber it, or create the cluster with another "
            "orchestrator.pod_network or orchestrator.service_network",
        )
        self._problems.report_or_clear_problem_with_details(
            _POD_CIDR_OVERLAPS,
            {
                str(local): f"it is in this node's podCIDR {', '.join(pod_cidrs)}"
                for local in overlaps
                if local.is_attached and any(_cidr_contains(cidr, local.cidr) for cidr in pod_cidrs)
            },
            "a pod would get the address of a machine",
        )


def _is_host_subnet(link: str, cidr: str) -> bool:
    """Return whether a subnet belongs to the host's own network, not to an agent's interface.

    Loopback, IPv6 link-local and catch-all CIDRs do not count.
    """
    return (
        link not in ("", "lo")
        and not link.startswith(OWN_INTERFACE_PREFIX)
        and not cidr.startswith("fe80:")
        and int(cidr.partition("/")[2]) >= _PREFIX_LENGTH_MIN
    )


def _is_supernet_of_cluster_cidr(cidr: str, networks: ClusterNetworks) -> bool:
    own_cidrs = (*networks.pod_cidrs, *networks.service_cidrs)
    return any(cidr != own and _cidr_contains(cidr, own) for own in own_cidrs)


def _cidr_contains(cidr: str, other: str) -> bool:
    outer, inner = ip_network(cidr), ip_network(other)
    return outer.overlaps(inner) and outer.prefixlen <= inner.prefixlen
