"""Publishes node addresses as the ingress IPs of LoadBalancer Services, like k3s' ServiceLB.

A Service is left alone if it has a `loadBalancerClass`, or if another field manager has written its
`status.loadBalancer`. The nodes give each port to the oldest Service that has it, unless it is
reserved. The others get a warning, and no addresses if they are left without any port.
With a pool, most Services belong to `load_balancer_pool.py` instead.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple, override

import msgspec

from decube.controllers.runtime.controller import Controller
from decube.controllers.runtime.indexes import ObjectIndex
from decube.controllers.runtime.plan import (
    ReconcilePlan,
    plan_status_update_unless_stale,
    plan_update,
    warning_event,
)
from decube.controllers.runtime.snapshot import new_partial_object_decoder
from decube.controllers.runtime.watches import (
    Watch,
    map_endpoint_slice_to_service,
    map_object_to_own_key,
    spec_labels_or_owners_changed,
)
from decube.controllers.workloads.counts import omit_empty_fields
from decube.kit.net.ip_families import IPV4, IPV6, first_of_family, ip_family_of
from decube.kube.api import LoadBalancerStatus, Node, Service, ServiceStatus
from decube.kube.kinds import ENDPOINT_SLICES, NODES, SERVICES
from decube.kube.metadata import ObjectKey, labels_of, name_of, namespace_of
from decube.kube.networks import (
    EXCLUDE_NODE_LABEL,
    SERVICE_NAME,
    has_built_in_load_balancer,
    pool_families_of,
    service_creation_order,
    uses_address_pool,
)
from decube.kube.taints import TAINT_NOT_READY, TAINT_UNREACHABLE, taints_of
from decube.model.reserved_addresses import ReservedAddressSet
from decube.model.selector import Selector
from decube.model.virtual_addresses import POOL_CONDITION

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from decube.controllers.runtime.snapshot import CachedObject, CacheSnapshot

_PORT_CONFLICT_POLL_S: Final = 10.0
"""A Service that changes its port or type does not wake those that wait for its old port."""
_RESERVED_POLL_S: Final = 60.0
"""Another server can reserve a port without a watch event."""


class _PartialServiceSpec(msgspec.Struct):
    type: str = ""


class _PartialService(msgspec.Struct):
    spec: _PartialServiceSpec = msgspec.field(default_factory=_PartialServiceSpec)


class _PartialNodeStatus(msgspec.Struct):
    addresses: list[dict[str, str]] | None = None


class _PartialNode(msgspec.Struct):
    status: _PartialNodeStatus = msgspec.field(default_factory=_PartialNodeStatus)


_SERVICE_TYPE: Final = new_partial_object_decoder(_PartialService)
_SERVICES_BY_TYPE: Final = ObjectIndex(
    SERVICES, lambda service: [service.decode_selected_fields(_SERVICE_TYPE).spec.type]
)
_NODE_ADDRESSES: Final = new_partial_object_decoder(_PartialNode)


def _node_config_or_addresses_changed(
    old: CachedObject[Node] | None, new: CachedObject[Node] | None
) -> bool:
    """Return whether a node came or went, or its spec, labels, owners or addresses changed."""
    if old is None or new is None or spec_labels_or_owners_changed(old, new):
        return True
    return old.decode_selected_fields(_NODE_ADDRESSES) != new.decode_selected_fields(
        _NODE_ADDRESSES
    )


def _map_to_load_balancer_services(
    _: CachedObject[Node], snapshot: CacheSnapshot
) -> list[ObjectKey]:
    return _SERVICES_BY_TYPE.find_keys(snapshot, "LoadBalancer")


class _LoadBalancerPort(NamedTuple):
    number: int
    protocol: str
    family: str

    def __str__(self) -> str:
        return f"{self.number}/{self.protocol} ({self.family})"


def _load_balancer_ports_of_service(service: Service) -> list[_LoadBalancerPort]:
    """Return the ports that a LoadBalancer Service takes on all nodes."""
    spec = service["spec"]
    if spec.get("loadBalancerClass") or uses_address_pool(service):
        return []
    return [
        _LoadBalancerPort(port["port"], port.get("protocol", "TCP"), family)
        for port in spec.get("ports") or ()
        for family in spec.get("ipFamilies") or [IPV4]
    ]


def _index_by_load_balancer_port(cached: CachedObject[Service]) -> list[_LoadBalancerPort]:
    is_load_balancer = cached.decode_selected_fields(_SERVICE_TYPE).spec.type == "LoadBalancer"
    return _load_balancer_ports_of_service(cached.decode()) if is_load_balancer else []


_SERVICES_BY_PORT: Final = ObjectIndex(SERVICES, _index_by_load_balancer_port)


def _map_to_services_with_same_port(
    changed: CachedObject[Service], snapshot: CacheSnapshot
) -> list[ObjectKey]:
    ports = _index_by_load_balancer_port(changed)
    return [key for port in ports for key in _SERVICES_BY_PORT.find_keys(snapshot, port)]


class NodeIpLoadBalancerController(Controller[Service]):
    """Publishes node addresses in `status.loadBalancer.ingress` of LoadBalancer Services."""

    name = "service-lb-controller"
    event_source = "service-controller"
    kind = SERVICES
    watches = (
        Watch(SERVICES, map_object_to_own_key),
        Watch(SERVICES, _map_to_services_with_same_port, spec_labels_or_owners_changed),
        Watch(NODES, _map_to_load_balancer_services, _node_config_or_addresses_changed),
        Watch(ENDPOINT_SLICES, map_endpoint_slice_to_service),
    )

    def __init__(
        self,
        reserved: Callable[[], ReservedAddressSet] = ReservedAddressSet,
        pool: Sequence[str] = (),
    ) -> None:
        self._reserved = reserved
        self._families_of_pool = frozenset(map(ip_family_of, pool))

    @override
    def plan(self, service: Service, snapshot: CacheSnapshot) -> ReconcilePlan:
        if pool_families_of(service, self._families_of_pool):
            return ReconcilePlan()
        if (status := _status_without_pool(service)) is not None:
            return ReconcilePlan(steps=[plan_status_update_unless_stale(service, status)])
        if not has_built_in_load_balancer(service) or service["spec"].get("loadBalancerClass"):
            return ReconcilePlan()
        addresses = _load_balancer_ingress_ips(service, snapshot)
        plan = ReconcilePlan(requeue_after_s=_RESERVED_POLL_S)
        if conflicts := _port_conflicts(service, snapshot, self._reserved()):
            message = f"{'; '.join(conflicts)}: use another port, or an Ingress"
            plan.events.append(warning_event("SyncLoadBalancerFailed", message))
            plan.requeue_after_s = _PORT_CONFLICT_POLL_S
            if len(conflicts) == len(_load_balancer_ports_of_service(service)):
                addresses = []
        stored = service["status"]["loadBalancer"].get("ingress") or ()
        if [ingress.get("ip", "") for ingress in stored] == addresses:
            return plan
        load_balancer: LoadBalancerStatus = {"ingress": [{"ip": address} for address in addresses]}

        def mutate(current: Service) -> Service:
            if not has_built_in_load_balancer(current):
                return current
            status: ServiceStatus = {
                **current["status"],
                "loadBalancer": omit_empty_fields(load_balancer),
            }
            return {**current, "status": status}

        plan.steps.append(plan_update(service, mutate, "status"))
        return plan


def _status_without_pool(service: Service) -> ServiceStatus | None:
    """Return the status without what the pool has left in it, or None if there is nothing."""
    conditions = service.get("status", {}).get("conditions") or []
    others = [condition for condition in conditions if condition["type"] != POOL_CONDITION]
    if others == conditions:
        return None
    kept = {} if has_built_in_load_balancer(service) else service["status"]["loadBalancer"]
    return {"loadBalancer": kept, "conditions": others} if others else {"loadBalancer": kept}


def _port_conflicts(
    service: Service, snapshot: CacheSnapshot, reserved: ReservedAddressSet
) -> list[str]:
    """Return a message for each port of a Service that is reserved, or that an older one uses."""
    conflicts = []
    for port in _load_balancer_ports_of_service(service):
        if purpose := reserved.find_on_all_machines(port.protocol, port.number):
            conflicts.append(f"port {port} is reserved for {purpose}")
            continue
        for other in _SERVICES_BY_PORT.find(snapshot, port):
            if service_creation_order(other.decode()) < service_creation_order(service):
                conflicts.append(f"the older Service {'/'.join(other.key)} has port {port}")
                break
    return conflicts


def _load_balancer_ingress_ips(service: Service, snapshot: CacheSnapshot) -> list[str]:
    """Return the sorted addresses of the nodes that accept a Service's external traffic."""
    addresses = list(_NODES_BY_INGRESS_ADDRESS.count_by_value(snapshot))
    if service["spec"].get("externalTrafficPolicy") == "Local":
        serving = _node_names_with_ready_endpoints(service, snapshot)
        addresses = [address for address in addresses if address.node_name in serving]
    return [
        ip
        for family in service["spec"].get("ipFamilies") or [IPV4]
        for ip in sorted({address.ip for address in addresses if address.family == family})
    ]


class _NodeIngressAddress(NamedTuple):
    node_name: str
    family: str
    ip: str


def _ingress_addresses_of_node(cached: CachedObject[Node]) -> list[_NodeIngressAddress]:
    node = cached.decode()
    return [
        _NodeIngressAddress(cached.name, family, ip)
        for family in (IPV4, IPV6)
        if _is_load_balancer_eligible_node(node)
        and (ip := _node_external_or_internal_ip(node, family))
    ]


_NODES_BY_INGRESS_ADDRESS: Final = ObjectIndex(NODES, _ingress_addresses_of_node)


def _is_load_balancer_eligible_node(node: Node) -> bool:
    return EXCLUDE_NODE_LABEL not in labels_of(node) and not any(
        taint["key"] in (TAINT_NOT_READY, TAINT_UNREACHABLE) for taint in taints_of(node)
    )


def _node_external_or_internal_ip(node: Node, family: str) -> str:
    """Return a node's first `ExternalIP` of an IP family, or else its first `InternalIP`, or ""."""
    entries = node.get("status", {}).get("addresses") or ()
    addresses = (
        entry["address"]
        for address_type in ("ExternalIP", "InternalIP")
        for entry in entries
        if entry["type"] == address_type
    )
    return first_of_family(addresses, family)


def _node_names_with_ready_endpoints(service: Service, snapshot: CacheSnapshot) -> set[str]:
    selector = Selector.equal_to({SERVICE_NAME: name_of(service)})
    return {
        endpoint.get("nodeName", "")
        for endpoint_slice in snapshot.list_by_selector(
            ENDPOINT_SLICES, namespace_of(service), selector
        )
        for endpoint in endpoint_slice.get("endpoints") or ()
        if endpoint["conditions"].get("ready") is not False
    }
