"""Topology-aware routing, like upstream's `TopologyCache`.

With the annotation `service.kubernetes.io/topology-mode: Auto`, each zone gets a share of the ready
endpoints that matches its share of the CPUs. If that is impossible there are no hints at all, not
even those of `trafficDistribution`.
"""

from __future__ import annotations

import math
from collections import Counter
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.controllers.runtime.indexes import ObjectIndex
from decube.controllers.runtime.plan import EventToRecord, warning_event
from decube.controllers.runtime.snapshot import new_partial_object_decoder
from decube.controllers.runtime.watches import Watch
from decube.kube.conditions import find_condition
from decube.kube.kinds import NODES, SERVICES
from decube.kube.metadata import annotations_of
from decube.kube.networks import TOPOLOGY_HINTS_ANNOTATION, TOPOLOGY_MODE_ANNOTATION
from decube.kube.nodes import LABEL_ZONE
from decube.kube.quantities import parse_quantity

if TYPE_CHECKING:
    from decube.controllers.runtime.snapshot import CachedObject, CacheSnapshot
    from decube.kube.api import Endpoint, Node, Service

_CONTROL_PLANE_LABELS: Final = frozenset(
    {"node-role.kubernetes.io/control-plane", "node-role.kubernetes.io/master"}
)
_OVERLOAD_MAX: Final = 1.2


class _PartialNodeStatus(msgspec.Struct):
    allocatable: dict[str, str] | None = None
    conditions: list[Any] | None = None


class _PartialNode(msgspec.Struct):
    status: _PartialNodeStatus = msgspec.field(default_factory=_PartialNodeStatus)


_PARTIAL_NODE: Final = new_partial_object_decoder(_PartialNode)


def has_topology_hints_enabled(service: Service) -> bool:
    """Return whether a Service's annotations ask for zone hints, like `hintsEnabled`."""
    annotations = annotations_of(service)
    mode = annotations.get(TOPOLOGY_HINTS_ANNOTATION, annotations.get(TOPOLOGY_MODE_ANNOTATION))
    return mode in ("Auto", "auto")


def _ready_node_zone_and_cpu(node: CachedObject[Node]) -> list[tuple[str, str]]:
    """Return a node's zone and allocatable CPU, or [] for an unready or control plane node."""
    status = node.decode_selected_fields(_PARTIAL_NODE).status
    is_ready = find_condition(status.conditions, "Ready").get("status") == "True"
    if not is_ready or not _CONTROL_PLANE_LABELS.isdisjoint(node.labels):
        return []
    return [(node.labels.get(LABEL_ZONE, ""), (status.allocatable or {}).get("cpu", "0"))]


def has_zone_changed(old: CachedObject[Node] | None, new: CachedObject[Node] | None) -> bool:
    """Watch predicate: return whether a node was created or deleted, or its zone label changed."""
    return old is None or new is None or old.labels.get(LABEL_ZONE) != new.labels.get(LABEL_ZONE)


def _has_topology_changed(old: CachedObject[Node] | None, new: CachedObject[Node] | None) -> bool:
    if old is None or new is None or has_zone_changed(old, new):
        return True
    return _ready_node_zone_and_cpu(old) != _ready_node_zone_and_cpu(new)


_NODES_BY_ZONE_AND_CPU: Final = ObjectIndex(NODES, _ready_node_zone_and_cpu)
_SERVICES_BY_IS_AUTOMATIC: Final = ObjectIndex(
    SERVICES, lambda service: [has_topology_hints_enabled(service.decode())]
)
TOPOLOGY_WATCH: Final = Watch(
    NODES,
    lambda _, snapshot: _SERVICES_BY_IS_AUTOMATIC.find_keys(snapshot, value=True),
    _has_topology_changed,
)
"""Enqueues the Services whose hints depend on all nodes."""


def add_zone_hints(
    endpoints: list[Endpoint], family: str, snapshot: CacheSnapshot
) -> EventToRecord:
    """Set the `hints` of endpoints in place, like `AddHints`. Return the event that reports it."""
    ready = [endpoint for endpoint in endpoints if endpoint["conditions"]["ready"]]
    if isinstance(targets := _desired_endpoint_count_by_zone(len(ready), snapshot), str):
        return _hints_disabled_event(targets, family)
    if not all("zone" in endpoint for endpoint in ready):
        return _hints_disabled_event("One or more endpoints do not have a zone specified", family)
    zones = _rebalance_endpoints_across_zones([endpoint["zone"] for endpoint in ready], targets)
    for endpoint, zone in zip(ready, zones, strict=True):
        endpoint["hints"] = {"forZones": [{"name": zone}]}
    message = f"Topology Aware Hints has been enabled, addressType: {family}"
    return EventToRecord("TopologyAwareHintsEnabled", message)


def _hints_disabled_event(cause: str, family: str) -> EventToRecord:
    return warning_event("TopologyAwareHintsDisabled", f"{cause}, addressType: {family}")


def _desired_endpoint_count_by_zone(total: int, snapshot: CacheSnapshot) -> dict[str, float] | str:
    """Return the desired endpoint count per zone, or why hints are off, like `getAllocations`."""
    nodes = [
        (zone, parse_quantity(cpu).milli_value * count)
        for (zone, cpu), count in _NODES_BY_ZONE_AND_CPU.count_by_value(snapshot).items()
    ]
    cpus: Counter[str] = Counter()
    for zone, cpu in nodes:
        cpus[zone] += cpu
    if len(cpus) <= 1 or not all(zone and cpu for zone, cpu in nodes):
        return (
            "Insufficient Node information: allocatable CPU or zone not specified on one or more "
            "nodes"
        )
    counts = f"({total} endpoints, {len(cpus)} zones)"
    if total < len(cpus):
        return f"Insufficient number of endpoints {counts}"
    shares = {zone: cpu / cpus.total() * total for zone, cpu in cpus.items()}
    minimums = {zone: math.ceil(share * (1 / _OVERLOAD_MAX)) for zone, share in shares.items()}
    if sum(minimums.values()) > total:
        return (
            "Unable to allocate minimum required endpoints to each zone without exceeding "
            f"overload threshold {counts}"
        )
    return {zone: max(shares[zone], minimums[zone]) for zone in sorted(shares)}


def _rebalance_endpoints_across_zones(zones: list[str], targets: dict[str, float]) -> list[str]:
    """Return each endpoint's zone hint: its own zone, unless that zone has surplus endpoints.

    Like `getGivingAndReceivingZones`, a move must bring both zones closer to their targets.
    """
    members: dict[str, list[int]] = {zone: [] for zone in targets}
    for index, zone in enumerate(zones):
        members.get(zone, []).append(index)
    surplus = {zone: len(members[zone]) - target for zone, target in targets.items()}
    served = list(zones)
    while True:
        giving = max(surplus, key=surplus.__getitem__)
        receiving = min(surplus, key=surplus.__getitem__)
        smaller, larger = sorted((surplus[giving], -surplus[receiving]))
        if larger < 1 or smaller < 1 / 2:
            return served
        served[members[giving].pop()] = receiving
        surplus[giving] -= 1
        surplus[receiving] += 1
