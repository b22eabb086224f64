"""PodSecurity: labels of a namespace say which standard its pods must meet.

    pod-security.kubernetes.io/enforce: baseline
    pod-security.kubernetes.io/warn: restricted
    pod-security.kubernetes.io/warn-version: v1.30

Only pods are refused. The templates of workloads get warnings, and so does a namespace whose pods
break its new standard. The mode `audit` writes to the log.
"""

from __future__ import annotations

import re
import sys
from typing import TYPE_CHECKING, Final, NamedTuple

import structlog

from decube.kit.offload import offload
from decube.parts.orchestrator.model.errors import forbidden, invalid
from decube.parts.orchestrator.model.field_errors import FieldErrors
from decube.parts.orchestrator.model.kinds import NAMESPACES, PODS
from decube.parts.orchestrator.registry.storage.rows import decode
from decube.parts.orchestrator.registry.weights import weight_of

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.admission.attributes import AdmissionAttributes
    from decube.parts.orchestrator.registry.admission.plugins.pod_security_standards import (
        Violation,
    )
    from decube.parts.orchestrator.registry.cache.listers import Listers

_PREFIX: Final = "pod-security.kubernetes.io/"
_LEVELS: Final = ("privileged", "baseline", "restricted")
_VERSION: Final = re.compile(r"latest|v1\.(0|[1-9][0-9]*)")
_TEMPLATE: Final = ("spec", "template")
_PATHS: Final[Mapping[str, tuple[str, ...]]] = {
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
"""Where the objects of a kind have their pod."""
SECURED: Final = frozenset({NAMESPACES.group_resource, *_PATHS})
_EXISTING_MAX: Final = 3000
_log = structlog.get_logger("decube.kubernetes")


class _Standard(NamedTuple):
    """A level in one of its versions."""

    level: str
    version: str

    def __str__(self) -> str:
        return f'"{self.level}:{self.version}"'

    def violations(self, pod: Object) -> list[Violation]:
        if self.level == _LEVELS[0]:
            return []
        # Few servers need this module.
        from decube.parts.orchestrator.registry.admission.plugins.pod_security_standards import (
            violations,  # noqa: PLC0415
        )

        minor = sys.maxsize if self.version == "latest" else int(self.version.partition(".")[2])
        return violations(pod, self.level, minor)

    def fault(self, pod: Object) -> str:
        """Return what a pod breaks, "" if it meets the standard."""
        found = ", ".join(f"{reason} ({detail})" for reason, detail in self.violations(pod))
        return found and f"PodSecurity {self}: {found}"


async def check_pod_security(request: AdmissionAttributes, known: Listers) -> None:
    """Check an object of a kind in `SECURED`. Raises `Refused`."""
    item, is_pod = request.item, request.kind is PODS
    if item is None or request.client.subresource not in ("", "ephemeralcontainers"):
        return
    if request.kind is NAMESPACES:
        await _check_namespace(request, item, known)
        return
    row = await known.current_row(NAMESPACES, "", request.namespace)
    if row is None or _PREFIX.encode() not in row.value:
        return
    if is_pod and request.old is not None and _images(item) == _images(request.old):
        return
    labels = _labels(decode(NAMESPACES, row.value, 0))
    await offload(await weight_of(request.kind, item), _check_pod, request, item, labels)


def _check_pod(request: AdmissionAttributes, item: Object, labels: Mapping[str, str]) -> None:
    """Check the pod in an object by the labels of its namespace. Raises `Refused`."""
    is_pod = request.kind is PODS
    for name in _PATHS[request.kind.group_resource]:
        item = item.get(name) or {"metadata": {}, "spec": {}}
    enforced, warned = _standard(labels, "enforce"), _standard(labels, "warn")
    if is_pod and (fault := enforced.fault(item)):
        raise forbidden(PODS, request.name, f"violates {fault}")
    if f"{_PREFIX}warn" not in labels:
        warned = _Standard(enforced.level, labels.get(f"{_PREFIX}warn-version", enforced.version))
    if _VERSION.fullmatch(warned.version) and (fault := warned.fault(item)):
        request.client.warnings.append(f"would violate {fault}")
    if fault := _standard(labels, "audit").fault(item):
        name = f"{request.kind.resource}/{request.namespace}/{request.name}"
        _log.warning("an object breaks a standard for pods", object=name, error=fault)


async def _check_namespace(request: AdmissionAttributes, item: Object, known: Listers) -> None:
    labels, before = _labels(item), _labels(request.old or {"metadata": {}})
    causes = FieldErrors()
    for key, value in labels.items():
        if key.startswith(_PREFIX) and before.get(key) != value:
            _check_label(key, value, causes)
    if causes:
        raise invalid(NAMESPACES, request.name, causes)
    standard = _standard(labels, "enforce")
    if request.old is None or standard in (_standard(before, "enforce"), ("privileged", "latest")):
        return
    pods = await known.some(PODS, request.name, _EXISTING_MAX)
    if found := sorted(_existing(standard, pods)):
        title = (
            f'existing pods in namespace "{request.name}" violate the new PodSecurity enforce '
            f"level {standard}"
        )
        request.client.warnings += (title, *found)


def _check_label(key: str, value: str, causes: FieldErrors) -> None:
    mode, _, suffix = key.removeprefix(_PREFIX).partition("-")
    field = f"metadata.labels[{key}]"
    if mode not in ("enforce", "warn", "audit"):
        return
    if not suffix and value not in _LEVELS:
        causes.invalid(field, value, f"must be one of {', '.join(_LEVELS)}")
    elif suffix == "version" and not _VERSION.fullmatch(value):
        causes.invalid(field, value, 'must be "latest" or "v1.x"')


def _existing(standard: _Standard, pods: list[Object]) -> Iterator[str]:
    """Return one line for all pods that break the same rules."""
    names: dict[str, list[str]] = {}
    for pod in pods:
        if pod["spec"].get("containers") and (found := standard.violations(pod)):
            reasons = ", ".join(one.reason for one in found)
            names.setdefault(reasons, []).append(pod["metadata"]["name"])
    for reasons, (first, *others) in names.items():
        more = f" (and {len(others)} other pod{'s' * (len(others) > 1)})" if others else ""
        yield f"{first}{more}: {reasons}"


def _standard(labels: Mapping[str, str], mode: str) -> _Standard:
    """Return the standard of a mode. For labels that cannot be read, it is the strictest one."""
    level = labels.get(f"{_PREFIX}{mode}", _LEVELS[0])
    version = labels.get(f"{_PREFIX}{mode}-version", "latest")
    return _Standard(
        level if level in _LEVELS else _LEVELS[-1],
        version if _VERSION.fullmatch(version) else "latest",
    )


def _labels(namespace: Object) -> Mapping[str, str]:
    found: Mapping[str, str] = namespace["metadata"].get("labels", {})
    return found


def _images(pod: Object) -> list[str]:
    """Return the images of a pod. An update that keeps them runs nothing new."""
    lists = ("initContainers", "containers", "ephemeralContainers")
    return [one.get("image", "") for name in lists for one in pod["spec"].get(name) or ()]
