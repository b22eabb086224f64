"""The Service addresses and endpoints that a node must proxy, updated from watch events."""

from __future__ import annotations

from collections import Counter, defaultdict
from itertools import islice
from typing import TYPE_CHECKING, Final

from decube.agent.node_state.services import EndpointSliceIndex
from decube.agent.service_proxy.frontends import (
    ProxyNodeConfig,
    build_service_frontends,
    canonical_ips_of_family,
    load_balancer_source_ranges_error,
    proxied_cluster_ip,
    validate_frontend_ips_and_ports,
)
from decube.agent.service_proxy.reserved_rules import (
    find_reserved_frontends,
    format_frontend_address,
)
from decube.kit.net.ip_families import IPV4, ip_family_of
from decube.kube.metadata import labels_of
from decube.kube.networks import (
    HEADLESS_LABEL,
    NODE_LOCAL_SERVICES,
    is_exposed_service,
    service_creation_order,
)
from decube.kube.nodes import LABEL_ZONE, node_ips_of, pod_cidrs_of
from decube.model.reserved_addresses import ReservedAddressSet, canonical_ip_or_empty

if TYPE_CHECKING:
    from collections.abc import Iterable, KeysView

    from decube.agent.service_proxy.frontends import ServiceFrontend
    from decube.client.kubernetes.informer import Change
    from decube.kit.net.ip_families import IpFamily
    from decube.kube.api import EndpointSlice, Node, Service
    from decube.kube.metadata import ObjectKey
    from decube.model.cluster_networks import ClusterNetworks

_BATCH_SIZE: Final = 500


class DesiredProxyState:
    """The Service addresses and their endpoints that this node must proxy, for one IP family.

    Only changed Services are recomputed. If two Services claim one address, the one with that
    cluster IP wins, or else the older one. Reserved addresses go to none.
    """

    def __init__(self, node: str, family: IpFamily = IPV4) -> None:
        self.family = family
        self.node = ProxyNodeConfig(node, family)
        self.frontends: dict[str, ServiceFrontend] = {}
        self.local_ips: Counter[str] = Counter()
        """The IPs of the endpoints on this node, each with the number of its Services."""
        self.health_ports: dict[ObjectKey, int] = {}
        """The `healthCheckNodePort` of each Service that has one."""
        self.invalid: dict[ObjectKey, str] = {}
        """The Services that are invalid, and so skipped in whole or in part, with the errors."""
        self.reserved_errors: dict[ObjectKey, str] = {}
        """The Services that claim a reserved address, with a message about the first one."""
        self._reserved = ReservedAddressSet()
        self._services: dict[ObjectKey, Service] = {}
        self._slices = EndpointSliceIndex()
        self._local_ips_by_service: dict[ObjectKey, set[str]] = {}
        self._claimed_addresses: dict[ObjectKey, tuple[str, ...]] = {}
        self._owners: dict[str, ObjectKey] = {}
        self._contenders: defaultdict[str, set[ObjectKey]] = defaultdict(set)
        """The Services that claim an address which another Service owns."""
        self._dirty: dict[ObjectKey, None] = {}

    def detect_local_traffic_by_cluster_cidr(self, networks: ClusterNetworks) -> None:
        """Treat all clients in the pod network as pods, like kube-proxy's mode `ClusterCIDR`."""
        self.node = self.node._replace(
            pod_network=(networks.pod_cidr_of(self.family),),
            service_network=(networks.service_cidr_of(self.family),),
        )

    def update_services(self, changes: Iterable[Change[Service]]) -> None:
        """Record added, updated and deleted Services."""
        for key, service in changes:
            if key in NODE_LOCAL_SERVICES:
                continue
            self._dirty[key] = None
            self.health_ports.pop(key, None)
            if service is None:
                self._services.pop(key, None)
                continue
            self._services[key] = service
            self._set_health_port(key, service)
            # If it was recreated, it may no longer be the oldest Service with these addresses.
            for address in self._claimed_addresses.get(key, ()):
                self._dirty.update(dict.fromkeys(self._contenders.get(address, ())))

    def update_reserved_addresses(self, reserved: ReservedAddressSet) -> bool:
        """Record the addresses that no Service gets. Return whether they have changed."""
        if reserved is self._reserved:
            return False
        has_same_ips = reserved.whole_ips == self._reserved.whole_ips
        self._reserved = reserved
        for key, service in self._services.items():
            if not has_same_ips or is_exposed_service(service.get("spec", {})):
                self._dirty[key] = None
                self.health_ports.pop(key, None)
                self._set_health_port(key, service)
        return True

    def _set_health_port(self, key: ObjectKey, service: Service) -> None:
        port = service.get("spec", {}).get("healthCheckNodePort")
        if port and not self._find_reserved_health_port(port):
            self.health_ports[key] = port

    def _find_reserved_health_port(self, port: int) -> str:
        return self._reserved.find_on_all_machines("TCP", port)

    def update_endpoint_slices(self, changes: Iterable[Change[EndpointSlice]]) -> None:
        """Record added, updated and deleted EndpointSlices, except those labelled as headless."""
        for key, endpoint_slice in changes:
            is_ours = (
                endpoint_slice is not None
                and endpoint_slice.get("addressType") == self.family
                and HEADLESS_LABEL not in labels_of(endpoint_slice)
            )
            for service in self._slices.update_or_delete_slice(
                key, endpoint_slice if is_ours else None
            ):
                self._dirty[service] = None

    def update_node(self, changes: Iterable[Change[Node]]) -> None:
        """Record this node's addresses, `podCIDRs` and zone. A change marks all Services dirty."""
        for (_, name), node in changes:
            if node is None or name != self.node.name:
                continue
            ips = filter(canonical_ip_or_empty, node_ips_of(node))
            cidrs = pod_cidrs_of(node)
            local_node = self.node._replace(
                addresses=canonical_ips_of_family(ips, self.family),
                pod_cidrs=tuple(cidr for cidr in cidrs if ip_family_of(cidr) == self.family),
                zone=labels_of(node).get(LABEL_ZONE, ""),
            )
            if local_node != self.node:
                self.node = local_node
                self._dirty.update(dict.fromkeys(self._services))

    def count_local_ready_endpoints(self, service: ObjectKey) -> int:
        """Return the number of ready endpoints that a Service has on this node."""
        return len(
            {
                endpoint["addresses"][0]
                for endpoint_slice in self._slices.slices_of_service(service)
                for endpoint in endpoint_slice.get("endpoints") or ()
                if endpoint.get("nodeName") == self.node.name
                and (endpoint.get("conditions") or {}).get("ready") is not False
            }
        )

    def service(self, key: ObjectKey) -> Service | None:
        """Return a Service, or None if it is gone."""
        return self._services.get(key)

    def service_owning_address(self, address: str) -> ObjectKey:
        """Return the Service that owns an address (IP, protocol and port)."""
        return self._owners[address]

    def is_cluster_ip_address(self, address: str) -> bool:
        """Return whether a Service address uses the cluster IP, not a node or external IP."""
        service = self._services.get(self._owners[address])
        ip = address.partition(" . ")[0]
        return service is not None and ip == proxied_cluster_ip(service["spec"], self.family)

    @property
    def is_dirty(self) -> bool:
        """Whether any Service changed since its addresses and endpoints were last computed."""
        return bool(self._dirty)

    def recompute_next_batch_of_changed_services(self) -> KeysView[str]:
        """Recompute the endpoints of a batch of changed Services. Return the changed addresses."""
        changed: dict[str, None] = {}
        for key in list(islice(self._dirty, _BATCH_SIZE)):
            del self._dirty[key]
            self._recompute_service_frontends(key, changed)
        return changed.keys()

    def _recompute_service_frontends(self, key: ObjectKey, changed: dict[str, None]) -> None:
        frontends, local_ips = self._build_frontends_or_mark_invalid(key)
        self._skip_reserved_addresses(key, frontends, changed)
        if local_ips or key in self._local_ips_by_service:
            self._set_local_endpoint_ips(key, local_ips)
        for address in self._claimed_addresses.pop(key, ()):
            if address in frontends:
                continue
            if self._owners.get(address) == key:
                del self._owners[address], self.frontends[address]
                self._dirty.update(dict.fromkeys(self._contenders.pop(address, ())))
                changed[address] = None
            else:
                self._contenders.get(address, set()).discard(key)
        if frontends:
            self._claimed_addresses[key] = tuple(frontends)
        for address, frontend in frontends.items():
            owner = self._owners.setdefault(address, key)
            if owner is not key and owner != key:
                owner_wins = owner in self._services and (
                    self._rank_of_claim(owner, address) < self._rank_of_claim(key, address)
                )
                self._contenders[address].add(key if owner_wins else owner)
                if owner_wins:
                    continue
                self._owners[address] = key
            if self.frontends.get(address) != frontend:
                self.frontends[address] = frontend
                changed[address] = None

    def _skip_reserved_addresses(
        self, key: ObjectKey, frontends: dict[str, ServiceFrontend], changed: dict[str, None]
    ) -> None:
        """Remove the reserved addresses from a Service's frontends, and record the error."""
        was_skipped = self.reserved_errors.pop(key, None)
        if not frontends:
            return
        service = self._services[key]
        purposes = find_reserved_frontends(service, frontends, self.node, self._reserved)
        for address in purposes:
            del frontends[address]
        port = service["spec"].get("healthCheckNodePort")
        if purposes:
            if not was_skipped:  # Their UDP flows may be left from the rules of an earlier agent.
                changed.update(dict.fromkeys(purposes))
            address, purpose = next(iter(purposes.items()))
            subject = format_frontend_address(address)
        elif port and (purpose := self._find_reserved_health_port(port)):
            subject = f"its healthCheckNodePort {port}"
        else:
            return
        self.reserved_errors[key] = f"{subject} is reserved for {purpose}"

    def _build_frontends_or_mark_invalid(
        self, key: ObjectKey
    ) -> tuple[dict[str, ServiceFrontend], set[str]]:
        """Return the endpoints for each address of a Service, and its endpoint IPs on this node.

        If the Service is invalid, records the error and returns empty results.
        """
        self.invalid.pop(key, None)
        service, slices = self._services.get(key), self._slices.slices_of_service(key)
        try:
            frontends, local_ips = build_service_frontends(service, slices, self.node)
            validate_frontend_ips_and_ports(frontends, self.family)
            if service is not None and (message := load_balancer_source_ranges_error(service)):
                self.invalid[key] = message
        except ValueError as error:
            self.invalid[key] = str(error)
        except (LookupError, TypeError, AttributeError) as error:
            self.invalid[key] = f"the Service or an EndpointSlice is malformed: {error!r}"
        else:
            return frontends, local_ips
        return {}, set()

    def _set_local_endpoint_ips(self, key: ObjectKey, ips: set[str]) -> None:
        for ip in self._local_ips_by_service.pop(key, ()):
            self.local_ips[ip] -= 1
            if not self.local_ips[ip]:
                del self.local_ips[ip]
        if ips:
            self._local_ips_by_service[key] = ips
            self.local_ips.update(ips)

    def _rank_of_claim(self, key: ObjectKey, address: str) -> tuple[bool, str, ObjectKey]:
        """Return a sort key that puts the Service first which gets an address."""
        service = self._services[key]
        is_borrowed = address.partition(" . ")[0] not in service["spec"].get("clusterIPs", ())
        return is_borrowed, *service_creation_order(service)
