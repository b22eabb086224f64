"""Converts the pods that a Service selects to its endpoints and addresses."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple

from decube.controllers.endpoints.subsets import SubsetAddress
from decube.controllers.workloads.counts import omit_empty_fields
from decube.controllers.workloads.partial_pods import decode_partial_pod
from decube.kit.net.ip_families import IPV4, first_of_family
from decube.kube.kinds import PODS
from decube.kube.metadata import is_terminating, name_of, namespace_of, object_reference
from decube.kube.pods import find_named_port, is_ready, is_terminal, ready_condition
from decube.model.selector import Selector

if TYPE_CHECKING:
    from decube.controllers.runtime.snapshot import CachedObject, CacheSnapshot
    from decube.kube.api import Endpoint, EndpointAddress, EndpointHints, EndpointPort, Pod, Service


class PodEndpoints(NamedTuple):
    """A pod's endpoints and ports for one Service. Cached across reconciliations: do not mutate."""

    node_name: str
    ready_transition_time: str
    ports: list[EndpointPort]
    by_ip_family: dict[str, Endpoint]
    """For EndpointSlices, without the zone and hints, which depend on the node."""
    subset_address: SubsetAddress | None
    """For the Endpoints object."""


def list_pod_endpoints(service: Service, snapshot: CacheSnapshot) -> list[PodEndpoints]:
    """Return the endpoints of the selected pods that have an IP address and have not finished."""
    selector = Selector.equal_to(service["spec"]["selector"])
    pods = snapshot.list_undecoded_by_selector(PODS, namespace_of(service), selector)
    return [*filter(None, snapshot.get_or_compute_summaries(_PodEndpointsBuilder(service), pods))]


def with_zone_and_hints(endpoint: Endpoint, distribution: str | None, zone: str) -> Endpoint:
    """Return an endpoint with its node's `zone` and the `hints` for `trafficDistribution`."""
    if zone:
        endpoint = {**endpoint, "zone": zone}
    if not distribution or not endpoint["conditions"]["ready"]:
        return endpoint
    hints: EndpointHints = {"forZones": [{"name": zone}]} if zone else {}
    if distribution == "PreferSameNode" and "nodeName" in endpoint:
        hints["forNodes"] = [{"name": endpoint["nodeName"]}]
    return {**endpoint, "hints": hints} if hints else endpoint


@dataclass(frozen=True)
class _PodEndpointsBuilder:
    """Builds a pod's endpoints. Compared by Service, so results stay cached until that changes."""

    service: Service = field(hash=False)

    def __call__(self, cached: CachedObject[Pod]) -> PodEndpoints | None:
        service, pod = self.service, decode_partial_pod(cached)
        if is_terminal(pod) or not (ips := _pod_ips(pod)):
            return None
        ports = _resolve_target_ports(service, pod)
        return PodEndpoints(
            node_name=pod["spec"].get("nodeName", ""),
            ready_transition_time=ready_condition(pod).get("lastTransitionTime") or "",
            ports=ports,
            by_ip_family={
                family: _pod_to_endpoint(pod, ip, service)
                for family in service_ip_families(service)
                if (ip := first_of_family(ips, family))
            },
            subset_address=_pod_to_subset_address(pod, ports, service),
        )


def _pod_to_endpoint(pod: Pod, ip: str, service: Service) -> Endpoint:
    """Return the EndpointSlice endpoint for a pod, with its conditions, like `podToEndpoint`."""
    is_serving = is_ready(pod)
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
        "nodeName": pod["spec"].get("nodeName", ""),
    }
    return omit_empty_fields(endpoint)


def _pod_to_subset_address(
    pod: Pod, ports: list[EndpointPort], service: Service
) -> SubsetAddress | None:
    """Return a pod's address for the Endpoints object, which has only the primary IP family."""
    spec = service["spec"]
    publishes_not_ready = bool(spec.get("publishNotReadyAddresses"))
    is_portless = spec.get("clusterIP") == "None" and "ports" not in spec
    ip = first_of_family(_pod_ips(pod), service_ip_families(service)[0])
    if not ip or not (ports or is_portless) or (is_terminating(pod) and not publishes_not_ready):
        return None
    address: EndpointAddress = {
        "ip": ip,
        "hostname": _endpoint_hostname(pod, service),
        "nodeName": pod["spec"].get("nodeName", ""),
        "targetRef": object_reference(pod),
    }
    return SubsetAddress(
        omit_empty_fields(address),
        [omit_empty_fields(port) for port in ports],
        publishes_not_ready or is_ready(pod),
    )


def service_ip_families(service: Service) -> list[str]:
    """Return the IP families of a Service, the primary one first."""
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
        number = target if isinstance(target, int) else find_named_port(pod, target, protocol)
        if number is not None:
            ports.append(
                {"name": service_port.get("name", ""), "port": number, "protocol": protocol}
            )
            if "appProtocol" in service_port:
                ports[-1]["appProtocol"] = service_port["appProtocol"]
    return ports
