"""The PodSecurity admission plugin: namespace labels select a Pod Security Standard.

    pod-security.kubernetes.io/enforce: baseline
    pod-security.kubernetes.io/warn: restricted
    pod-security.kubernetes.io/warn-version: v1.30

Only pods are rejected. Workload templates get warnings, and so does a namespace whose existing pods
violate its new level. The `audit` mode writes to the log.
"""

from __future__ import annotations

import re
import sys
from typing import TYPE_CHECKING, Final, NamedTuple, cast

import structlog

from decube.kit.offload import offload
from decube.kube.errors import forbidden, invalid
from decube.kube.field_errors import FieldErrorList
from decube.kube.kinds import NAMESPACES, PODS
from decube.kube.metadata import Object, labels_of, name_of
from decube.kube.pods import all_containers
from decube.registry.cpu_cost import estimate_validation_cpu_cost
from decube.registry.storage.rows import decode_stored_object

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Mapping

    from decube.kube.api import Pod
    from decube.kube.kinds import ResourceKind
    from decube.registry.admission.attributes import AdmissionAttributes
    from decube.registry.admission.plugins.pod_security_standards import PodSecurityViolation
    from decube.registry.cache.listers import ObjectLister

_PREFIX: Final = "pod-security.kubernetes.io/"
_LEVELS: Final = ("privileged", "baseline", "restricted")
_VERSION: Final = re.compile(r"latest|v1\.(0|[1-9][0-9]*)")
_TEMPLATE: Final = ("spec", "template")
_POD_TEMPLATE_PATHS: Final[Mapping[str, tuple[str, ...]]] = {
    "pods": (),
    "podtemplates": ("template",),
    "replicationcontrollers": _TEMPLATE,
    "daemonsets.apps": _TEMPLATE,
    "deployments.apps": _TEMPLATE,
    "replicasets.apps": _TEMPLATE,
    "statefulsets.apps": _TEMPLATE,
    "jobs.batch": _TEMPLATE,
    "cronjobs.batch": ("spec", "jobTemplate", *_TEMPLATE),
}
"""The path to the pod or pod template in each kind."""
POD_SECURITY_KINDS: Final = frozenset({NAMESPACES.group_resource, *_POD_TEMPLATE_PATHS})
POD_SECURITY_SUBRESOURCES: Final = ("", "ephemeralcontainers")
_EXISTING_PODS_MAX: Final = 3000
_log = structlog.get_logger("decube.kubernetes")


class _PodSecurityLevelVersion(NamedTuple):
    """A level of the Pod Security Standards and its version, such as `restricted:v1.30`."""

    level: str
    version: str

    def __str__(self) -> str:
        return f'"{self.level}:{self.version}"'

    def find_violations(self, pod: Pod) -> list[PodSecurityViolation]:
        if self.level == _LEVELS[0]:
            return []
        # Imported lazily: few clusters enforce a standard.
        from decube.registry.admission.plugins.pod_security_standards import (  # noqa: PLC0415
            find_pod_security_violations,
        )

        minor = sys.maxsize if self.version == "latest" else int(self.version.partition(".")[2])
        return find_pod_security_violations(pod, self.level, minor)

    def violation_message(self, pod: Pod) -> str:
        """Describe how a pod violates this Pod Security Standard; "" if it complies."""
        details = ", ".join(f"{reason} ({detail})" for reason, detail in self.find_violations(pod))
        return details and f"PodSecurity {self}: {details}"


async def validate_pod_security(
    attributes: AdmissionAttributes, item: Object, listers: ObjectLister
) -> None:
    """Apply Pod Security admission to a pod, workload or Namespace. Raises `StatusError`."""
    if attributes.kind is NAMESPACES:
        await _validate_namespace_security_labels(attributes, item, listers)
        return
    row = await listers.get_with_read_your_writes(NAMESPACES, "", attributes.namespace)
    if row is None or _PREFIX.encode() not in row.value:
        return
    old = attributes.old
    if attributes.kind is PODS and old is not None and _pod_images(item) == _pod_images(old):
        return
    labels = labels_of(decode_stored_object(NAMESPACES, row.value, 0))
    await offload(
        await estimate_validation_cpu_cost(attributes.kind, item),
        _apply_enforce_warn_audit_modes,
        attributes,
        item,
        labels,
    )


def pod_or_template_of(kind: ResourceKind, item: Object) -> Pod:
    """Return a pod, or the pod template of a workload."""
    for name in _POD_TEMPLATE_PATHS[kind.group_resource]:
        item = item.get(name) or {"metadata": {}, "spec": {}}
    return cast("Pod", item)


def describe_enforced_violation(namespace_labels: Mapping[str, str], pod: Pod) -> str:
    """Describe why a namespace's `enforce` mode would reject a pod; "" if it would not."""
    return _pod_security_level_for_mode(namespace_labels, "enforce").violation_message(pod)


def _apply_enforce_warn_audit_modes(
    attributes: AdmissionAttributes, item: Object, labels: Mapping[str, str]
) -> None:
    """Check a pod in its namespace's `enforce`, `warn` and `audit` modes. Raises `StatusError`."""
    is_pod = attributes.kind is PODS
    pod = pod_or_template_of(attributes.kind, item)
    enforced, warned = (
        _pod_security_level_for_mode(labels, "enforce"),
        _pod_security_level_for_mode(labels, "warn"),
    )
    if is_pod and (violation := enforced.violation_message(pod)):
        raise forbidden(PODS, attributes.name, f"violates {violation}")
    if f"{_PREFIX}warn" not in labels:
        warned = _PodSecurityLevelVersion(
            enforced.level, labels.get(f"{_PREFIX}warn-version", enforced.version)
        )
    if _VERSION.fullmatch(warned.version) and (violation := warned.violation_message(pod)):
        attributes.options.warnings.append(f"would violate {violation}")
    if violation := _pod_security_level_for_mode(labels, "audit").violation_message(pod):
        name = f"{attributes.kind.resource}/{attributes.namespace}/{attributes.name}"
        _log.warning("an object violates a Pod Security Standard", object=name, error=violation)


async def _validate_namespace_security_labels(
    attributes: AdmissionAttributes, item: Object, listers: ObjectLister
) -> None:
    labels, old_labels = labels_of(item), labels_of(attributes.old or {"metadata": {}})
    errors = FieldErrorList()
    for key, value in labels.items():
        if key.startswith(_PREFIX) and old_labels.get(key) != value:
            _validate_pod_security_label(key, value, errors)
    if errors:
        raise invalid(NAMESPACES, attributes.name, errors)
    standard = _pod_security_level_for_mode(labels, "enforce")
    old_standard = _pod_security_level_for_mode(old_labels, "enforce")
    if attributes.old is None or standard in (old_standard, ("privileged", "latest")):
        return
    pods = listers.iterate_namespace(PODS, attributes.name, _EXISTING_PODS_MAX)
    if warnings := await _existing_pod_violation_warnings(standard, pods):
        heading = (
            f'existing pods in namespace "{attributes.name}" violate the new PodSecurity enforce '
            f"level {standard}"
        )
        attributes.options.warnings += (heading, *warnings)


def _validate_pod_security_label(key: str, value: str, errors: FieldErrorList) -> None:
    mode, _, suffix = key.removeprefix(_PREFIX).partition("-")
    field = f"metadata.labels[{key}]"
    if mode not in ("enforce", "warn", "audit"):
        return
    if not suffix and value not in _LEVELS:
        errors.invalid(field, value, f"must be one of {', '.join(_LEVELS)}")
    elif suffix == "version" and not _VERSION.fullmatch(value):
        errors.invalid(field, value, 'must be "latest" or "v1.x"')


async def _existing_pod_violation_warnings(
    standard: _PodSecurityLevelVersion, pods: AsyncIterator[Pod]
) -> list[str]:
    """Return warnings about existing pods that violate a namespace's new Pod Security level."""
    names: dict[str, list[str]] = {}
    async for pod in pods:
        if pod["spec"].get("containers") and (violations := standard.find_violations(pod)):
            reasons = ", ".join(violation.reason for violation in violations)
            names.setdefault(reasons, []).append(name_of(pod))
    warnings = []
    for reasons, (first, *others) in names.items():
        more = f" (and {len(others)} other pod{'s' * (len(others) > 1)})" if others else ""
        warnings.append(f"{first}{more}: {reasons}")
    return sorted(warnings)


def _pod_security_level_for_mode(labels: Mapping[str, str], mode: str) -> _PodSecurityLevelVersion:
    """Return a namespace's Pod Security level and version for a mode; `restricted` if invalid."""
    level = labels.get(f"{_PREFIX}{mode}", _LEVELS[0])
    version = labels.get(f"{_PREFIX}{mode}-version", "latest")
    return _PodSecurityLevelVersion(
        level if level in _LEVELS else _LEVELS[-1],
        version if _VERSION.fullmatch(version) else "latest",
    )


def _pod_images(pod: Object) -> list[str]:
    """Return the images of all containers of a pod."""
    return [container.get("image", "") for container in all_containers(pod["spec"])]
