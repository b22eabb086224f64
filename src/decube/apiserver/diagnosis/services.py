"""Diagnoses Services, and the Ingresses, APIServices and webhooks that send requests to them."""

from __future__ import annotations

from itertools import chain
from typing import TYPE_CHECKING, Any, Final

from decube.apiserver.diagnosis import workloads
from decube.apiserver.diagnosis.abilities.hosts import routes_of
from decube.apiserver.diagnosis.findings import DiagnosedObjectRef, Finding
from decube.apiserver.diagnosis.pods import diagnose_first_failing_pod
from decube.kube import kinds, pods
from decube.kube.conditions import find_condition
from decube.kube.docker.compose_networks import APPLICATION_LABEL, has_names
from decube.kube.label_selectors import format_label_selector
from decube.kube.metadata import labels_of
from decube.kube.networks import has_built_in_load_balancer, is_exposed_service, uses_address_pool
from decube.model.virtual_addresses import POOL_CONDITION

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from decube.apiserver.diagnosis.view import UserScopedLister
    from decube.kube import api
    from decube.kube.kinds import ResourceKind

INGRESSES: Final = kinds.built_in_kind("networking.k8s.io/v1", "Ingress")
WEBHOOK_CONFIGURATIONS: Final[tuple[ResourceKind, ...]] = (
    kinds.MUTATING_WEBHOOK_CONFIGURATIONS,
    kinds.VALIDATING_WEBHOOK_CONFIGURATIONS,
)
SELECTABLE_WORKLOADS: Final[
    Mapping[ResourceKind, Callable[[UserScopedLister, Any], Finding | None]]
] = {
    kinds.DEPLOYMENTS: workloads.diagnose_deployment,
    kinds.STATEFUL_SETS: workloads.diagnose_stateful_set,
    kinds.DAEMON_SETS: workloads.diagnose_daemon_set,
}
"""The rules that can explain why a Service has no pods at all."""
_SYNC_FAILED: Final = "SyncLoadBalancerFailed"


def diagnose_service_and_load_balancer(
    view: UserScopedLister, service: api.Service
) -> Finding | None:
    """Also check the load balancer, which does not matter for the backend of an Ingress."""
    if has_names(service):
        return None  # Its port is a placeholder, and the Service of its first name has its pods.
    finding = _diagnose_load_balancer(view, service) or diagnose_service(view, service)
    is_name = APPLICATION_LABEL in labels_of(service) and not is_exposed_service(service["spec"])
    if finding and finding.reason == "NoMatchingPods" and is_name:
        return None  # A service that runs once has a name too, and soon no pod.
    return finding


def _diagnose_load_balancer(view: UserScopedLister, service: api.Service) -> Finding | None:
    """Return a finding if a port is reserved, or if older Services have all its ports.

    An event outlasts its cause, so it only explains a missing address.
    """
    if not has_built_in_load_balancer(service) or service["spec"].get("loadBalancerClass"):
        return None
    if uses_address_pool(service):
        return _diagnose_pool_address(service)
    is_pending = not service.get("status", {}).get("loadBalancer", {}).get("ingress")
    event = view.last_warning_event_message(service, _SYNC_FAILED) if is_pending else ""
    for port in service["spec"].get("ports", ()):
        number, protocol = port["port"], port.get("protocol", "TCP")
        if purpose := view.reserved_addresses().find_on_all_machines(protocol, number):
            cause = f"it is reserved for {purpose}"
        elif f"has port {number}/{protocol} " in event:
            cause = "an older Service has it"
        else:
            continue
        return Finding(
            DiagnosedObjectRef.from_object(kinds.SERVICES, service),
            _SYNC_FAILED,
            f"has no load balancer on the port {_format_port(number, protocol)}: {cause}",
            "use another port, or an Ingress",
        )
    return None


def _diagnose_pool_address(service: api.Service) -> Finding | None:
    condition = find_condition(service["status"]["conditions"], POOL_CONDITION)
    if condition["status"] == "True":
        return None
    cause, _, step = condition.get("message", "").rpartition(": ")
    subject = DiagnosedObjectRef.from_object(kinds.SERVICES, service)
    return Finding(subject, condition.get("reason", ""), f"lacks an address: {cause}", step)


def diagnose_service(view: UserScopedLister, service: api.Service) -> Finding | None:
    """Return a finding if a Service's selector or `targetPort` reaches no ready pod."""
    subject, spec = DiagnosedObjectRef.from_object(kinds.SERVICES, service), service["spec"]
    if not (selector := spec.get("selector")) or spec.get("type") == "ExternalName":
        return None
    pod = next(view.list_active_pods_matching(subject.namespace, selector, is_ready=True), None)
    if pod is not None:
        return _diagnose_target_ports(service, pod)
    finding = Finding(subject, "NoEndpoints", "has no endpoints")
    unready = view.list_active_pods_matching(subject.namespace, selector, is_ready=False)
    if (pod := next(unready, None)) is not None:
        if spec.get("publishNotReadyAddresses"):
            return _diagnose_target_ports(service, pod)
        finding = finding.with_cause(
            lambda: diagnose_first_failing_pod(view, chain([pod], unready))
        )
        return finding if finding.cause else None
    if owners := list(_diagnose_workloads_behind_service(view, subject.namespace, selector)):
        finding = finding.with_cause(lambda: next(filter(None, owners), None))
        return finding if finding.cause else None  # They are starting, or scaled to zero.
    message = f"has no endpoints: no pod has the labels {format_label_selector(selector)}"
    step = f"compare its selector with `decube get pods -n {subject.namespace} --show-labels`"
    return Finding(subject, "NoMatchingPods", message, step)


def _diagnose_workloads_behind_service(
    view: UserScopedLister, namespace: str, selector: dict[str, str]
) -> Iterator[Finding | None]:
    """Diagnose each workload whose pod template matches a Service's selector."""
    for kind, rule in SELECTABLE_WORKLOADS.items():
        if view.may_read(kind, namespace, ""):
            for workload in view.workloads_matching_pod_selector(kind, namespace, selector):
                yield rule(view, workload)


def _diagnose_target_ports(service: api.Service, pod: api.Pod) -> Finding | None:
    """Return a finding if a Service's `targetPort` is not among a pod's container ports.

    A port number is only a warning, because a container can listen on an undeclared port.
    """
    containers = pods.regular_and_sidecar_containers(pod["spec"])
    ports = [port for container in containers for port in container.get("ports", ())]
    declared = {
        (value, port.get("protocol", "TCP"))
        for port in ports
        for value in (port["containerPort"], port.get("name"))
    }
    targets = [
        (port.get("targetPort", port["port"]), port.get("protocol", "TCP"))
        for port in service["spec"].get("ports", ())
    ]
    unknown = [target for target in targets if target not in declared]
    names = [
        (target, protocol)
        for target, protocol in targets
        if isinstance(target, str) and pods.find_named_port(pod, target, protocol) is None
    ]
    if not names and not (ports and unknown and unknown == targets):
        return None
    offered = ", ".join(
        _format_port(port.get("name", port["containerPort"]), port.get("protocol", "TCP"))
        for port in ports
    )
    return Finding(
        DiagnosedObjectRef.from_object(kinds.SERVICES, service),
        "WrongTargetPort",
        f"targets the port {_format_port(*(names or unknown)[0])}, "
        f"but its pods declare {offered or 'none'}",
        "correct its `targetPort`, or declare that port in the container",
        "error" if names else "warning",
    )


def _format_port(port: int | str, protocol: str) -> str:
    return str(port) if protocol == "TCP" else f"{port}/{protocol}"


def diagnose_ingress(view: UserScopedLister, ingress: api.Ingress) -> Finding | None:
    """Return a finding if an Ingress's Service is missing, lacks the port or has no endpoints."""
    for route in routes_of(ingress):
        _, namespace, name = route.service
        if cause := _diagnose_backend_service(view, namespace, name, route.port):
            message = "has a failing backend"
            return Finding(route.ingress, "BackendUnavailable", message, cause=cause)
    return None


def diagnose_api_service(view: UserScopedLister, api_service: api.APIService) -> Finding | None:
    """Return a finding if an APIService is not available."""
    available = find_condition(api_service.get("status", {}).get("conditions"), "Available")
    if available.get("status") != "False":
        return None
    subject = DiagnosedObjectRef.from_object(kinds.API_SERVICES, api_service)
    target = api_service["spec"]["service"]
    message = f"is not available: {available.get('message')}"
    step = f"repair its server, or run `decube delete {subject}`"
    return Finding(subject, available.get("reason", "Unavailable"), message, step).with_cause(
        lambda: _diagnose_backend_service(
            view, target["namespace"], target["name"], target.get("port", 443)
        )
    )


def diagnose_webhook_configuration(
    kind: ResourceKind,
    view: UserScopedLister,
    configuration: api.MutatingWebhookConfiguration | api.ValidatingWebhookConfiguration,
) -> Finding | None:
    """Return a finding if the Service of an admission webhook is missing or has no endpoints."""
    subject, skipped = DiagnosedObjectRef.from_object(kind, configuration), None
    step = f"repair the webhook's server; if it was uninstalled, run `decube delete {subject}`"
    for webhook in configuration.get("webhooks", ()):
        if not (target := webhook["clientConfig"].get("service")) or not webhook.get("rules"):
            continue
        cause = _diagnose_backend_service(
            view, target["namespace"], target["name"], target.get("port", 443), step
        )
        if cause is None or cause.severity != "error":
            continue
        if webhook.get("failurePolicy") != "Ignore":
            message = f"rejects all requests for the webhook {webhook['name']}"
            return Finding(subject, "WebhookUnavailable", message, step, cause=cause)
        message = f"admits requests without the webhook {webhook['name']}"
        skipped = Finding(subject, "WebhookUnavailable", message, step, "warning", cause=cause)
    return skipped


def _diagnose_backend_service(
    view: UserScopedLister, namespace: str, name: str, port: int | str, hint_if_missing: str = ""
) -> Finding | None:
    subject = DiagnosedObjectRef(kinds.SERVICES, namespace, name)
    service = view.get(kinds.SERVICES, namespace, name)
    if service is None:
        return view.diagnose_missing_object(subject, hint_if_missing)
    ports = service["spec"].get("ports", ())
    if ports and all(
        port not in (service_port["port"], service_port.get("name")) for service_port in ports
    ):
        return Finding(subject, "NoSuchPort", f"has no port {port}", "correct the backend's port")
    return diagnose_service(view, service)
