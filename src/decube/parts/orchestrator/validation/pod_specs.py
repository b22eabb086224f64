"""The spec of pods, which is also in the templates of Deployments, Jobs and other workloads.

default_pod_spec(template["spec"])
check_template(template, "spec.template", causes)
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.validation import formats
from decube.parts.orchestrator.validation.containers import (
    CONTAINERS,
    Surroundings,
    check_containers,
    default_container,
)
from decube.parts.orchestrator.validation.metadata import check_labels
from decube.parts.orchestrator.validation.networking import check_networking
from decube.parts.orchestrator.validation.resources import (
    check_pod_resource,
    check_requirements,
    round_amounts,
)
from decube.parts.orchestrator.validation.scheduling import check_affinity, check_spread
from decube.parts.orchestrator.validation.security_contexts import check_pod_security
from decube.parts.orchestrator.validation.taints import check_tolerations
from decube.parts.orchestrator.validation.values import check_form
from decube.parts.orchestrator.validation.volumes import check_volumes, default_volume

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

RESTART_POLICIES: Final = ("Always", "OnFailure", "Never")
_PREEMPTION_POLICIES: Final = ("PreemptLowerPriority", "Never")
_SYSTEMS: Final = frozenset({"linux", "windows"})
_DEADLINE_MAX_S: Final = 2**31 - 1
_NAMES: Final = {
    "serviceAccountName": formats.subdomain,
    "nodeName": formats.subdomain,
    "priorityClassName": formats.subdomain,
    "runtimeClassName": formats.subdomain,
}


def default_pod_spec(spec: Object) -> None:
    """Set the defaults of a pod's spec, also of one in a template."""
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
    for name in CONTAINERS:
        for container in spec.get(name) or ():
            default_container(container)
    round_amounts(spec.get("overhead"))
    for name in ("limits", "requests"):
        round_amounts(spec.get("resources", {}).get(name))


def check_template(template: Object, field: str, causes: FieldErrors) -> None:
    """Check the template of a pod, such as `spec.template` of a Deployment."""
    metadata = template.get("metadata", {})
    check_labels(metadata.get("labels"), f"{field}.labels", causes)
    for key in metadata.get("annotations", ()):
        if fault := formats.qualified_name(key.lower()):
            causes.invalid(f"{field}.annotations", key, fault)
    check_pod_spec(template["spec"], f"{field}.spec", causes)
    if template["spec"].get("ephemeralContainers"):
        text = "ephemeral containers not allowed in pod template"
        causes.forbidden(f"{field}.spec.ephemeralContainers", text)


def check_pod_spec(spec: Object, field: str, causes: FieldErrors) -> None:
    """Check a pod's spec that has its defaults, also one in a template."""
    volumes = check_volumes(spec.get("volumes", []), f"{field}.volumes", causes)
    claims = {claim["name"] for claim in spec.get("resourceClaims", ())}
    check_containers(Surroundings(volumes, spec, claims), field, causes)
    check_requirements(spec.get("resources", {}), f"{field}.resources", causes, check_pod_resource)
    check_requirements({"limits": spec.get("overhead", {})}, f"{field}.overhead", causes)
    if spec["restartPolicy"] not in RESTART_POLICIES:
        causes.unsupported(f"{field}.restartPolicy", spec["restartPolicy"], RESTART_POLICIES)
    check_networking(spec, field, causes)
    check_pod_security(spec, field, causes)
    _check_placement(spec, field, causes)
    for name, form in _NAMES.items():
        if spec.get(name):
            check_form(spec[name], form, f"{field}.{name}", causes)
    deadline_s = spec.get("activeDeadlineSeconds")
    if deadline_s is not None and not 1 <= deadline_s <= _DEADLINE_MAX_S:
        text = f"must be between 1 and {_DEADLINE_MAX_S}, inclusive"
        causes.invalid(f"{field}.activeDeadlineSeconds", deadline_s, text)
    policy = spec.get("preemptionPolicy", "Never")
    if policy not in _PREEMPTION_POLICIES:
        causes.unsupported(f"{field}.preemptionPolicy", policy, _PREEMPTION_POLICIES)
    if "os" in spec:
        if not spec["os"]["name"]:
            causes.required(f"{field}.os.name")
        elif spec["os"]["name"] not in _SYSTEMS:
            causes.unsupported(f"{field}.os", spec["os"]["name"], _SYSTEMS)


def _check_placement(spec: Object, field: str, causes: FieldErrors) -> None:
    """Check what the scheduler reads."""
    check_labels(spec.get("nodeSelector"), f"{field}.nodeSelector", causes)
    if affinity := spec.get("affinity"):
        check_affinity(affinity, f"{field}.affinity", causes)
    for number, gate in enumerate(spec.get("readinessGates", ())):
        place = f"{field}.readinessGates[{number}].conditionType"
        check_form(gate["conditionType"], formats.qualified_name, place, causes)
    gates: set[str] = set()
    for number, gate in enumerate(spec.get("schedulingGates", ())):
        place = f"{field}.schedulingGates[{number}]"
        check_form(gate["name"], formats.qualified_name, place, causes)
        if gate["name"] in gates:
            causes.duplicate(place, gate["name"])
        gates.add(gate["name"])
    if constraints := spec.get("topologySpreadConstraints"):
        check_spread(constraints, f"{field}.topologySpreadConstraints", causes)
    if tolerations := spec.get("tolerations"):
        check_tolerations(tolerations, f"{field}.tolerations", causes)
