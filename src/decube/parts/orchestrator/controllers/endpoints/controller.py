"""Keeps the EndpointSlices and Endpoints of Services with a selector.

Endpoints are the older form, without pods that are ending.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.controllers.endpoint_pods import (
    TRIGGER_TIME,
    addresses_of,
    has_endpoints,
    host_name,
    labels_of,
    pods_of,
    ports_of,
    reference_to,
    services_of,
    trigger_time,
)
from decube.parts.orchestrator.controllers.endpoint_subsets import (
    ADDRESSES_MAX,
    Address,
    limited,
    subsets_of,
)
from decube.parts.orchestrator.controllers.endpoints.slices import (
    MANAGED_BY,
    Offer,
    Owner,
    placeholder,
    plan_slices,
)
from decube.parts.orchestrator.controllers.runtime.plan import Create, Plan, change_of
from decube.parts.orchestrator.model.kinds import (
    ENDPOINT_SLICES,
    ENDPOINTS,
    NODES,
    PODS,
    SERVICES,
)
from decube.parts.orchestrator.model.metadata import is_terminating, name_of
from decube.parts.orchestrator.model.networks import SERVICE_NAME
from decube.parts.orchestrator.model.pods import is_ready

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.objects.cache_entries import Entry
    from decube.parts.orchestrator.controllers.runtime.plan import Step
    from decube.parts.orchestrator.controllers.runtime.snapshot import Snapshot
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object, ObjectKey
    from decube.parts.orchestrator.registry.storage.selection import ObjectView

MANAGED: Final = {"endpoints.kubernetes.io/managed-by": "endpoint-controller"}
"""The label of Endpoints that this controller made."""
_OVER_CAPACITY: Final = "endpoints.kubernetes.io/over-capacity"
_ZONE: Final = "topology.kubernetes.io/zone"


class ServiceEndpoints:
    """Follows the pods of each Service."""

    kind = SERVICES
    uses = (PODS, NODES, ENDPOINT_SLICES, ENDPOINTS)
    specs_only = (NODES,)

    def concerns(
        self, kind: ResourceKind, entry: Entry[ObjectView], world: Snapshot
    ) -> Iterable[ObjectKey]:
        """Return the Services of a pod, or the one that endpoints belong to."""
        namespace, name = kind.parse_key(entry.row.key)
        if kind is PODS:
            yield from services_of(namespace, entry.view.labels, world)
        elif kind is ENDPOINT_SLICES:
            yield namespace, entry.view.labels.get(SERVICE_NAME, "")
        elif kind is not NODES:
            yield namespace, name

    def plan(self, item: Object, world: Snapshot) -> Plan:
        """Return the changes of slices and Endpoints."""
        if not has_endpoints(item):
            return Plan()
        pods = pods_of(item, world)
        time = {TRIGGER_TIME: trigger_time(item, pods)}
        labels = labels_of(
            item, {SERVICE_NAME: name_of(item), MANAGED_BY: "endpointslice-controller.k8s.io"}
        )
        owner, slices = Owner(item, labels, time), world.owned(ENDPOINT_SLICES, item)
        zones = _Zones(world)
        offers = [Offer(_endpoint(pod, item, zones), ports_of(item, pod)) for pod in pods]
        steps = plan_slices(owner, offers, slices) if offers else placeholder(owner, slices)
        return Plan([*steps, *_endpoints_steps(item, pods, time, world)])


class _Zones:
    """The zones of nodes, each read once."""

    def __init__(self, world: Snapshot) -> None:
        self._world = world
        self._known: dict[str, str] = {}

    def of(self, node: str) -> str:
        """Return the zone of a node, "" if it has none."""
        if node not in self._known:
            found = self._world.get(NODES, "", node) or {"metadata": {}}
            self._known[node] = found["metadata"].get("labels", {}).get(_ZONE, "")
        return self._known[node]


def _endpoint(pod: Object, service: Object, zones: _Zones) -> Object:
    """Return the endpoint of a pod. One that is ending can still serve, but is not ready."""
    is_serving, node = is_ready(pod), pod["spec"].get("nodeName", "")
    publishes = bool(service["spec"].get("publishNotReadyAddresses"))
    zone = zones.of(node) if node else ""
    return {
        "addresses": addresses_of(pod),
        "conditions": {
            "ready": publishes or (is_serving and not is_terminating(pod)),
            "serving": is_serving,
            "terminating": is_terminating(pod),
        },
        **host_name(pod, service),
        "targetRef": reference_to(pod),
        **({"nodeName": node} if node else {}),
        **({"zone": zone} if zone else {}),
    }


def _endpoints_steps(
    service: Object, pods: list[Object], annotations: dict[str, str], world: Snapshot
) -> list[Step]:
    """Return the step that writes the Endpoints of a Service, if they differ."""
    publishes = bool(service["spec"].get("publishNotReadyAddresses"))
    is_headless = service["spec"].get("clusterIP") == "None"
    addresses = [
        Address(_address(pod, service), ports, publishes or is_ready(pod))
        for pod in pods
        if publishes or not is_terminating(pod)
        if (ports := _older_ports(service, pod)) or (is_headless and "ports" not in service["spec"])
    ]
    if len(addresses) > ADDRESSES_MAX:
        annotations = {**annotations, _OVER_CAPACITY: "truncated"}
    subsets = subsets_of(limited(addresses))
    labels = labels_of(service, MANAGED)
    place = {"namespace": service["metadata"]["namespace"], "name": name_of(service)}
    found = world.get(ENDPOINTS, *place.values())
    if found is None:
        if is_terminating(service):
            return []
        metadata = {**place, "labels": labels, "annotations": annotations}
        return [Create(ENDPOINTS, {"metadata": metadata, "subsets": subsets})]
    if found.get("subsets", []) == subsets and found["metadata"].get("labels") == labels:
        return []

    def change(item: Object) -> Object:
        kept = dict(item["metadata"].get("annotations", {}))
        kept.pop(_OVER_CAPACITY, None)
        metadata = {**item["metadata"], "labels": labels, "annotations": {**kept, **annotations}}
        return {**item, "metadata": metadata, "subsets": subsets}

    return [change_of(found, change)]


def _address(pod: Object, service: Object) -> dict[str, Any]:
    node = pod["spec"].get("nodeName", "")
    return {
        "ip": addresses_of(pod)[0],
        **host_name(pod, service),
        **({"nodeName": node} if node else {}),
        "targetRef": reference_to(pod),
    }


def _older_ports(service: Object, pod: Object) -> list[dict[str, Any]]:
    """Return the ports as Endpoints have them: without an empty name."""
    return [
        {name: value for name, value in port.items() if value} for port in ports_of(service, pod)
    ]
