"""Plans the routes and tunnels to the pod CIDRs of other nodes, without I/O.

    mode        peer in a subnet of this host               other peers
    auto        direct, unless probes find that blocked     VXLAN
    vxlan       VXLAN                                       VXLAN
    wireguard   WireGuard                                   WireGuard

All addresses of the tunnels derive from the pod CIDRs, as with flannel. In 10.240.1.0/24, `.0` is
the node's tunnel endpoint (VTEP), `.1` its bridge, and `.255` the source of its probes.
"""

from __future__ import annotations

from functools import lru_cache
from ipaddress import IPv6Address, ip_address, ip_interface, ip_network
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.agent.network.desired import (
    PEER_ROUTE_PROTOCOL,
    Address,
    DesiredNetwork,
    FdbEntry,
    Link,
    Neighbour,
    Route,
    VxlanConfig,
)
from decube.agent.network.paths.claims import PeerNodeConflictChecker
from decube.agent.network.uplink import HostIpConflictChecker
from decube.agent.node_addresses import OWN_INTERFACE_PREFIX
from decube.kit.net.ip_families import first_of_family, ip_family_of, is_ipv6
from decube.kube.pod_tunnel import VXLAN_PORT, WIREGUARD_PORT

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from decube.agent.network.desired import ObservedNetwork
    from decube.agent.network.paths.peers import PeerNode
    from decube.kube.pod_tunnel import TunnelMode

VXLAN_LINK: Final = "decube1"
WIREGUARD_LINK: Final = "decube2"
TUNNEL_LINKS: Final = frozenset({VXLAN_LINK, WIREGUARD_LINK})
_VXLAN_ID: Final = 1
_LINK_LOCAL_PREFIX: Final = 0xFE80 << 112


class LocalNodeRoutingConfig(NamedTuple):
    """This node's tunnel source IP, pod CIDRs, tunnel mode and MTU, and the cluster CIDRs."""

    address: str
    """The IP from which tunnel packets are sent."""
    pod_cidrs: tuple[str, ...]
    cluster_cidrs: tuple[str, ...]
    """The pod networks of the cluster."""
    mode: TunnelMode
    tunnel_mtu: int
    is_translated: bool = False
    """Behind NAT, even a peer in the same subnet sends through the tunnel, and expects that."""


class ReachabilityProbeAddresses(NamedTuple):
    """The source, destination and next-hop IPs of a reachability probe to another node.

    `peer_source` is the source IP of the probes that the other node sends.
    """

    source: str
    destination: str
    next_hop: str
    peer_source: str


class PeerNodeProbeTarget(NamedTuple):
    """The reachability probes to send to one peer node."""

    control: ReachabilityProbeAddresses
    """Takes the path of the tunnel. A response shows that the peer's agent runs."""
    direct: tuple[ReachabilityProbeAddresses, ...] = ()
    """Have pod addresses and bypass the tunnel, one for each IP family."""
    other_sources: tuple[str, ...] = ()
    """The control probes of a peer behind NAT have these IPs if they pass no router."""


class WireGuardPeer(NamedTuple):
    """Where a WireGuard peer listens, and the CIDRs for which it may send and receive."""

    ip: str
    port: int
    allowed_cidrs: frozenset[str]


class InterNodeRoutingPlan(NamedTuple):
    """The routes, tunnel devices, WireGuard peers and probe targets for reaching other nodes."""

    network: DesiredNetwork
    probe_targets: dict[str, PeerNodeProbeTarget]
    wireguard_peers: dict[bytes, WireGuardPeer]
    """By public key."""
    errors: dict[str, str]
    """Why there is no path, by the name of the peer."""


def plan_routes_to_peers(
    local: LocalNodeRoutingConfig,
    peers: Sequence[PeerNode],
    is_direct_working: Mapping[str, bool],
    observed: ObservedNetwork,
) -> InterNodeRoutingPlan:
    """Plan a direct or tunnel route to the pod CIDRs of every other node.

    A node whose reachability is not known yet keeps its current route. If two nodes have
    overlapping pod CIDRs or the same WireGuard key, only the older one gets routes.
    """
    errors, claims, reachable = {}, PeerNodeConflictChecker(local.pod_cidrs), []
    uplink = HostIpConflictChecker([local.address], observed)
    for peer in sorted(peers, key=lambda peer: (peer.creation_timestamp, peer.name)):
        if error := _validate_and_reserve_peer_node(local, peer, claims, uplink):
            errors[peer.name] = error
        else:
            reachable.append(peer)
    if local.mode == "wireguard":
        return _plan_wireguard_routes(local, reachable, observed)._replace(errors=errors)
    return _plan_direct_and_vxlan_routes(local, reachable, is_direct_working, observed)._replace(
        errors=errors
    )


def tunnel_port(mode: TunnelMode) -> int:
    """Return the UDP port that must be open between nodes in a tunnel mode."""
    return WIREGUARD_PORT if mode == "wireguard" else VXLAN_PORT


def bridge_address_of(pod_cidr: str) -> str:
    """Return the address that a node has in its pod CIDR."""
    return _reserved_ips_of_pod_cidr(pod_cidr).bridge


def _validate_and_reserve_peer_node(
    local: LocalNodeRoutingConfig,
    peer: PeerNode,
    claims: PeerNodeConflictChecker,
    uplink: HostIpConflictChecker,
) -> str:
    """Validate another node's pod CIDRs and WireGuard key, and reserve them for that node.

    Returns why no route to the node can be set up, or "" on success.
    """
    for cidr in peer.pod_cidrs:
        # A node can register with any podCIDR, such as 0.0.0.0/0.
        if not _is_within_cluster_cidrs(cidr, local.cluster_cidrs):
            return f"its podCIDR {cidr} is outside of orchestrator.pod_network"
    # Before the other checks: a peer without a path still owns its range.
    if conflict := claims.claim_pod_cidrs_or_return_error(peer):
        return conflict
    if not _peer_tunnel_endpoint_ip(peer, local):
        return f"it has no {ip_family_of(local.address)} address"
    for cidr in peer.pod_cidrs:
        if conflict := uplink.cidr_conflict_message(cidr):
            return f"its podCIDR {conflict}"
    return claims.claim_wireguard_key_or_return_error(peer) if local.mode == "wireguard" else ""


@lru_cache(4096)
def _is_within_cluster_cidrs(pod_cidr: str, cluster_cidrs: tuple[str, ...]) -> bool:
    network = ip_network(pod_cidr)
    return any(
        network[0] in cluster and network[-1] in cluster
        for cluster in map(ip_network, cluster_cidrs)
    )


def _plan_direct_and_vxlan_routes(
    local: LocalNodeRoutingConfig,
    peers: Sequence[PeerNode],
    is_direct_working: Mapping[str, bool],
    observed: ObservedNetwork,
) -> InterNodeRoutingPlan:
    subnets = _DirectlyConnectedSubnets(observed)
    in_tunnel = {route.destination for route in observed.routes if route.link == VXLAN_LINK}
    routes = list(_unreachable_routes_for_own_probe_source_ip(local)) if peers else []
    neighbours: list[Neighbour] = []
    fdb_entries: dict[str, FdbEntry] = {}
    targets = {}
    # The Node of a replaced machine can still have an IP that DHCP has given to another.
    live_ips = {
        local.address,
        *(_peer_tunnel_endpoint_ip(peer, local) for peer in peers if peer.is_ready),
    }
    for peer in peers:
        may_be_direct = (local.mode == "auto" or not peer.mode) and not local.is_translated
        gateways = subnets.direct_gateways_for_peer(peer) if may_be_direct else {}
        endpoint, mac = _peer_tunnel_endpoint_ip(peer, local), _vtep_mac(peer.pod_cidrs)
        if peer.mode and (peer.is_ready or endpoint not in live_ips):
            control = ReachabilityProbeAddresses(local.address, endpoint, endpoint, endpoint)
            targets[peer.name] = PeerNodeProbeTarget(
                control,
                tuple(_reachability_probe_ips_per_pod_cidr(local, gateways)),
                peer.addresses_behind_nat,
            )
            if not is_direct_working.get(peer.name, in_tunnel.isdisjoint(gateways)):
                # Reverse path filters would drop the probes that find out when it works again.
                routes += (
                    Route(
                        _single_ip_cidr(_reserved_ips_of_pod_cidr(cidr).probe_source),
                        gateway=gateway,
                    )
                    for cidr, gateway in gateways.items()
                )
                gateways = {}
        for cidr in peer.pod_cidrs:
            if cidr in gateways:
                routes.append(Route(cidr, gateway=gateways[cidr]))
                continue
            vtep = (
                _vtep_link_local_ip(mac) if is_ipv6(cidr) else _reserved_ips_of_pod_cidr(cidr).vtep
            )
            routes.append(Route(cidr, VXLAN_LINK, vtep, is_onlink=not is_ipv6(cidr)))
            neighbours.append(Neighbour(VXLAN_LINK, vtep, mac))
            fdb_entries[mac] = FdbEntry(VXLAN_LINK, mac, endpoint)
    # A hypervisor's NAT spoils a checksum that the guest has left to its virtual network card.
    has_nat = local.is_translated or any(peer.addresses_behind_nat for peer in peers)
    vxlan = VxlanConfig(_VXLAN_ID, VXLAN_PORT, local.address, has_checksums=not has_nat)
    link = Link(VXLAN_LINK, "vxlan", _vtep_mac(local.pod_cidrs), local.tunnel_mtu, vxlan)
    network = DesiredNetwork(
        # The device accepts packets from anybody, so it exists only while it is needed.
        links=(link,) if fdb_entries else (),
        addresses=_vtep_addresses(local, VXLAN_LINK) if fdb_entries else (),
        routes=tuple(routes),
        neighbours=tuple(neighbours),
        fdb_entries=tuple(fdb_entries.values()),
        owned_links=TUNNEL_LINKS,
        route_protocol=PEER_ROUTE_PROTOCOL,
    )
    return InterNodeRoutingPlan(network, targets, {}, {})


def _plan_wireguard_routes(
    local: LocalNodeRoutingConfig, peers: Sequence[PeerNode], observed: ObservedNetwork
) -> InterNodeRoutingPlan:
    # Without a path, pod traffic must not take the default route, where it is not encrypted.
    routes = [Route(cidr, is_unreachable=True) for cidr in local.cluster_cidrs]
    routes += _unreachable_routes_for_own_probe_source_ip(local)
    # Only once the device exists: a route that cannot be set would leave the old one in place.
    has_link = WIREGUARD_LINK in observed.links
    targets, wireguard_peers = {}, {}
    for peer in peers if has_link else ():
        routes += (Route(cidr, WIREGUARD_LINK) for cidr in peer.pod_cidrs)
        wireguard_peers[peer.public_key] = WireGuardPeer(
            _peer_tunnel_endpoint_ip(peer, local), WIREGUARD_PORT, frozenset(peer.pod_cidrs)
        )
        bridges = {cidr: _reserved_ips_of_pod_cidr(cidr).bridge for cidr in peer.pod_cidrs}
        if control := next(_reachability_probe_ips_per_pod_cidr(local, bridges), None):
            targets[peer.name] = PeerNodeProbeTarget(control)
    network = DesiredNetwork(
        links=(Link(WIREGUARD_LINK, "wireguard", mtu=local.tunnel_mtu),),
        addresses=_vtep_addresses(local, WIREGUARD_LINK) if has_link else (),
        routes=tuple(routes),
        owned_links=TUNNEL_LINKS,
        route_protocol=PEER_ROUTE_PROTOCOL,
    )
    return InterNodeRoutingPlan(network, targets, wireguard_peers, {})


class _DirectlyConnectedSubnets:
    """The subnets in which the host reaches other hosts without a router."""

    def __init__(self, observed: ObservedNetwork) -> None:
        self._subnets = {
            ip_interface(address.cidr).network
            for address in observed.addresses
            if address.link != "lo" and not address.link.startswith(OWN_INTERFACE_PREFIX)
        }

    def direct_gateways_for_peer(self, peer: PeerNode) -> dict[str, str]:
        """Map a peer node's pod CIDRs to its node IPs, for the IPs on a subnet of this host."""
        gateways = {}
        for cidr in peer.pod_cidrs:
            if ip := first_of_family(peer.addresses, ip_family_of(cidr)):
                parsed = ip_address(ip)
                if any(parsed in subnet for subnet in self._subnets):
                    gateways[cidr] = ip
        return gateways


class _ReservedPodCidrIps(NamedTuple):
    """The IPs of a pod CIDR reserved for the tunnel device, the bridge and node-to-node probes."""

    vtep: str
    bridge: str
    probe_source: str


@lru_cache(4096)
def _reserved_ips_of_pod_cidr(pod_cidr: str) -> _ReservedPodCidrIps:
    network = ip_network(pod_cidr)
    first, last = network.network_address, network.broadcast_address
    return _ReservedPodCidrIps(str(first), str(first + (first != last)), str(last))


def _reachability_probe_ips_per_pod_cidr(
    local: LocalNodeRoutingConfig, next_hops: Mapping[str, str]
) -> Iterator[ReachabilityProbeAddresses]:
    """Yield the IPs with which to probe the direct route to each pod CIDR of a peer node."""
    for cidr, next_hop in next_hops.items():
        if own_cidr := first_of_family(local.pod_cidrs, ip_family_of(cidr)):
            own, other = _reserved_ips_of_pod_cidr(own_cidr), _reserved_ips_of_pod_cidr(cidr)
            yield ReachabilityProbeAddresses(
                own.probe_source, other.bridge, next_hop, other.probe_source
            )


def _unreachable_routes_for_own_probe_source_ip(local: LocalNodeRoutingConfig) -> Iterator[Route]:
    """Yield an `unreachable` route for the IPv6 address from which this node probes other nodes.

    That address is in the pod CIDR, so ICMPv6 replies would otherwise go to the pod bridge.
    """
    for cidr in filter(is_ipv6, local.pod_cidrs):
        yield Route(
            _single_ip_cidr(_reserved_ips_of_pod_cidr(cidr).probe_source), is_unreachable=True
        )


def _peer_tunnel_endpoint_ip(peer: PeerNode, local: LocalNodeRoutingConfig) -> str:
    return first_of_family(peer.addresses, ip_family_of(local.address))


def _vtep_addresses(local: LocalNodeRoutingConfig, link: str) -> tuple[Address, ...]:
    """Return the IPv4 addresses of this node's tunnel device. IPv6 uses the bridge's address."""
    cidrs = (cidr for cidr in local.pod_cidrs if not is_ipv6(cidr))
    return tuple(
        Address(link, _single_ip_cidr(_reserved_ips_of_pod_cidr(cidr).vtep)) for cidr in cidrs
    )


@lru_cache(4096)
def _vtep_mac(pod_cidrs: tuple[str, ...]) -> str:
    """Return the MAC address of a node's VXLAN device, from its IPv4 pod CIDR if it has one."""
    cidr = min(pod_cidrs, key=is_ipv6)
    network = ip_network(cidr)
    number = int(network.network_address)
    if is_ipv6(cidr):
        number = number // network.num_addresses % 2**32
    return bytes((2, *number.to_bytes(4, "big"), 2)).hex(":")


def _vtep_link_local_ip(mac: str) -> str:
    """Return the link-local IPv6 gateway for routes to a VTEP. No interface has this address."""
    return str(IPv6Address(_LINK_LOCAL_PREFIX | int(mac.replace(":", ""), 16)))


def _single_ip_cidr(ip: str) -> str:
    return f"{ip}/{128 if is_ipv6(ip) else 32}"
