"""Computes the frontends of a Service on one node in one IP family, and the endpoints behind each.

A frontend is a cluster IP, external IP, load balancer IP or node port. Addresses are strings in the
concatenation syntax of nftables: `10.96.0.10 . 6 . 80` (IP, protocol, port) for a frontend, and
`fd00:1::2 . 8080` for an endpoint. A frontend for all ports of a cluster IP is
`10.96.0.10 . 0 . 0`, and its endpoints are IPs.
"""

from __future__ import annotations

import re
from ipaddress import ip_address, ip_network
from operator import attrgetter
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.agent.service_proxy.endpoint_selection import (
    canonical_ip,
    select_endpoint_ips,
    select_endpoints,
)
from decube.kit.net.ip_families import IPV4, IPV6, first_of_family, ip_family_of
from decube.kube.docker.compose_networks import forwards_all_ports
from decube.kube.metadata import annotations_of
from decube.kube.networks import (
    SOURCE_RANGES_ANNOTATION,
    is_exposed_service,
    is_served_by_nodes,
    load_balancer_vips_of,
    uses_address_pool,
)
from decube.kube.protocols import PROTOCOLS

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Mapping

    from decube.kit.net.ip_families import IpFamily
    from decube.kube.api import EndpointSlice, Service, ServicePort, ServiceSpec

ALL_PORTS: Final = " . 0 . 0"
"""Follows the IP of a frontend for all protocols and ports."""
_AFFINITY_TIMEOUT_S_DEFAULT: Final = 10_800
_ENDPOINTS: Final = attrgetter("endpoints", "external_endpoints")
_OCTET: Final = r"(?:25[0-5]|2[0-4]\d|1\d\d|[1-9]?\d)"
_PORT: Final = r"(?:[1-9]\d{0,3}|[1-5]\d{4}|6[0-4]\d{3}|65[0-4]\d\d|655[0-2]\d|6553[0-5])"
_ADDRESS: Final = {
    family: re.compile(rf"{ip}(?: \. \d+)? \. {_PORT}", re.ASCII)
    for family, ip in ((IPV4, rf"{_OCTET}(?:\.{_OCTET}){{3}}"), (IPV6, r"[\da-f]*:[\da-f:]+"))
}
"""Matches a frontend or endpoint, much faster than `ipaddress`. `canonical_ip` has parsed IPv6."""


class ProxyNodeConfig(NamedTuple):
    """The name, zone, addresses and `podCIDRs` of the proxy's node, for one IP family."""

    name: str
    family: IpFamily
    addresses: tuple[str, ...] = ()
    pod_cidrs: tuple[str, ...] = ()
    zone: str = ""
    pod_network: tuple[str, ...] = ()
    """The cluster's, if pods can have IPs outside of `pod_cidrs`."""
    service_network: tuple[str, ...] = ()
    """Set together with `pod_network`."""


class ServiceFrontend(NamedTuple):
    """One Service address (IP, protocol and port) in the proxy: its endpoints and traffic policy.

    Without endpoints, connections are rejected, or dropped if only other nodes have endpoints.
    """

    endpoints: tuple[str, ...]
    external_endpoints: tuple[str, ...] | None = None
    """With `externalTrafficPolicy: Local`: for clients other than this node and its pods."""
    affinity_timeout_s: int = 0
    """How long a client keeps its endpoint after its last new connection; 0 without affinity."""
    has_cluster_endpoints: bool = False
    """Whether the Service has endpoints on any node."""
    serving_endpoints: tuple[str, ...] = ()
    """For UDP: the endpoints that keep their existing flows, even if they get no new ones."""
    source_ranges: tuple[str, ...] = ()
    """`loadBalancerSourceRanges`. If empty, all clients are allowed."""


DROPPING_FRONTEND: Final = ServiceFrontend((), has_cluster_endpoints=True)
"""Drops the connections of all clients."""


def build_service_frontends(
    service: Service | None, slices: Collection[EndpointSlice], node: ProxyNodeConfig
) -> tuple[dict[str, ServiceFrontend], set[str]]:
    """Return the endpoints for each address of a Service, and its endpoint IPs on this node.

    Raises `ValueError` for an invalid IPv6 address.
    """
    frontends: dict[str, ServiceFrontend] = {}
    local_ips: set[str] = set()
    if service is None or not (cluster_ip := proxied_cluster_ip(service["spec"], node.family)):
        return frontends, local_ips
    if forwards_all_ports(service):
        ips, local, serving = select_endpoint_ips(slices, node.name)
        return {cluster_ip + ALL_PORTS: ServiceFrontend(ips, serving_endpoints=serving)}, set(local)
    spec = service["spec"]
    timeout_s = (
        _session_affinity_timeout_s(spec) if spec.get("sessionAffinity") == "ClientIP" else 0
    )
    is_internal_local = spec.get("internalTrafficPolicy") == "Local"
    is_exposed = is_exposed_service(spec)
    for port in spec.get("ports") or ():
        cluster, local, serving = select_endpoints(port, slices, node.name, node.zone)
        if local:
            local_ips.update(endpoint.partition(" . ")[0] for endpoint in local)
        internal = local if is_internal_local else cluster
        frontend = ServiceFrontend(internal, None, timeout_s, bool(cluster), serving)
        protocol = PROTOCOLS[port.get("protocol", "TCP")]
        frontends[f"{cluster_ip} . {protocol} . {port['port']}"] = frontend
        if is_exposed:
            external = local if spec.get("externalTrafficPolicy") == "Local" else None
            frontend = ServiceFrontend(cluster, external, timeout_s, bool(cluster), serving)
            frontends.update(_external_frontends(service, port, frontend, node))
    return frontends, local_ips


def validate_frontend_ips_and_ports(
    frontends: Mapping[str, ServiceFrontend], family: IpFamily
) -> None:
    """Raise `ValueError` for an IP or port that would be invalid in an nftables rule."""
    is_valid = _ADDRESS[family].fullmatch
    targets = list(frontends)
    # Most addresses of a load balancer have the same endpoints.
    for endpoints, external in dict.fromkeys(map(_ENDPOINTS, frontends.values())):
        targets += (*endpoints, *(external or ()))
    if targets and targets[0].endswith(ALL_PORTS):
        for target in targets:
            ip = target.removesuffix(ALL_PORTS)
            if " " in ip or not is_valid(f"{ip} . 1"):
                raise ValueError(f"{ip} is not a valid {family} address")
        return
    for target in targets:
        if not is_valid(target):
            host, *_, port = target.split(" . ")
            raise ValueError(f"{host} with port {port} is not a valid {family} address")


def load_balancer_source_ranges_error(service: Service) -> str:
    """Return why a load balancer's source ranges cannot be enforced, "" if they can."""
    if service["spec"].get("type") != "LoadBalancer":
        return ""
    for cidr in _load_balancer_source_ranges(service):
        if not _is_cidr(cidr.strip()):
            return f"the load balancer is closed: its source range {cidr!r} is not a CIDR"
    return ""


def _is_cidr(text: str) -> bool:
    try:
        ip_network(text, strict=False)
    except ValueError:
        return False
    return "%" not in text  # Python accepts any text as an IPv6 zone.


def canonical_ips_of_family(ips: Iterable[str], family: IpFamily) -> tuple[str, ...]:
    """Return the distinct IPs of one family in their canonical form. Raises `ValueError`."""
    return tuple(dict.fromkeys(canonical_ip(ip) for ip in ips if ip_family_of(ip) == family))


def proxied_cluster_ip(spec: ServiceSpec, family: IpFamily) -> str:
    """Return a Service's cluster IP of a family, or "" if it is not proxied in that family."""
    primary = spec.get("clusterIP", "None")
    if primary in ("", "None") or spec.get("type") == "ExternalName":
        return ""
    if family == IPV4 and ":" not in primary:
        return primary
    return canonical_ip(first_of_family(spec.get("clusterIPs") or (primary,), family))


def _session_affinity_timeout_s(spec: ServiceSpec) -> int:
    client_ip = (spec.get("sessionAffinityConfig") or {}).get("clientIP") or {}
    return int(client_ip.get("timeoutSeconds") or _AFFINITY_TIMEOUT_S_DEFAULT)


def _external_frontends(
    service: Service, port: ServicePort, frontend: ServiceFrontend, node: ProxyNodeConfig
) -> Iterator[tuple[str, ServiceFrontend]]:
    """Yield each external address of a Service port, with its endpoints and traffic policy.

    These addresses are the `externalIPs`, the node port and the load balancer IPs.
    """
    spec = service["spec"]
    protocol = PROTOCOLS[port.get("protocol", "TCP")]
    suffix = f" . {protocol} . {port['port']}"
    for ip in canonical_ips_of_family(spec.get("externalIPs") or (), node.family):
        yield ip + suffix, frontend
    if port.get("nodePort"):
        for ip in node.addresses:
            yield f"{ip} . {protocol} . {port['nodePort']}", frontend
    if spec.get("type") != "LoadBalancer":
        return
    ips = _load_balancer_frontend_ips(service, node)
    if not (cidrs := _load_balancer_source_ranges(service)):
        yield from ((ip + suffix, frontend) for ip in ips)
        return
    if load_balancer_source_ranges_error(service):
        cidrs = []
    ranges = tuple(cidr.strip() for cidr in cidrs if ip_family_of(cidr) == node.family)
    networks = [ip_network(cidr, strict=False) for cidr in ranges]
    allows_node = any(ip_address(ip) in network for ip in node.addresses for network in networks)
    for ip in ips:
        # A node that holds the IP also uses it as the source of its own connections to it.
        allowed = frontend._replace(source_ranges=(*ranges, ip) if allows_node else ranges)
        # kube-proxy leaves a family without ranges open, and relies on the cloud's firewall.
        yield ip + suffix, allowed if ranges else DROPPING_FRONTEND


def _load_balancer_source_ranges(service: Service) -> list[str]:
    """Return the allowed CIDRs, like `GetLoadBalancerSourceRanges`; none if all are allowed."""
    spec = service["spec"]
    # The annotation is for the load balancer, which may be another program.
    annotations = {} if spec.get("loadBalancerClass") else annotations_of(service)
    annotated = annotations.get(SOURCE_RANGES_ANNOTATION, "").replace(",", " ").split()
    return spec.get("loadBalancerSourceRanges") or annotated


def _load_balancer_frontend_ips(service: Service, node: ProxyNodeConfig) -> tuple[str, ...]:
    """Return the IPs on which this node accepts traffic for a `LoadBalancer` Service.

    These are the VIPs in `status.loadBalancer.ingress`, plus the node's own IPs if the Service has
    no `loadBalancerClass` and does not use the pool.
    """
    ips = load_balancer_vips_of(service)
    if is_served_by_nodes(service["spec"]) and not uses_address_pool(service):
        ips += node.addresses
    return canonical_ips_of_family(ips, node.family)
