"""Defaulting and validation of a `PodSpec`, in a pod or in the pod template of a workload."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.pods import all_containers
from decube.parts.orchestrator.validation import formats
from decube.parts.orchestrator.validation.containers import (
    PodContext,
    default_container,
    validate_containers,
)
from decube.parts.orchestrator.validation.metadata import validate_labels
from decube.parts.orchestrator.validation.networking import _validate_networking
from decube.parts.orchestrator.validation.resources import (
    round_quantities,
    validate_pod_resource_name,
    validate_resource_requirements,
)
from decube.parts.orchestrator.validation.scheduling import (
    validate_affinity,
    validate_tolerations,
    validate_topology_spread_constraints,
)
from decube.parts.orchestrator.validation.security_contexts import validate_pod_security_context
from decube.parts.orchestrator.validation.values import validate_format
from decube.parts.orchestrator.validation.volumes import default_volume, validate_volumes

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.api import PodSpec, PodTemplateSpec
    from decube.parts.orchestrator.model.field_errors import FieldErrors

_RESTART_POLICIES: Final = ("Always", "OnFailure", "Never")
_PREEMPTION_POLICIES: Final = ("PreemptLowerPriority", "Never")
_OPERATING_SYSTEMS: Final = frozenset({"linux", "windows"})
_DEADLINE_MAX_S: Final = 2**31 - 1


def default_pod_spec(spec: PodSpec) -> None:
    """Set the defaults of the spec of a pod or pod template, like `SetDefaults_PodSpec`."""
    account = spec.get("serviceAccountName") or spec.get("serviceAccount")
    if account:
        spec["serviceAccountName"] = spec["serviceAccount"] = account
    spec.setdefault("dnsPolicy", "ClusterFirst")
    spec.setdefault("restartPolicy", "Always")
    spec.setdefault("securityContext", {})
    spec.setdefault("terminationGracePeriodSeconds", 30)
    spec.setdefault("schedulerName", "default-scheduler")
    for volume in spec.get("volumes", ()):
        default_volume(volume)
    for container in all_containers(spec):
        default_container(container)
    round_quantities(spec.get("overhead"))
    for name in ("limits", "requests"):
        round_quantities(spec.get("resources", {}).get(name))


def validate_pod_template(template: PodTemplateSpec, path: str, errors: FieldErrors) -> None:
    """Validate a pod template, such as a Deployment's, like `ValidatePodTemplateSpec`."""
    metadata = template.get("metadata", {})
    validate_labels(metadata.get("labels"), f"{path}.labels", errors)
    for key in metadata.get("annotations", ()):
        if problem := formats.qualified_name(key.lower()):
            errors.invalid(f"{path}.annotations", key, problem)
    validate_pod_spec(template["spec"], f"{path}.spec", errors)
    if template["spec"].get("ephemeralContainers"):
        detail = "ephemeral containers not allowed in pod template"
        errors.forbidden(f"{path}.spec.ephemeralContainers", detail)


def validate_pod_spec(spec: PodSpec, path: str, errors: FieldErrors) -> None:
    """Validate a defaulted pod spec, like `ValidatePodSpec`."""
    volumes = validate_volumes(spec.get("volumes", []), f"{path}.volumes", errors)
    claims = {claim["name"] for claim in spec.get("resourceClaims", ())}
    validate_containers(PodContext(volumes, spec, claims), path, errors)
    validate_resource_requirements(
        spec.get("resources", {}), f"{path}.resources", errors, validate_pod_resource_name
    )
    validate_resource_requirements({"limits": spec.get("overhead", {})}, f"{path}.overhead", errors)
    if spec["restartPolicy"] not in _RESTART_POLICIES:
        errors.unsupported(f"{path}.restartPolicy", spec["restartPolicy"], _RESTART_POLICIES)
    _validate_networking(spec, path, errors)
    validate_pod_security_context(spec, path, errors)
    _validate_scheduling(spec, path, errors)
    for name in ("serviceAccountName", "nodeName", "priorityClassName", "runtimeClassName"):
        if spec.get(name):
            validate_format(spec[name], formats.subdomain, f"{path}.{name}", errors)
    deadline_s = spec.get("activeDeadlineSeconds")
    if deadline_s is not None and not 1 <= deadline_s <= _DEADLINE_MAX_S:
        detail = f"must be between 1 and {_DEADLINE_MAX_S}, inclusive"
        errors.invalid(f"{path}.activeDeadlineSeconds", deadline_s, detail)
    policy = spec.get("preemptionPolicy", "Never")
    if policy not in _PREEMPTION_POLICIES:
        errors.unsupported(f"{path}.preemptionPolicy", policy, _PREEMPTION_POLICIES)
    if "os" in spec:
        if not spec["os"]["name"]:
            errors.required(f"{path}.os.name")
        elif spec["os"]["name"] not in _OPERATING_SYSTEMS:
            errors.unsupported(f"{path}.os", spec["os"]["name"], _OPERATING_SYSTEMS)


def _validate_scheduling(spec: PodSpec, path: str, errors: FieldErrors) -> None:
    """Validate the node selector, affinity, gates, topology spread constraints and tolerations."""
    validate_labels(spec.get("nodeSelector"), f"{path}.nodeSelector", errors)
    if affinity := spec.get("affinity"):
        validate_affinity(affinity, f"{path}.affinity", errors)
    for index, readiness_gate in enumerate(spec.get("readinessGates", ())):
        gate_path = f"{path}.readinessGates[{index}].conditionType"
        validate_format(readiness_gate["conditionType"], formats.qualified_name, gate_path, errors)
    gates: set[str] = set()
    for index, gate in enumerate(spec.get("schedulingGates", ())):
        gate_path = f"{path}.schedulingGates[{index}]"
        validate_format(gate["name"], formats.qualified_name, gate_path, errors)
        if gate["name"] in gates:
            errors.duplicate(gate_path, gate["name"])
        gates.add(gate["name"])
    if constraints := spec.get("topologySpreadConstraints"):
        validate_topology_spread_constraints(
            constraints, f"{path}.topologySpreadConstraints", errors
        )
    if tolerations := spec.get("tolerations"):
        validate_tolerations(tolerations, f"{path}.tolerations", errors)
