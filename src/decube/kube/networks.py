"""The ranges from which Services get their cluster IPs and node ports.

As in Kubernetes, the lower band of a range is meant for static assignment. Dynamic allocation uses
it only when the upper band is full.
"""

from __future__ import annotations

import ipaddress
from functools import lru_cache
from itertools import chain
from typing import TYPE_CHECKING, Final, NamedTuple, cast

from decube.kit.net.ip_families import IPV4, ip_family_of
from decube.kube.metadata import CONTROLLER_FIELD_MANAGER, Object, ObjectKey, annotations_of, key_of
from decube.kube.nodes import KUBELET_PORT, PROXY_HEALTH_PORT
from decube.kube.pod_tunnel import VXLAN_PORT, WIREGUARD_PORT
from decube.model.reserved_addresses import ReservedAddress, ReservedAddressSet, reserve_port
from decube.model.virtual_addresses import POOL_CONDITION

if TYPE_CHECKING:
    from collections.abc import Container, Iterable

    from decube.kube.api import Service, ServiceSpec
    from decube.model.cluster_networks import ClusterNetworks

ISOLATED_LABEL: Final = "decube.io/isolated"
"""A pod with this label reaches only DNS on its node, and what its NetworkPolicies allow."""
ISOLATES_PODS: Final = "agent.decube.io/isolates-pods"
"""The annotation of a Node: "true" if its agent enforces `ISOLATED_LABEL`."""
_WILDCARD_HOST_IPS: Final = ("", "0.0.0.0")  # noqa: S104 - compared, not listened on


class ClusterIpOrNodePortRange(NamedTuple):
    """The range of cluster IPs or node ports that Services can be assigned.

    The first `static_band` values are assigned automatically only when the rest is in use.
    """

    name: str
    first: int
    size: int
    static_band: int
    noun: str
    """How error messages name one value: "IP" or "port"."""
    out_of_range_message: str
    address_type: type[ipaddress.IPv4Address | ipaddress.IPv6Address] | None = None
    """None for ports."""

    def format_ip_or_port(self, number: int) -> str:
        """Format a number as a cluster IP or as a decimal node port."""
        return str(self.address_type(number) if self.address_type else number)

    def allocation_key(self, value: str | int) -> str:
        """Return the key `RANGE/VALUE` that marks a cluster IP or node port as allocated."""
        return f"{self.name}/{value}"

    def contains(self, value: str | int) -> bool:
        """Return whether an IP or port is in the range."""
        try:
            number = int(self.address_type(value) if self.address_type else value)
        except ValueError:
            return False
        return self.first <= number < self.first + self.size

    def next_free_ip_or_port(self, start: int, allocated_keys: Container[str]) -> str | None:
        """Return a free cluster IP or node port, preferring the range's dynamic upper band."""
        # Each band is searched from `start`, so that concurrent requests pick different values.
        bands = (range(self.static_band, self.size), range(self.static_band))
        offsets = chain.from_iterable(
            _iterate_with_wraparound(band, start) for band in bands if band
        )
        values = (self.format_ip_or_port(self.first + offset) for offset in offsets)
        return next(
            (value for value in values if self.allocation_key(value) not in allocated_keys), None
        )


def _iterate_with_wraparound(numbers: range, steps: int) -> Iterable[int]:
    middle = numbers.start + steps % (numbers.stop - numbers.start)
    return chain(range(middle, numbers.stop), range(numbers.start, middle))


CLUSTER_IPS: Final = "cluster-ips"
"""The name of the range of cluster IPs."""
NODE_PORTS: Final = ClusterIpOrNodePortRange(
    name="node-ports",
    first=30000,
    size=2768,
    static_band=86,
    noun="port",
    out_of_range_message=(
        "provided port is not in the valid range. The range of valid ports is 30000-32767"
    ),
)
NETWORKS_PATH: Final = "/decube/v1/networks"
"""Where the API server tells agents the cluster's networks and domain."""
RESERVED_ADDRESSES_PATH: Final = "/decube/v1/reserved-addresses"
"""Where it tells them the addresses and ports that no Service may take."""
VIRTUAL_ADDRESSES_PATH: Final = "/decube/v1/virtual-addresses/"
"""Followed by a node's name: where its agent claims virtual addresses."""
LOAD_BALANCER_ANNOTATION: Final = "decube.io/load-balancer"
"""With the value `nodes`, a Service has the nodes' addresses although there is a pool."""
EXCLUDE_NODE_LABEL: Final = "node.kubernetes.io/exclude-from-external-load-balancers"
NODE_LOCAL_SERVICES: Final = frozenset({("default", "kubernetes"), ("kube-system", "kube-dns")})
"""The agent listens on their cluster IPs on every node."""
HEADLESS_LABEL: Final = "service.kubernetes.io/headless"
"""Marks the Endpoints and EndpointSlices that proxies ignore."""
SOURCE_RANGES_ANNOTATION: Final = "service.beta.kubernetes.io/load-balancer-source-ranges"
"""The predecessor of `loadBalancerSourceRanges`: CIDRs, separated by commas."""
TOPOLOGY_MODE_ANNOTATION: Final = "service.kubernetes.io/topology-mode"
TOPOLOGY_HINTS_ANNOTATION: Final = "service.kubernetes.io/topology-aware-hints"
"""The deprecated predecessor of `TOPOLOGY_MODE_ANNOTATION`, over which it takes precedence."""
SERVICE_NAME: Final = "kubernetes.io/service-name"
SERVERS_ANNOTATION: Final = "decube.io/servers"
"""On the EndpointSlice `kubernetes`: the hosts of all servers, also of those that are down."""
"""The label that names the Service of an EndpointSlice."""


@lru_cache(maxsize=1024)
def cluster_ip_range(service_cidr: str) -> ClusterIpOrNodePortRange:
    """Return a Service CIDR's range, without its network address and IPv4's broadcast address."""
    network = ipaddress.ip_network(service_cidr)
    size = network.num_addresses - (2 if ip_family_of(service_cidr) == IPV4 else 1)
    static_band = min(max(network.num_addresses // 16, 16), 256) - 1  # as in Kubernetes
    return ClusterIpOrNodePortRange(
        name=CLUSTER_IPS,
        first=int(network.network_address) + 1,
        size=size,
        static_band=static_band if static_band < size else 0,
        noun="IP",
        out_of_range_message="the provided network does not match the current range",
        address_type=type(network.network_address),
    )


def host_ips_overlap(left: str, right: str) -> bool:
    """Return whether two `hostIP`s conflict on the same host port: equal, or one a wildcard."""
    return left in _WILDCARD_HOST_IPS or right in _WILDCARD_HOST_IPS or left == right


def allocates_node_ports(spec: ServiceSpec) -> bool:
    """Return whether a Service's ports are assigned a `nodePort` automatically."""
    if spec["type"] == "LoadBalancer":
        return spec.get("allocateLoadBalancerNodePorts", True)
    return spec["type"] == "NodePort"


def needs_health_check_node_port(spec: ServiceSpec) -> bool:
    """Return whether a Service has a `healthCheckNodePort`, like `NeedsHealthCheck`."""
    return spec["type"] == "LoadBalancer" and spec.get("externalTrafficPolicy") == "Local"


def is_exposed_service(spec: ServiceSpec) -> bool:
    """Return whether a Service can have other addresses than its cluster IPs."""
    return spec.get("type", "ClusterIP") != "ClusterIP" or "externalIPs" in spec


def is_served_by_nodes(spec: ServiceSpec) -> bool:
    """Return whether a Service is a load balancer that has its ports at the nodes' addresses."""
    return spec.get("type") == "LoadBalancer" and not spec.get("loadBalancerClass")


def uses_address_pool(service: Service) -> bool:
    """Return whether a load balancer has addresses of its own, in the place of the nodes'."""
    return is_served_by_nodes(service["spec"]) and any(
        condition["type"] == POOL_CONDITION
        for condition in service.get("status", {}).get("conditions") or ()
    )


def pool_families_of(service: Service, families_of_pool: Container[str]) -> list[str]:
    """Return the IP families in which a Service is to get an address from the pool."""
    spec = service["spec"]
    if not (is_served_by_nodes(spec) and has_built_in_load_balancer(service)):
        return []
    if annotations_of(service).get(LOAD_BALANCER_ANNOTATION) == "nodes":
        return []
    return [family for family in spec.get("ipFamilies") or [IPV4] if family in families_of_pool]


def service_creation_order(service: Service) -> tuple[str, ObjectKey]:
    """Return a sort key that puts older Services first: the oldest one gets a shared address."""
    return service["metadata"].get("creationTimestamp") or "", key_of(service)


def has_built_in_load_balancer(service: Service) -> bool:
    """Return whether a Service is a LoadBalancer whose status no other field manager owns."""
    return service["spec"].get("type") == "LoadBalancer" and not any(
        entry["manager"] != CONTROLLER_FIELD_MANAGER
        and "f:loadBalancer" in cast("Object", entry.get("fieldsV1", {})).get("f:status", {})
        for entry in service["metadata"].get("managedFields", ())
    )


def load_balancer_vips_of(service: Service) -> list[str]:
    """Return the IPs in `status.loadBalancer.ingress` whose traffic the nodes intercept."""
    ingresses = service.get("status", {}).get("loadBalancer", {}).get("ingress") or ()
    return [
        ingress["ip"]
        for ingress in ingresses
        if ingress.get("ip") and ingress.get("ipMode", "VIP") == "VIP"
    ]


def reserved_addresses_of_agents(networks: ClusterNetworks) -> ReservedAddressSet:
    """Return the addresses and ports at which all agents listen."""
    return ReservedAddressSet(
        (
            ReservedAddress(address=networks.api_address, purpose="the Kubernetes API"),
            ReservedAddress(address=networks.dns_address, purpose="the cluster's DNS"),
            reserve_port(KUBELET_PORT, "TCP", "the agents"),
            reserve_port(PROXY_HEALTH_PORT, "TCP", "the health checks of the Service proxy"),
            reserve_port(VXLAN_PORT, "UDP", "the pod network's VXLAN"),
            reserve_port(WIREGUARD_PORT, "UDP", "the pod network's WireGuard"),
        )
    )
