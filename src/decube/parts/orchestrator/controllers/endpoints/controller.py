"""Writes the EndpointSlices and the legacy Endpoints object of each Service with a selector.

Upstream has two controllers for this. A single controller lists a Service's pods only once.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec
from typing_extensions import override

from decube.kit.net.ip_families import IPV4, first_of_family
from decube.model.selector import Selector
from decube.parts.orchestrator.controllers.endpoints.slices import (
    SLICE_MANAGED_BY,
    DesiredEndpoint,
    EndpointSliceTemplate,
    plan_endpoint_slice_sync,
    plan_placeholder_endpoint_slice,
)
from decube.parts.orchestrator.controllers.endpoints.subsets import SubsetAddress, repack_subsets
from decube.parts.orchestrator.controllers.runtime.controller import Controller
from decube.parts.orchestrator.controllers.runtime.indexes import (
    ObjectIndex,
    SelectorOwnerIndex,
    map_selector_of,
)
from decube.parts.orchestrator.controllers.runtime.plan import (
    CreateStep,
    ReconcilePlan,
    Step,
    plan_delete,
    plan_update,
    warning_event,
    with_success_and_failure_events,
)
from decube.parts.orchestrator.controllers.runtime.snapshot import new_partial_object_decoder
from decube.parts.orchestrator.controllers.runtime.watches import (
    Watch,
    map_endpoint_slice_to_service,
    map_object_to_own_key,
)
from decube.parts.orchestrator.controllers.workloads.counts import omit_empty_fields
from decube.parts.orchestrator.controllers.workloads.partial_pods import list_partial_pods
from decube.parts.orchestrator.model.api import (
    Endpoint,
    EndpointAddress,
    EndpointHints,
    EndpointPort,
    Endpoints,
    Node,
    ObjectMeta,
    Pod,
    Service,
)
from decube.parts.orchestrator.model.kinds import ENDPOINT_SLICES, ENDPOINTS, NODES, PODS, SERVICES
from decube.parts.orchestrator.model.metadata import (
    ObjectKey,
    annotations_of,
    is_terminating,
    key_of,
    labels_of,
    name_of,
    namespace_of,
    object_reference,
    with_metadata,
)
from decube.parts.orchestrator.model.networks import HEADLESS_LABEL, SERVICE_NAME
from decube.parts.orchestrator.model.nodes import LABEL_ZONE
from decube.parts.orchestrator.model.pods import is_ready, is_sidecar, is_terminal, ready_condition

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from decube.parts.orchestrator.controllers.runtime.snapshot import CachedObject, CacheSnapshot

ENDPOINTS_MANAGED_BY: Final = {"endpoints.kubernetes.io/managed-by": "endpoint-controller"}
"""The label of the Endpoints objects that this controller creates."""
LAST_CHANGE_TRIGGER_TIME: Final = "endpoints.kubernetes.io/last-change-trigger-time"
_OVER_CAPACITY: Final = "endpoints.kubernetes.io/over-capacity"
_ADDRESSES_MAX: Final = 1000
"""The capacity of an Endpoints object. EndpointSlices always have all addresses."""


class _PartialServiceSpec(msgspec.Struct):
    traffic_distribution: str = msgspec.field(default="", name="trafficDistribution")


class _PartialService(msgspec.Struct):
    spec: _PartialServiceSpec = msgspec.field(default_factory=_PartialServiceSpec)


_PARTIAL_SERVICE: Final = new_partial_object_decoder(_PartialService)
_SERVICES_BY_TOPOLOGY_AWARENESS: Final = ObjectIndex(
    SERVICES,
    lambda service: [
        bool(service.decode_selected_fields(_PARTIAL_SERVICE).spec.traffic_distribution)
    ],
)


def _map_node_to_topology_aware_services(
    _: CachedObject[Node], snapshot: CacheSnapshot
) -> list[ObjectKey]:
    return _SERVICES_BY_TOPOLOGY_AWARENESS.find_keys(snapshot, value=True)


def _has_node_zone_changed(old: CachedObject[Node] | None, new: CachedObject[Node] | None) -> bool:
    return bool(old and new and old.labels.get(LABEL_ZONE) != new.labels.get(LABEL_ZONE))


class EndpointSliceController(Controller[Service]):
    """Publishes the addresses and ports of the pods that a Service selects."""

    name = "endpointslice-controller"
    event_source = "endpoint-slice-controller"
    kind = SERVICES
    watches = (
        Watch(PODS, SelectorOwnerIndex(SERVICES, map_selector_of).keys_selecting),
        Watch(ENDPOINT_SLICES, map_endpoint_slice_to_service),
        Watch(ENDPOINTS, map_object_to_own_key),
        Watch(NODES, _map_node_to_topology_aware_services, _has_node_zone_changed),
    )

    @override
    def plan(self, service: Service, snapshot: CacheSnapshot) -> ReconcilePlan:
        spec = service["spec"]
        if spec["type"] == "ExternalName" or not spec.get("selector"):
            return ReconcilePlan()
        selected = list_partial_pods(
            snapshot, namespace_of(service), Selector.equal_to(spec["selector"])
        )
        pods = [pod for pod in selected if not is_terminal(pod) and _pod_ips(pod)]
        annotations = {LAST_CHANGE_TRIGGER_TIME: _last_change_trigger_time(service, pods)}
        return ReconcilePlan(
            [
                *_plan_endpoint_slice_writes(service, pods, annotations, snapshot),
                *_plan_endpoints_write(service, pods, annotations, snapshot),
            ]
        )


def _plan_endpoint_slice_writes(
    service: Service, pods: list[Pod], annotations: dict[str, str], snapshot: CacheSnapshot
) -> list[Step]:
    own_labels = {
        SERVICE_NAME: name_of(service),
        SLICE_MANAGED_BY: "endpointslice-controller.k8s.io",
    }
    labels, families = _labels_from_service(service, own_labels), _service_ip_families(service)
    owned = snapshot.list_owned_objects(ENDPOINT_SLICES, service)
    node_names = {pod["spec"].get("nodeName", "") for pod in pods}
    zones = {
        name: snapshot.object_labels(NODES, "", name).get(LABEL_ZONE, "") for name in node_names
    }
    steps: list[Step] = []
    for family in families:
        template = EndpointSliceTemplate(service, labels, annotations, family)
        slices = [stored for stored in owned if stored["addressType"] == family]
        desired = [
            DesiredEndpoint(
                _pod_to_endpoint(pod, ip, service, zones), _resolve_target_ports(service, pod)
            )
            for pod in pods
            if (ip := first_of_family(_pod_ips(pod), family))
        ]
        if desired:
            steps += plan_endpoint_slice_sync(template, desired, slices)
        else:
            steps += plan_placeholder_endpoint_slice(template, slices)
    steps += [plan_delete(stored) for stored in owned if stored["addressType"] not in families]
    message = f"Error updating Endpoint Slices for Service {'/'.join(key_of(service))}: {{error}}"
    failed = warning_event("FailedToUpdateEndpointSlices", message)
    return [with_success_and_failure_events(step, on_failure=failed) for step in steps]


def _pod_to_endpoint(pod: Pod, ip: str, service: Service, zones: Mapping[str, str]) -> Endpoint:
    """Return the EndpointSlice endpoint for a pod, with its conditions, like `podToEndpoint`."""
    node_name, is_serving = pod["spec"].get("nodeName", ""), is_ready(pod)
    publishes_not_ready = bool(service["spec"].get("publishNotReadyAddresses"))
    endpoint: Endpoint = {
        "addresses": [ip],
        "conditions": {
            "ready": publishes_not_ready or (is_serving and not is_terminating(pod)),
            "serving": is_serving,
            "terminating": is_terminating(pod),
        },
        "hostname": _endpoint_hostname(pod, service),
        "targetRef": object_reference(pod),
        "nodeName": node_name,
        "zone": zones.get(node_name, ""),
    }
    if endpoint["conditions"]["ready"]:
        endpoint["hints"] = _endpoint_topology_hints(service, endpoint["zone"], node_name)
    return omit_empty_fields(endpoint)


def _endpoint_topology_hints(service: Service, zone: str, node_name: str) -> EndpointHints:
    """Return an endpoint's topology `hints` for a Service's `trafficDistribution`."""
    distribution = service["spec"].get("trafficDistribution")
    hints: EndpointHints = {}
    if distribution and zone:
        hints["forZones"] = [{"name": zone}]
    if distribution == "PreferSameNode" and node_name:
        hints["forNodes"] = [{"name": node_name}]
    return hints


def _plan_endpoints_write(
    service: Service, pods: list[Pod], annotations: dict[str, str], snapshot: CacheSnapshot
) -> list[Step]:
    """Plan creating or updating a Service's Endpoints object, omitting terminating pods."""
    addresses = list(_pods_to_endpoint_addresses(service, pods))
    if len(addresses) > _ADDRESSES_MAX:
        annotations = {**annotations, _OVER_CAPACITY: "truncated"}
        addresses = sorted(addresses, key=lambda address: not address.is_ready)[:_ADDRESSES_MAX]
    subsets = repack_subsets(addresses)
    labels = _labels_from_service(service, ENDPOINTS_MANAGED_BY)
    namespace, name = key_of(service)
    endpoints = snapshot.get(ENDPOINTS, namespace, name)
    if endpoints is None:
        if is_terminating(service):
            return []
        metadata: ObjectMeta = {"namespace": namespace, "name": name, "labels": labels}
        endpoints = {"metadata": {**metadata, "annotations": annotations}, "subsets": subsets}
        message = f"Failed to create endpoint for service {namespace}/{name}: {{error}}"
        return [
            CreateStep(
                ENDPOINTS, endpoints, on_failure=warning_event("FailedToCreateEndpoint", message)
            )
        ]
    if endpoints.get("subsets", []) == subsets and labels_of(endpoints) == labels:
        return []

    def mutate(current: Endpoints) -> Endpoints:
        kept = dict(annotations_of(current))
        kept.pop(_OVER_CAPACITY, None)
        current = with_metadata(current, {"labels": labels, "annotations": kept | annotations})
        return {**current, "subsets": subsets}

    message = f"Failed to update endpoint {namespace}/{name}: {{error}}"
    failed = warning_event("FailedToUpdateEndpoint", message)
    return [with_success_and_failure_events(plan_update(endpoints, mutate), on_failure=failed)]


def _pods_to_endpoint_addresses(service: Service, pods: list[Pod]) -> Iterator[SubsetAddress]:
    """Yield the pods' addresses for a Service's Endpoints object, in its primary IP family only."""
    spec, family = service["spec"], _service_ip_families(service)[0]
    publishes_not_ready = bool(spec.get("publishNotReadyAddresses"))
    is_portless = spec.get("clusterIP") == "None" and "ports" not in spec
    for pod in pods:
        ip = first_of_family(_pod_ips(pod), family)
        if not ip or (is_terminating(pod) and not publishes_not_ready):
            continue
        ports = [omit_empty_fields(port) for port in _resolve_target_ports(service, pod)]
        if ports or is_portless:
            address: EndpointAddress = {
                "ip": ip,
                "hostname": _endpoint_hostname(pod, service),
                "nodeName": pod["spec"].get("nodeName", ""),
                "targetRef": object_reference(pod),
            }
            yield SubsetAddress(
                omit_empty_fields(address), ports, publishes_not_ready or is_ready(pod)
            )


def _service_ip_families(service: Service) -> list[str]:
    return service["spec"].get("ipFamilies") or [IPV4]


def _pod_ips(pod: Pod) -> list[str]:
    status = pod.get("status", {})
    addresses = [pod_ip["ip"] for pod_ip in status.get("podIPs") or ()] or [status.get("podIP", "")]
    return list(filter(None, addresses))


def _endpoint_hostname(pod: Pod, service: Service) -> str:
    """Return the pod's `hostname` if its `subdomain` is the name of the Service, else ""."""
    spec = pod["spec"]
    return spec.get("hostname", "") if spec.get("subdomain") == name_of(service) else ""


def _resolve_target_ports(service: Service, pod: Pod) -> list[EndpointPort]:
    """Resolve a Service's `targetPort`s to a pod's port numbers, skipping unknown port names."""
    ports: list[EndpointPort] = []
    for service_port in service["spec"].get("ports", ()):
        target, protocol = service_port["targetPort"], service_port["protocol"]
        number = target if isinstance(target, int) else _find_named_port(pod, target, protocol)
        if number is not None:
            ports.append(
                {"name": service_port.get("name", ""), "port": number, "protocol": protocol}
            )
            if "appProtocol" in service_port:
                ports[-1]["appProtocol"] = service_port["appProtocol"]
    return ports


def _find_named_port(pod: Pod, name: str, protocol: str) -> int | None:
    """Return the `containerPort` with this name in a container or sidecar, like `FindPort`."""
    spec = pod["spec"]
    for container in (*spec["containers"], *filter(is_sidecar, spec.get("initContainers", ()))):
        for port in container.get("ports", ()):
            if (port.get("name"), port.get("protocol", "TCP")) == (name, protocol):
                return port["containerPort"]
    return None


def _labels_from_service(service: Service, own_labels: Mapping[str, str]) -> dict[str, str]:
    """Return the labels of a Service's Endpoints or EndpointSlices.

    They are the Service's labels, `own_labels`, and the label that marks a headless Service.
    """
    labels = {**labels_of(service), **own_labels}
    labels.pop(HEADLESS_LABEL, None)
    if service["spec"].get("clusterIP", "None") == "None":
        labels[HEADLESS_LABEL] = ""
    return labels


def _last_change_trigger_time(service: Service, pods: list[Pod]) -> str:
    """Return the latest readiness transition of the pods, or the creation time of the Service."""
    transitions = [ready_condition(pod).get("lastTransitionTime") or "" for pod in pods]
    return max([service["metadata"]["creationTimestamp"], *transitions])
