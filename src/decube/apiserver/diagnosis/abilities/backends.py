"""Follows the port of a Service to the pods that get its requests."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from decube.apiserver.diagnosis.abilities.network import PodPort
from decube.apiserver.diagnosis.abilities.workloads import workload_of
from decube.apiserver.diagnosis.findings import DiagnosedObjectRef, Finding
from decube.kube import kinds, pods
from decube.kube.docker.compose_networks import forwards_all_ports
from decube.kube.label_selectors import format_label_selector
from decube.kube.metadata import labels_of, name_of, namespace_of, uid_of
from decube.kube.networks import SERVICE_NAME

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.apiserver.diagnosis.view import UserScopedLister
    from decube.kube import api


class Backend(NamedTuple):
    """Where the requests to one port of a Service go: to pods, or else to `addresses`."""

    service: DiagnosedObjectRef
    targets: dict[DiagnosedObjectRef, PodPort]
    """One ready pod of each workload."""
    addresses: frozenset[str] = frozenset()
    """An external name, or the endpoints of a Service without a selector."""


def ports_of(service: api.Service) -> list[api.ServicePort]:
    """Return the ports of a Service. For one that passes on all, that is the port 0."""
    ports = service["spec"].get("ports")
    return [{"port": 0}] if not ports or forwards_all_ports(service) else ports


def target_in(pod: api.Pod, service: api.Service, port: api.ServicePort) -> PodPort | None:
    """Return the port of a pod to which a Service's port leads; None for an unknown name."""
    target, protocol = port.get("targetPort", port["port"]), port.get("protocol", "TCP")
    number = pods.find_named_port(pod, target, protocol) if isinstance(target, str) else target
    return None if number is None else PodPort(number, protocol, pod, name_of(service))


def find_backend(
    view: UserScopedLister, subject: DiagnosedObjectRef, port: int | str, protocol: str = "TCP"
) -> Backend | Finding:
    """Return where the port of a Service leads, or why it leads nowhere."""
    if (service := view.get(*subject)) is None:
        return view.diagnose_missing_object(subject)
    spec = service["spec"]
    if spec.get("type") == "ExternalName":
        return Backend(subject, {}, frozenset([spec.get("externalName", "")]))
    if (own := _find_port(service, port, protocol)) is None:
        return Finding(subject, "NoSuchPort", f"has no port {port}", "correct the port")
    if not spec.get("selector"):
        addresses = view.memoize(_manual_endpoints, subject.namespace).get(subject.name)
        missing = Finding(subject, "NoEndpoints", "has no selector and no endpoints", "add one")
        return Backend(subject, {}, frozenset(addresses)) if addresses else missing
    return _find_pods(view, subject, service, own)


def _find_port(service: api.Service, port: int | str, protocol: str) -> api.ServicePort | None:
    for own in ports_of(service):
        if not own["port"]:
            return {"port": port if isinstance(port, int) else 0}
        if port in (own["port"], own.get("name")) and own.get("protocol", "TCP") == protocol:
            return own
    return None


def _find_pods(
    view: UserScopedLister, subject: DiagnosedObjectRef, service: api.Service, own: api.ServicePort
) -> Backend | Finding:
    ready = view.memoize(_ready_pods, subject)
    found = {workload: target_in(pod, service, own) for workload, pod in ready.items()}
    if targets := {workload: target for workload, target in found.items() if target}:
        return Backend(subject, targets)
    if ready:
        message = f"targets the port {own.get('targetPort')}, which its pods do not declare"
        return Finding(subject, "WrongTargetPort", message, "correct its `targetPort`")
    labels = format_label_selector(service["spec"]["selector"])
    message = f"has no endpoints: no ready pod has the labels {labels}"
    return Finding(subject, "NoEndpoints", message, "check its selector, and its workload")


def compare_backends(before: Backend, after: Backend) -> Finding | None:
    """Return a finding if requests go elsewhere. It is a suspicion if they may succeed there."""
    subject, step = after.service, "check that this is intended"
    for workload, new in after.targets.items():
        if (old := before.targets.get(workload)) is None:
            message = f"sends requests to {workload.kind.singular}/{workload.name}, which got none"
            return Finding(subject, "Redirected", message, step, is_suspicion=True)
        if _is_declared(old) and not _is_declared(new):
            message = f"targets the port {new}, which its pods do not declare"
            step = "correct its `targetPort`, or declare that port in the container"
            return Finding(subject, "WrongTargetPort", message, step)
        has_moved = uid_of(old.pod) != uid_of(new.pod) and _is_declared(new)
        if old.number != new.number and not has_moved:
            message = f"sends requests to the port {new} of its pods, not to {old}"
            return Finding(subject, "Redirected", message, step, is_suspicion=True)
    if after.addresses - before.addresses:
        message = f"sends requests to {min(after.addresses - before.addresses)}, which got none"
        return Finding(subject, "Redirected", message, step, is_suspicion=True)
    return None


def find_loopback_listeners(view: UserScopedLister, pod: api.Pod) -> Iterator[Finding]:
    """Yield what the pod's agent has reported since the last start of a container."""
    statuses = pod.get("status", {}).get("containerStatuses", ())
    starts = (item.get("state", {}).get("running", {}).get("startedAt") or "" for item in statuses)
    last_start = max(starts, default="")
    for event in view.warning_events(pod, pods.LOOPBACK_REASON):
        if event.last_time >= last_start:
            subject = DiagnosedObjectRef.from_object(kinds.PODS, pod)
            step = "let the program listen on 0.0.0.0, so that other pods can connect"
            yield Finding(subject, event.reason, event.message, step, "warning")


def is_served_by(service: api.Service, pod: api.Pod) -> bool:
    """Return whether a pod is among those of a Service."""
    selector = service["spec"].get("selector") or {}
    return namespace_of(pod) == namespace_of(service) and selector.items() <= labels_of(pod).items()


def targets_of(view: UserScopedLister, service: api.Service) -> Iterator[tuple[int, PodPort]]:
    """Yield each numbered port of a Service with its target in one pod, ready or not."""
    if not (selector := service["spec"].get("selector")):
        return
    pod = view.first_pod_matching(namespace_of(service), {"matchLabels": selector})
    for port in ports_of(service):
        if pod and port["port"] and (target := target_in(pod, service, port)):
            yield port["port"], target


def _is_declared(port: PodPort) -> bool:
    containers = pods.regular_and_sidecar_containers(port.pod["spec"])
    return any(
        (item["containerPort"], item.get("protocol", "TCP")) == (port.number, port.protocol)
        for container in containers
        for item in container.get("ports", ())
    )


def _ready_pods(
    view: UserScopedLister, subject: DiagnosedObjectRef
) -> dict[DiagnosedObjectRef, api.Pod]:
    spec = (view.get(*subject) or {})["spec"]
    found: dict[DiagnosedObjectRef, api.Pod] = {}
    for pod in view.pods_matching(subject.namespace, {"matchLabels": spec["selector"]}):
        is_published = pods.is_ready(pod) or spec.get("publishNotReadyAddresses")
        if is_published and pods.is_active(pod):
            found.setdefault(workload_of(pod), pod)
    return found


def _manual_endpoints(view: UserScopedLister, namespace: str) -> dict[str, set[str]]:
    by_service: dict[str, set[str]] = {}
    for part in view.list_if_allowed(kinds.ENDPOINT_SLICES, namespace):
        ports = sorted(port.get("port") or 0 for port in part.get("ports") or ())
        suffix = "".join(f":{number}" for number in ports)
        by_service.setdefault(labels_of(part).get(SERVICE_NAME, ""), set()).update(
            address + suffix
            for endpoint in part.get("endpoints") or ()
            if endpoint.get("conditions", {}).get("ready") is not False
            for address in endpoint["addresses"]
        )
    return by_service
