"""The desired state of a node's own network: the pod bridge, forwarding, and local cluster IPs.

The `plan_*` functions are pure, and the `HostNetworkReconciler` applies their results.
"""

from __future__ import annotations

import zlib
from ipaddress import ip_interface, ip_network
from typing import TYPE_CHECKING, Final, NamedTuple

from msgspec.structs import replace

from decube.agent.network.cni_config import BRIDGE, DEFAULT_ROUTES, build_cni_config
from decube.agent.network.desired import (
    BRIDGE_ROUTE_PROTOCOL,
    PEER_ROUTE_PROTOCOL,
    Address,
    DesiredNetwork,
    Link,
    Route,
    Sysctl,
)
from decube.agent.network.overlaps import list_host_subnets
from decube.agent.network.paths.mtu import ETHERNET_MTU
from decube.kit.net.ip_families import IPV4, IPV6, first_of_family, ip_family_of
from decube.kit.process.subprocesses import run_program

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from decube.agent.network.cni_config import CniPaths
    from decube.agent.network.desired import ObservedNetwork
    from decube.model.cluster_networks import ClusterNetworks

_FORWARDING: Final = {
    IPV4: Sysctl("net/ipv4/ip_forward", "1"),
    IPV6: Sysctl("net/ipv6/conf/all/forwarding", "1"),
}
_BRIDGE_NETFILTER: Final = {
    IPV4: Sysctl("net/bridge/bridge-nf-call-iptables", "1"),
    IPV6: Sysctl("net/bridge/bridge-nf-call-ip6tables", "1"),
}
_PORT: Final = Link("", "veth", master=BRIDGE, is_hairpin=True, alias=f"pod on {BRIDGE}")
"""The host's end of a pod's veth pair. The alias identifies it after it has left the bridge."""
_LINK_LOCAL_GATEWAY: Final = Address(BRIDGE, "fe80::1/64")
"""Neighbour discovery needs a link-local address, and the kernel does not restore its own."""
_ROUTER_ADVERTISEMENT_PROTOCOL: Final = 9
_IGNORE_PODS_AS_ROUTERS: Final = Sysctl(f"net/ipv6/conf/{BRIDGE}/accept_ra", "0")


class PodNetworkConfig(NamedTuple):
    """The CIDRs, paths and MTU needed to set up a node's pod bridge and CNI configuration."""

    pod_cidrs: tuple[str, ...]
    """The node's own, one for each IP family."""
    networks: ClusterNetworks
    cni: CniPaths
    mtu: int = 0
    """Of the bridge and new pods. 0 is that of Ethernet."""


def plan_api_and_dns_ips_on_loopback(networks: ClusterNetworks) -> DesiredNetwork:
    """Plan to add the cluster IPs of `kubernetes.default` and DNS to the loopback interface."""
    ips = (networks.api_address, networks.dns_address)
    is_ipv6 = ip_family_of(networks.api_address) == IPV6
    return DesiredNetwork(
        links=(Link("lo", ""),),
        addresses=tuple(Address("lo", str(ip_interface(ip))) for ip in ips),
        sysctls=(Sysctl("net/ipv6/conf/lo/disable_ipv6", "0"),) if is_ipv6 else (),
    )


def plan_br_netfilter_sysctls() -> DesiredNetwork:
    """Return the desired sysctls that apply Service and NetworkPolicy rules to bridged traffic."""
    return DesiredNetwork(sysctls=tuple(_BRIDGE_NETFILTER.values()))


def plan_pod_bridge(config: PodNetworkConfig, observed: ObservedNetwork) -> DesiredNetwork:
    """Plan the bridge with its ports, addresses and routes, and the CNI configuration."""
    mtu = config.mtu or ETHERNET_MTU
    ports = (
        # An older pod may have a larger MTU, which its port must keep.
        replace(_PORT, name=link.name, mtu=max(mtu, link.mtu))
        for link in observed.links.values()
        if link.kind == "veth" and (link.master == BRIDGE or link.alias == _PORT.alias)
    )
    addresses = [
        Address(BRIDGE, f"{network[1]}/{network.prefixlen}")
        for network in map(ip_network, config.pod_cidrs)
    ]
    # The host's own connections to Services need a route before nftables can DNAT them. That of
    # a LAN with the same CIDR will do, and replacing it would cut the machine off.
    lans = {network.cidr for network in list_host_subnets(observed) if network.is_attached}
    service_cidrs = (cidr for cidr in config.networks.service_cidrs if cidr not in lans)
    destinations = [*config.pod_cidrs, *service_cidrs]
    sysctls = list(_plan_ipv4_sysctls(observed)) if IPV4 in config.networks.families else []
    if IPV6 in config.networks.families:
        addresses.append(_LINK_LOCAL_GATEWAY)
        sysctls += _plan_ipv6_sysctls(observed)
    else:  # A kernel without IPv6 lacks this sysctl.
        sysctls.append(replace(_IGNORE_PODS_AS_ROUTERS, only_from="1"))
    return DesiredNetwork(
        links=(Link(BRIDGE, "bridge", _bridge_mac(config.pod_cidrs), mtu), *ports),
        addresses=tuple(addresses),
        routes=tuple(Route(destination, BRIDGE) for destination in destinations),
        sysctls=tuple(sysctls),
        files=(build_cni_config(config.cni, config.pod_cidrs, config.mtu),),
        owned_links=frozenset({BRIDGE}),
        route_protocol=BRIDGE_ROUTE_PROTOCOL,
    )


async def load_bridge_netfilter() -> None:
    """Load the kernel module `br_netfilter` if it is missing. Raises `Unavailable`."""
    if not _BRIDGE_NETFILTER[IPV4].path.exists():
        await run_program("modprobe", "br_netfilter")


def find_disabled_required_sysctls(families: Sequence[str]) -> list[str]:
    """Return the names of the sysctls that the pod network needs, and that are off."""
    return [
        sysctl.name.replace("/", ".")
        for family in families
        for sysctl in (_FORWARDING[family], _BRIDGE_NETFILTER[family])
        if not sysctl.path.exists() or sysctl.path.read_text().strip() != sysctl.value
    ]


def _plan_ipv4_sysctls(observed: ObservedNetwork) -> Iterator[Sysctl]:
    yield _FORWARDING[IPV4]
    # Each link has a switch of its own, which network managers reset.
    uplinks = {
        route.link
        for route in observed.routes
        if ip_family_of(route.destination) == IPV4
        and (route.protocol == PEER_ROUTE_PROTOCOL or route.destination == DEFAULT_ROUTES[IPV4])
    }
    for link in sorted({BRIDGE, *uplinks} - {""}):
        yield Sysctl(f"net/ipv4/conf/{link}/forwarding", "1", only_from="0")


def _plan_ipv6_sysctls(observed: ObservedNetwork) -> Iterator[Sysctl]:
    # With forwarding on and `accept_ra` at 1, the host would lose its default route.
    advertised = {
        route.link for route in observed.routes if route.protocol == _ROUTER_ADVERTISEMENT_PROTOCOL
    }
    if all(route.destination != DEFAULT_ROUTES[IPV6] for route in observed.routes):
        # After a boot, the first advertisement may still be to come.
        advertised |= {r.link for r in observed.routes if r.destination == DEFAULT_ROUTES[IPV4]}
    for link in sorted(advertised - {BRIDGE, ""}):
        yield Sysctl(f"net/ipv6/conf/{link}/accept_ra", "2", only_from="1")
    yield _IGNORE_PODS_AS_ROUTERS
    yield Sysctl(f"net/ipv6/conf/{BRIDGE}/disable_ipv6", "0")
    yield _FORWARDING[IPV6]


def _bridge_mac(pod_cidrs: Sequence[str]) -> str:
    """Return a fixed MAC address. Without one, a bridge changes its MAC as pods come and go."""
    if ipv4_cidr := first_of_family(pod_cidrs, IPV4):
        unique = ip_network(ipv4_cidr).network_address.packed
    else:
        unique = zlib.crc32(pod_cidrs[0].encode()).to_bytes(4, "big")
    return bytes((2, *unique, 1)).hex(":")
