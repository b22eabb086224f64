"""Checks the references of StatefulSets, Services, Ingresses, autoscalers and claims."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

from decube.apiserver.diagnosis.abilities.backends import find_loopback_listeners, targets_of
from decube.apiserver.diagnosis.abilities.hosts import find_obstacle, routes_of
from decube.apiserver.diagnosis.abilities.ingress_controllers import diagnose_controller
from decube.apiserver.diagnosis.findings import DiagnosedObjectRef, Finding
from decube.apiserver.diagnosis.mistakes.policies import check_ports_of_service
from decube.apiserver.diagnosis.mistakes.templates import find_missing, find_missing_key, mistake
from decube.kube import kinds, pods
from decube.kube.label_selectors import format_label_selector
from decube.kube.metadata import annotations_of, labels_of, name_of
from decube.model import https

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.apiserver.diagnosis.view import UserScopedLister
    from decube.kube import api
    from decube.kube.kinds import ResourceKind

_SCALABLE: Final[dict[str, ResourceKind]] = {
    kind.kind: kind for kind in (kinds.DEPLOYMENTS, kinds.STATEFUL_SETS, kinds.REPLICA_SETS)
}
_ISSUER_PREFIXES: Final = (https.ISSUER_KEY, "cert-manager.io/", "kubernetes.io/tls-acme")
_NAME_LABELS: Final = ("app", "app.kubernetes.io/name")
_BUILT_IN_SERVICES: Final = (("default", "kubernetes"), ("kube-system", "kube-dns"))


def check_stateful_set(
    view: UserScopedLister, subject: DiagnosedObjectRef, stateful_set: api.StatefulSet
) -> Iterator[Finding]:
    """Yield a finding if the Service that gives its pods their DNS names does not do so."""
    spec = stateful_set["spec"]
    target = DiagnosedObjectRef(kinds.SERVICES, subject.namespace, spec.get("serviceName", ""))
    cause, is_suspicion = find_missing(view, *target), False
    if target.name and view.may_read(*target) and (service := view.get(*target)):
        selector = service["spec"].get("selector") or {}
        if not _selects_pods_of(view, selector, stateful_set):
            message = f"selects other pods: {format_label_selector(selector)}"
            cause = Finding(target, "WrongSelector", message, "correct its selector")
        elif service["spec"].get("clusterIP") != "None":
            step = "create it again with `clusterIP: None`, if the pods need names"
            cause, is_suspicion = Finding(target, "NotHeadless", "is not headless", step), True
    if cause:
        finding = mistake(subject, "has no DNS names for its pods", cause)
        yield replace(finding, is_suspicion=is_suspicion)
    for claim in spec.get("volumeClaimTemplates", ()):
        name = claim["spec"].get("storageClassName") or ""
        if cause := find_missing(view, kinds.STORAGE_CLASSES, "", name):
            # Volumes that were made by hand can have a class without an object.
            yield replace(mistake(subject, "may get no new volumes", cause), is_suspicion=True)


def _selects_pods_of(
    view: UserScopedLister, selector: dict[str, str], stateful_set: api.StatefulSet
) -> bool:
    """Look at the pods too: controllers add labels, such as a pod's name or its role."""
    if selector.items() <= stateful_set["spec"]["template"]["metadata"].get("labels", {}).items():
        return True
    owned = view.list_owned_objects(kinds.PODS, stateful_set)
    return any(selector.items() <= labels_of(pod).items() for pod in owned)


def check_service(
    view: UserScopedLister, subject: DiagnosedObjectRef, service: api.Service
) -> Iterator[Finding]:
    """Yield a finding if a Service has neither selector nor endpoints, or is a broken alias."""
    spec = service["spec"]
    if spec.get("type") == "ExternalName":
        host = spec.get("externalName", "").removesuffix(".")
        match host.removesuffix(".cluster.local").split("."):
            case [name, namespace, "svc"]:
                if cause := find_missing(view, kinds.SERVICES, namespace, name):
                    yield mistake(subject, "is an alias of nothing", cause)
            case _:
                view.not_checked["its external name"] = None
    elif spec.get("selector"):
        yield from _check_listeners(view, subject, service)
        yield from _check_numbered_target_ports(view, subject, service)
    elif (
        (subject.namespace, subject.name) not in _BUILT_IN_SERVICES
        and view.can_check(kinds.ENDPOINT_SLICES, subject.namespace)
        and subject.name not in view.memoize(_services_with_slices, subject.namespace)
    ):
        step = "add a selector, or create an EndpointSlice for it"
        # Its endpoints may come later, but a pod with its name shows that a selector is missing.
        selectors = ({"matchLabels": {label: subject.name}} for label in _NAME_LABELS)
        has_pod = any(view.first_pod_matching(subject.namespace, item) for item in selectors)
        message = "has no selector and no endpoints"
        yield Finding(subject, "NoSelector", message, step, "warning", is_suspicion=not has_pod)


def _check_listeners(
    view: UserScopedLister, subject: DiagnosedObjectRef, service: api.Service
) -> Iterator[Finding]:
    for number, target in targets_of(view, service):
        for cause in find_loopback_listeners(view, target.pod):
            if cause.message == pods.describe_loopback_port(target.number, target.protocol):
                yield mistake(subject, f"is unreachable on the port {number}", cause)


def _services_with_slices(view: UserScopedLister, namespace: str) -> set[str | None]:
    slices = view.list_if_allowed(kinds.ENDPOINT_SLICES, namespace)
    return {labels_of(item).get("kubernetes.io/service-name") for item in slices}


def _check_numbered_target_ports(
    view: UserScopedLister, subject: DiagnosedObjectRef, service: api.Service
) -> Iterator[Finding]:
    """Yield a suspicion for an undeclared port among several. The rule reports if all are."""
    ports, selector = service["spec"].get("ports", []), {"matchLabels": service["spec"]["selector"]}
    if not ports[1:] or (pod := view.first_pod_matching(subject.namespace, selector)) is None:
        return
    containers = pods.regular_and_sidecar_containers(pod["spec"])
    declared = {port["containerPort"] for item in containers for port in item.get("ports", ())}
    for port in ports if declared else ():
        if isinstance(target := port.get("targetPort"), int) and target not in declared:
            message = f"targets the port {target}, which its pods do not declare"
            step = "correct its `targetPort`, or declare that port in the container"
            yield Finding(subject, "WrongTargetPort", message, step, "warning", is_suspicion=True)


def check_ingress(
    view: UserScopedLister, subject: DiagnosedObjectRef, ingress: api.Ingress
) -> Iterator[Finding]:
    """Yield a finding for a missing controller or TLS Secret, and for each route that fails."""
    spec, annotations = ingress["spec"], annotations_of(ingress)
    if finding := diagnose_controller(view, ingress):
        # A controller may still be starting, or be about to take an Ingress without a class.
        is_early = not spec.get("ingressClassName") or finding.reason == "ControllerUnavailable"
        yield replace(finding, is_suspicion=is_early and view.is_recently_created(ingress))
    is_issued = any(key.startswith(_ISSUER_PREFIXES) for key in annotations)
    for tls in () if https.ISSUER_KEY in annotations else spec.get("tls", ()):
        target = DiagnosedObjectRef(kinds.SECRETS, subject.namespace, tls.get("secretName", ""))
        if target.name and (cause := find_missing_key(view, target, ("tls.crt", "tls.key"))):
            yield replace(mistake(subject, "has no certificate", cause), is_suspicion=is_issued)
    for route in routes_of(ingress):
        causes = list(check_backend(view, route.service, route.port))
        if all(cause.is_suspicion for cause in causes):
            causes[:0] = filter(None, [find_obstacle(view, ingress, route)])
        for cause in causes:
            finding = mistake(subject, "has a failing backend", cause)
            is_own = cause.subject == subject
            yield cause if is_own else replace(finding, is_suspicion=cause.is_suspicion)


def check_backend(
    view: UserScopedLister, target: DiagnosedObjectRef, port: int | str | None
) -> Iterator[Finding]:
    """Yield the mistakes of a Service that concern one of its ports."""
    service: Any = view.get(*target) if view.can_check(*target) else None
    if service is not None:
        ports = service["spec"].get("ports", ())
        service["spec"]["ports"] = [
            item for item in ports if port in (item["port"], item.get("name"))
        ]
        yield from check_service(view, target, service)
        yield from check_ports_of_service(view, target, service)


def check_autoscaler(
    view: UserScopedLister, subject: DiagnosedObjectRef, scaler: api.HorizontalPodAutoscaler
) -> Iterator[Finding]:
    """Yield a finding if its target is missing, has a second autoscaler, or lacks requests."""
    reference = scaler["spec"]["scaleTargetRef"]
    kind = _SCALABLE.get(reference["kind"])
    if kind is None or reference.get("apiVersion", "apps/v1").partition("/")[0] != "apps":
        view.not_checked[f"its target of the kind {reference['kind']}"] = None
        return
    target = DiagnosedObjectRef(kind, subject.namespace, reference["name"])
    if cause := find_missing(view, *target):
        yield mistake(subject, "cannot scale", cause)
    scalers = view.memoize(_autoscalers_by_target, subject.namespace).get(target[::2], ())
    if other := next((name for name in scalers if name != subject.name), None):
        message = f"has the same target as the autoscaler {other}"
        yield Finding(subject, "AmbiguousSelector", message, "delete one of them", "warning")
    workload = view.get(*target) if view.may_read(*target) else None
    # Admission gives a pod default requests that its template lacks.
    pod = workload and view.first_pod_matching(subject.namespace, workload["spec"]["selector"])
    if pod and (lack := next(_missing_requests(scaler, pod), None)):
        step = "set `resources.requests`, from which the utilization is computed"
        yield mistake(subject, "cannot scale", Finding(target, "MissingRequests", lack, step))


def _autoscalers_by_target(
    view: UserScopedLister, namespace: str
) -> dict[tuple[object, ...], list[str]]:
    names: dict[tuple[object, ...], list[str]] = {}
    for scaler in view.list_if_allowed(kinds.HORIZONTAL_POD_AUTOSCALERS, namespace):
        reference = scaler["spec"]["scaleTargetRef"]
        key = _SCALABLE.get(reference["kind"]), reference["name"]
        names.setdefault(key, []).append(name_of(scaler))
    return names


def _missing_requests(scaler: api.HorizontalPodAutoscaler, pod: api.Pod) -> Iterator[str]:
    containers = pods.regular_and_sidecar_containers(pod["spec"])
    for metric in scaler["spec"].get("metrics", ()):
        source: Any = metric.get("resource") or metric.get("containerResource")
        if not source:
            continue
        name, resource = source.get("container"), source["name"]
        if name and all(container["name"] != name for container in containers):
            yield f"has no container {name}"
        is_set_for_pod = not name and resource in pod["spec"].get("resources", {}).get(
            "requests", {}
        )
        if source["target"].get("type") != "Utilization" or is_set_for_pod:
            continue
        for container in containers:
            requests = container.get("resources", {}).get("requests", {})
            if name in (None, container["name"]) and resource not in requests:
                yield f"has no request for {resource} in its container {container['name']}"


def check_claim(
    view: UserScopedLister, subject: DiagnosedObjectRef, claim: api.PersistentVolumeClaim
) -> Iterator[Finding]:
    """Yield a finding if a pending claim names a missing volume, or a missing claim to clone."""
    if claim["status"].get("phase") != "Pending":
        return
    cause = find_missing(view, kinds.PERSISTENT_VOLUMES, "", claim["spec"].get("volumeName", ""))
    source = claim["spec"].get("dataSource")
    if not cause and source and source["kind"] == subject.kind.kind:
        cause = find_missing(view, subject.kind, subject.namespace, source["name"])
    if cause:
        yield mistake(subject, "cannot be bound", cause)
