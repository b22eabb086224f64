"""Writes the EndpointSlices and the legacy Endpoints object of each Service with a selector.

Upstream has two controllers for this. A single controller lists a Service's pods only once.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, override

from decube.controllers.endpoints.pods import (
    PodEndpoints,
    list_pod_endpoints,
    service_ip_families,
    with_zone_and_hints,
)
from decube.controllers.endpoints.slices import (
    SLICE_MANAGED_BY,
    DesiredEndpoint,
    EndpointSliceTemplate,
    list_owned_and_stale_slices,
    plan_endpoint_slice_sync,
    plan_placeholder_endpoint_slice,
)
from decube.controllers.endpoints.subsets import repack_subsets
from decube.controllers.endpoints.topology import (
    TOPOLOGY_WATCH,
    add_zone_hints,
    has_topology_hints_enabled,
    has_zone_changed,
)
from decube.controllers.runtime.controller import Controller
from decube.controllers.runtime.indexes import ReverseLabelSelectorIndex, equality_based_selector_of
from decube.controllers.runtime.plan import (
    CreateStep,
    ReconcilePlan,
    Step,
    attach_events_to_api_write,
    plan_delete,
    plan_update,
    warning_event,
)
from decube.controllers.runtime.watches import (
    Watch,
    map_endpoint_slice_to_service,
    map_object_to_own_key,
)
from decube.kube.api import Endpoints, ObjectMeta, Service
from decube.kube.kinds import ENDPOINT_SLICES, ENDPOINTS, NODES, PODS, SERVICES
from decube.kube.metadata import (
    annotations_of,
    is_terminating,
    key_of,
    labels_of,
    name_of,
    with_metadata,
)
from decube.kube.networks import HEADLESS_LABEL, SERVICE_NAME
from decube.kube.nodes import LABEL_ZONE
from decube.kube.schema.json_values import deep_copy

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from decube.controllers.runtime.snapshot import CachedObject, CacheSnapshot
    from decube.kube.api import Node
    from decube.kube.metadata import ObjectKey

ENDPOINTS_MANAGED_BY: Final = {"endpoints.kubernetes.io/managed-by": "endpoint-controller"}
"""The label of the Endpoints objects that this controller creates."""
LAST_CHANGE_TRIGGER_TIME: Final = "endpoints.kubernetes.io/last-change-trigger-time"
_OVER_CAPACITY: Final = "endpoints.kubernetes.io/over-capacity"
_ADDRESSES_MAX: Final = 1000
"""The capacity of an Endpoints object. EndpointSlices always have all addresses."""
_SERVICES_BY_SELECTOR: Final = ReverseLabelSelectorIndex(SERVICES, equality_based_selector_of)


def _map_node_to_services(node: CachedObject[Node], snapshot: CacheSnapshot) -> Iterator[ObjectKey]:
    for pod in snapshot.list_by_index(PODS, "node", node.name):
        yield from _SERVICES_BY_SELECTOR.find_keys_by_matching_selector(pod, snapshot)


class EndpointSliceController(Controller[Service]):
    """Publishes the addresses and ports of the pods that a Service selects."""

    name = "endpointslice-controller"
    event_source = "endpoint-slice-controller"
    kind = SERVICES
    watches = (
        Watch(PODS, _SERVICES_BY_SELECTOR.find_keys_by_matching_selector),
        Watch(NODES, _map_node_to_services, has_zone_changed),
        Watch(ENDPOINT_SLICES, map_endpoint_slice_to_service),
        Watch(ENDPOINTS, map_object_to_own_key),
        TOPOLOGY_WATCH,
    )
    pause_s_per_summary = 0.0002  # each change rewrites the whole Endpoints object

    @override
    def plan(self, service: Service, snapshot: CacheSnapshot) -> ReconcilePlan:
        spec = service["spec"]
        if spec["type"] == "ExternalName" or not spec.get("selector"):
            return ReconcilePlan()
        pods = list_pod_endpoints(service, snapshot)
        annotations = {LAST_CHANGE_TRIGGER_TIME: _last_change_trigger_time(service, pods)}
        plan = _plan_endpoint_slices(service, pods, annotations, snapshot)
        plan.steps += _plan_endpoints_write(service, pods, annotations, snapshot)
        return plan


def _plan_endpoint_slices(
    service: Service, pods: list[PodEndpoints], annotations: dict[str, str], snapshot: CacheSnapshot
) -> ReconcilePlan:
    own_labels = {
        SERVICE_NAME: name_of(service),
        SLICE_MANAGED_BY: "endpointslice-controller.k8s.io",
    }
    labels, families = _labels_from_service(service, own_labels), service_ip_families(service)
    owned, stale = list_owned_and_stale_slices(service, own_labels[SLICE_MANAGED_BY], snapshot)
    node_names = {pod.node_name for pod in pods}
    zones = {
        name: snapshot.object_labels(NODES, "", name).get(LABEL_ZONE, "") for name in node_names
    }
    missing = {name for name in node_names if _is_node_missing(name, snapshot)}
    if missing and not service["spec"].get("publishNotReadyAddresses"):
        pods = [pod for pod in pods if pod.node_name not in missing]
    steps: list[Step] = [*map(plan_delete, stale)]
    events = []
    is_automatic = has_topology_hints_enabled(service)
    distribution = None if is_automatic else service["spec"].get("trafficDistribution")
    for family in families:
        template = EndpointSliceTemplate(service, labels, annotations, family)
        slices = [stored for stored in owned if stored["addressType"] == family]
        desired = [
            DesiredEndpoint(
                with_zone_and_hints(endpoint, distribution, zones[pod.node_name]), pod.ports
            )
            for pod in pods
            if (endpoint := pod.by_ip_family.get(family))
        ]
        if is_automatic:
            events.append(add_zone_hints([item.endpoint for item in desired], family, snapshot))
        if desired:
            steps += plan_endpoint_slice_sync(template, desired, slices)
        else:
            steps += plan_placeholder_endpoint_slice(template, slices)
    steps += [plan_delete(stored) for stored in owned if stored["addressType"] not in families]
    message = f"Error updating Endpoint Slices for Service {'/'.join(key_of(service))}: {{error}}"
    failed = warning_event("FailedToUpdateEndpointSlices", message)
    steps = [attach_events_to_api_write(step, on_failure=failed) for step in steps]
    return ReconcilePlan(steps, events=events)


def _is_node_missing(name: str, snapshot: CacheSnapshot) -> bool:
    """Return whether a pod names a Node that does not exist, so that nothing updates its status."""
    if not name or snapshot.object_resource_version(NODES, "", name):
        return False
    return not snapshot.is_object_unreadable(NODES, "", name)


def _plan_endpoints_write(
    service: Service, pods: list[PodEndpoints], annotations: dict[str, str], snapshot: CacheSnapshot
) -> list[Step]:
    """Plan creating or updating a Service's Endpoints object, omitting terminating pods."""
    addresses = [pod.subset_address for pod in pods if pod.subset_address]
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
        endpoints = {
            "metadata": {**metadata, "annotations": annotations},
            "subsets": deep_copy(subsets),
        }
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
        return {**current, "subsets": deep_copy(subsets)}

    message = f"Failed to update endpoint {namespace}/{name}: {{error}}"
    failed = warning_event("FailedToUpdateEndpoint", message)
    return [attach_events_to_api_write(plan_update(endpoints, mutate), on_failure=failed)]


def _labels_from_service(service: Service, own_labels: Mapping[str, str]) -> dict[str, str]:
    """Return the labels of a Service's Endpoints or EndpointSlices.

    They are the Service's labels, `own_labels`, and the label that marks a headless Service.
    """
    labels = {**labels_of(service), **own_labels}
    labels.pop(HEADLESS_LABEL, None)
    if service["spec"].get("clusterIP", "None") == "None":
        labels[HEADLESS_LABEL] = ""
    return labels


def _last_change_trigger_time(service: Service, pods: list[PodEndpoints]) -> str:
    """Return the latest readiness transition of the pods, or the creation time of the Service."""
    transitions = [pod.ready_transition_time for pod in pods]
    return max([service["metadata"]["creationTimestamp"], *transitions])
