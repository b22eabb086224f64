"""Checks the references of a pod or pod template, and whether admission would still accept it."""

from __future__ import annotations

from difflib import get_close_matches
from itertools import islice
from typing import TYPE_CHECKING, Any, Final, NamedTuple, cast

from decube.apiserver.diagnosis.abilities.replacement import ADMISSION_CHECKS_MAX
from decube.apiserver.diagnosis.findings import DiagnosedObjectRef, Finding
from decube.kit.text import join_abbreviated
from decube.kube import kinds, pods
from decube.kube.devices.claims import device_requests_of
from decube.kube.metadata import labels_of, name_of
from decube.kube.service_accounts import is_token_volume
from decube.registry.admission.plugins.limit_ranger import find_limit_range_violation
from decube.registry.admission.plugins.pod_security import describe_enforced_violation
from decube.registry.quotas.enforcer import describe_missing_requests_and_limits

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

    from decube.apiserver.diagnosis.view import UserScopedLister
    from decube.kube import api
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object

_NAMES_MAX: Final = 5
_SIMILAR_CANDIDATES_MAX: Final = 100
_PULL_SECRET_TYPES: Final = ("kubernetes.io/dockerconfigjson", "kubernetes.io/dockercfg")
_PROBES: Final = ("startupProbe", "livenessProbe", "readinessProbe")


class Template(NamedTuple):
    """A pod, or the pod that a workload would create. Findings are about `subject`."""

    subject: DiagnosedObjectRef
    pod: api.Pod

    @property
    def namespace(self) -> str:
        """The namespace of the pod."""
        return self.subject.namespace

    def cannot_start(self, cause: Finding) -> Finding:
        """Return the finding that the next container or pod would not start."""
        is_pod = self.subject.kind is kinds.PODS
        message = f"cannot start new {'containers' if is_pod else 'pods'}"
        return mistake(self.subject, message, cause)


class _ConfigReference(NamedTuple):
    kind: ResourceKind
    name: str
    keys: tuple[str, ...] = ()
    is_file: bool = False


def mistake(subject: DiagnosedObjectRef, message: str, cause: Finding) -> Finding:
    """Return a warning that has the reason of its cause."""
    return Finding(subject, cause.reason, message, severity="warning", cause=cause)


def find_missing(
    view: UserScopedLister, kind: ResourceKind, namespace: str, name: str
) -> Finding | None:
    """Return a finding if a name is set, and the user may know that it has no object."""
    if not name or not view.can_check(kind, namespace, name) or view.has(kind, namespace, name):
        return None
    return view.diagnose_missing_object(DiagnosedObjectRef(kind, namespace, name))


def find_missing_key(
    view: UserScopedLister, target: DiagnosedObjectRef, keys: Iterable[str], *, is_file: bool = True
) -> Finding | None:
    """Return a finding if a ConfigMap or Secret is missing, or lacks one of the keys."""
    if missing := find_missing(view, *target):
        return missing
    if not keys or (present := view.keys_of(target, with_binary=is_file)) is None:
        return None
    if (key := next((key for key in keys if key not in present), None)) is None:
        return None
    candidates = {name.lower(): name for name in islice(present, _SIMILAR_CANDIDATES_MAX)}
    similar = get_close_matches(key.lower(), candidates, 1)
    step = f"use the key {candidates[similar[0]]}" if similar else "correct the reference"
    message = f"has no key {key}; it has {join_abbreviated(list(present), _NAMES_MAX) or 'none'}"
    return Finding(target, "KeyNotFound", message, f"{step}, or add the key {key}")


def check_references(view: UserScopedLister, template: Template) -> Iterator[Finding]:
    """Yield a finding for each missing ConfigMap, Secret, key, claim, account and class."""
    spec, namespace = template.pod["spec"], template.namespace
    # Lazily, since the search for similar keys is slow, and only the first findings are used.
    for kind, name, keys, is_file in dict.fromkeys(_required_config(spec)):
        target = DiagnosedObjectRef(kind, namespace, name)
        if cause := find_missing_key(view, target, keys, is_file=is_file):
            yield template.cannot_start(cause)
    causes = []
    for volume in spec.get("volumes", ()):
        claim = volume.get("persistentVolumeClaim", {}).get("claimName", "")
        causes.append(find_missing(view, kinds.PERSISTENT_VOLUME_CLAIMS, namespace, claim))
    if template.subject.kind is not kinds.PODS:  # A pod has passed admission.
        account = spec.get("serviceAccountName", "")
        causes += (
            find_missing(view, kinds.SERVICE_ACCOUNTS, namespace, account),
            find_missing(view, kinds.RUNTIME_CLASSES, "", spec.get("runtimeClassName", "")),
        )
        causes += _missing_device_references(view, namespace, spec)
        if not (priority := spec.get("priorityClassName", "")).startswith("system-"):
            causes.append(find_missing(view, kinds.PRIORITY_CLASSES, "", priority))
    yield from map(template.cannot_start, filter(None, causes))


def _missing_device_references(
    view: UserScopedLister, namespace: str, spec: api.PodSpec
) -> Iterator[Finding | None]:
    """Check the ResourceClaims and templates of a workload's pods, and the classes in them."""
    for entry in spec.get("resourceClaims", ()):
        kind, name = kinds.RESOURCE_CLAIMS, entry.get("resourceClaimName", "")
        if not name:
            kind, name = kinds.RESOURCE_CLAIM_TEMPLATES, entry.get("resourceClaimTemplateName", "")
        yield find_missing(view, kind, namespace, name)
        source = view.get(kind, namespace, name) if view.may_read(kind, namespace, name) else None
        claim = (source or {}).get("spec", {})
        for _, request in device_requests_of(claim.get("spec", claim)):
            yield find_missing(view, kinds.DEVICE_CLASSES, "", request.get("deviceClassName", ""))


def _required_config(spec: api.PodSpec) -> Iterator[_ConfigReference]:
    containers = pods.init_and_regular_containers(spec)
    mounted = {mount["name"] for item in containers for mount in item.get("volumeMounts", ())}
    sources: list[Mapping[str, Any]] = []
    for container in containers:
        sources += container.get("envFrom", ())
        sources += (variable.get("valueFrom") or {} for variable in container.get("env", ()))
    for volume in spec.get("volumes", ()):
        if volume["name"] in mounted and not is_token_volume(volume):
            sources += (volume, volume.get("csi", {}))
            sources += volume.get("projected", {}).get("sources") or ()
    for source in sources:
        for field, reference in source.items():
            is_secret = field.startswith("secret") or field == "nodePublishSecretRef"
            if (is_secret or field.startswith("configMap")) and not reference.get("optional"):
                items = reference.get("items") or ([reference] if "key" in reference else ())
                yield _ConfigReference(
                    kinds.SECRETS if is_secret else kinds.CONFIG_MAPS,
                    reference.get("name") or reference.get("secretName", ""),
                    tuple(item["key"] for item in items),
                    is_file=not field.endswith("Ref"),
                )


def check_pull_secrets(view: UserScopedLister, template: Template) -> Iterator[Finding]:
    """Yield a finding for each pull secret of a pod, or else of its account, that has no login."""
    spec, namespace = template.pod["spec"], template.namespace
    references, name = spec.get("imagePullSecrets"), spec.get("serviceAccountName") or "default"
    if not references and view.may_read(kinds.SERVICE_ACCOUNTS, namespace, name):
        account = view.get(kinds.SERVICE_ACCOUNTS, namespace, name) or {}
        references = account.get("imagePullSecrets")
    return check_registry_logins(view, template.subject, references or ())


def check_registry_logins(
    view: UserScopedLister,
    subject: DiagnosedObjectRef,
    references: Iterable[api.LocalObjectReference],
) -> Iterator[Finding]:
    """Yield a finding for each of `imagePullSecrets` that is missing or has another type."""
    for name in dict.fromkeys(reference.get("name", "") for reference in references):
        target = DiagnosedObjectRef(kinds.SECRETS, subject.namespace, name)
        cause = find_missing(view, *target)
        if not cause and target.name and view.keys_of(target) is not None:
            secret_type = (view.get(*target) or {}).get("type", "Opaque")
            if secret_type not in _PULL_SECRET_TYPES:
                message = f"has the type {secret_type}, not {_PULL_SECRET_TYPES[0]}"
                step = "create it again with `kubectl create secret docker-registry`"
                cause = Finding(target, "WrongSecretType", message, step)
        if cause:
            yield mistake(subject, "has a pull secret without a login", cause)


def check_probe_ports(_: UserScopedLister, template: Template) -> Iterator[Finding]:
    """Yield a finding for each probe on an undeclared port. A number is only a suspicion."""
    for container in pods.regular_and_sidecar_containers(template.pod["spec"]):
        ports = container.get("ports", ())
        declared = [port.get("name") or str(port["containerPort"]) for port in ports]
        known = {*declared, *(str(port["containerPort"]) for port in ports)}
        for name in _PROBES:
            probe = cast("Object", container).get(name, {})
            action = probe.get("httpGet") or probe.get("tcpSocket") or probe.get("grpc") or {}
            port = str(action.get("port", ""))
            if port and port not in known and (ports or not port.isdecimal()):
                yield Finding(
                    template.subject,
                    "WrongProbePort",
                    f"has a {name} on the port {port}, but its container {container['name']} "
                    f"declares {', '.join(declared) or 'none'}",
                    "correct the probe's port, or declare that port in the container",
                    "warning",
                    is_suspicion=port.isdecimal(),
                )


def check_admission(view: UserScopedLister, template: Template) -> Iterator[Finding]:
    """Yield what would reject a workload's next pod: Pod Security, a LimitRange or a quota."""
    if template.subject.kind is kinds.PODS or not (causes := list(_rejections(view, template))):
        return
    # Mutating admission may add what the template lacks. An existing pod shows that.
    labels = labels_of(template.pod)
    if labels and (pod := view.first_pod_matching(template.namespace, {"matchLabels": labels})):
        confirmed = {cause.subject for cause in _rejections(view, template._replace(pod=pod))}
        causes = [cause for cause in causes if cause.subject in confirmed]
    yield from map(template.cannot_start, causes)


def _rejections(view: UserScopedLister, template: Template) -> Iterator[Finding]:
    containers = len(pods.init_and_regular_containers(template.pod["spec"]))
    if containers > ADMISSION_CHECKS_MAX:
        return
    namespace = DiagnosedObjectRef(kinds.NAMESPACES, "", template.namespace)
    stored = view.get(*namespace) if view.may_read(*namespace) else None
    labels = labels_of(stored) if stored else {}
    if violation := describe_enforced_violation(labels, template.pod):
        step = "change the template's securityContext, or the level of the namespace"
        yield Finding(namespace, "PodSecurity", f"enforces {violation}", step)
    ranges = view.list_if_allowed(kinds.LIMIT_RANGES, template.namespace)
    limits = sum(len(item["spec"].get("limits") or ()) for item in ranges)
    has_quotas = view.list_if_allowed(kinds.RESOURCE_QUOTAS, template.namespace)
    if not (limits or has_quotas) or containers * limits > ADMISSION_CHECKS_MAX:
        return
    pod, limit_range, violation = find_limit_range_violation(template.pod, ranges)
    if limit_range is not None:
        subject = DiagnosedObjectRef.from_object(kinds.LIMIT_RANGES, limit_range)
        step = "change the containers' `resources`, or the LimitRange"
        yield Finding(subject, "LimitRangeViolated", f"rejects the pods: {violation}", step)
    if view.may_read(kinds.LIMIT_RANGES, template.namespace, ""):  # They have the defaults.
        yield from _quotas_that_need_resources(view, template, pod)


def _quotas_that_need_resources(
    view: UserScopedLister, template: Template, pod: api.Pod
) -> Iterator[Finding]:
    for quota in view.list_if_allowed(kinds.RESOURCE_QUOTAS, template.namespace):
        spec = quota.get("spec", {})
        if spec.get("scopes") or spec.get("scopeSelector"):
            continue
        if missing := describe_missing_requests_and_limits(pod["spec"], list(spec.get("hard", ()))):
            yield Finding(
                DiagnosedObjectRef(kinds.RESOURCE_QUOTAS, template.namespace, name_of(quota)),
                "ResourcesRequired",
                f"requires {missing}",
                "set these `resources`, or give the namespace a LimitRange with defaults",
            )
