"""Defaulting and validation of whole pods, for the registry and for the agent's static pods."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.model.field_errors import NOT_NEGATIVE, FieldErrors
from decube.parts.orchestrator.model.kinds import PODS
from decube.parts.orchestrator.model.resource_lists import qos_class
from decube.parts.orchestrator.model.taints import TAINT_NOT_READY, TAINT_UNREACHABLE
from decube.parts.orchestrator.validation import formats
from decube.parts.orchestrator.validation.decoding import decode_object, strict_decoding_error
from decube.parts.orchestrator.validation.metadata import raise_if_invalid
from decube.parts.orchestrator.validation.pod_specs import check_pod_spec, default_pod_spec
from decube.parts.orchestrator.validation.scheduling import PREFERRED, REQUIRED

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.parts.orchestrator.model.metadata import Object

_TOLERATED_S: Final = 300


def decode_static_pod(manifest: Object) -> Object:
    """Decode the manifest of a static pod, rejecting unknown fields. Raises `StatusError`."""
    pod, field_problems = decode_object(PODS, manifest)
    if field_problems:
        raise strict_decoding_error(PODS, field_problems)
    return pod


def complete_static_pod(pod: Object) -> None:
    """Default and validate a static pod as the API server does a new pod. Raises `StatusError`."""
    errors = FieldErrors()
    default_pod(pod)
    prepare_pod_for_create(pod)
    validate_pod_create(pod, errors)
    raise_if_invalid(PODS, pod, formats.subdomain, errors)


def default_pod(pod: Object) -> None:
    """Set the defaults of a pod, including those that templates lack, like `SetDefaults_Pod`."""
    spec = pod["spec"]
    if spec.get("terminationGracePeriodSeconds", 0) < 0:
        spec["terminationGracePeriodSeconds"] = 1
    for container in _long_lived(spec):
        resources = container.get("resources", {})
        if limits := resources.get("limits"):
            resources["requests"] = {**limits, **resources.get("requests", {})}
        for port in container.get("ports", ()) if spec.get("hostNetwork") else ():
            if port["containerPort"]:
                port.setdefault("hostPort", port["containerPort"])
    spec.setdefault("enableServiceLinks", True)
    default_pod_spec(spec)
    _default_addresses(pod.get("status", {}))


def prepare_pod_for_create(pod: Object) -> None:
    """Set the initial status and the default tolerations, and resolve `matchLabelKeys`."""
    pod["status"] = {"phase": "Pending"}
    tolerate_short_failures(pod["spec"])
    _apply_label_keys(pod)
    if pod["spec"].get("schedulingGates"):
        pod["status"]["conditions"] = [_gated(pod["metadata"]["creationTimestamp"])]
    pod["status"]["qosClass"] = qos_class(pod["spec"])


def validate_pod(pod: Object, errors: FieldErrors) -> None:
    """Validate the spec of a new or updated pod."""
    spec = pod["spec"]
    check_pod_spec(spec, "spec", errors)
    grace_s = spec["terminationGracePeriodSeconds"]
    if grace_s < 0:
        errors.invalid("spec.terminationGracePeriodSeconds", grace_s, NOT_NEGATIVE)
    for field in ("containers", "initContainers"):
        for index, container in enumerate(spec.get(field) or ()):
            image = container.get("image", "")
            if image != image.strip():
                detail = "must not have leading or trailing whitespace"
                errors.invalid(f"spec.{field}[{index}].image", image, detail)


def validate_pod_create(pod: Object, errors: FieldErrors) -> None:
    """Validate a new pod, like `ValidatePodCreate`."""
    validate_pod(pod, errors)
    spec = pod["spec"]
    if spec.get("ephemeralContainers"):
        errors.forbidden("spec.ephemeralContainers", "cannot be set on create")
    if spec.get("resourceClaims"):
        errors.forbidden("spec.resourceClaims", "DeCube does not allocate devices by claims")
    if spec.get("nodeName") and spec.get("schedulingGates"):
        detail = "cannot be set until all schedulingGates have been cleared"
        errors.forbidden("spec.nodeName", detail)


def tolerate_short_failures(spec: Object) -> None:
    """Leave pods on a node that fails for less than five minutes."""
    tolerations = spec.get("tolerations", [])
    missing = [
        {
            "key": taint,
            "operator": "Exists",
            "effect": "NoExecute",
            "tolerationSeconds": _TOLERATED_S,
        }
        for taint in (TAINT_NOT_READY, TAINT_UNREACHABLE)
        if not any(
            one.get("key", "") in ("", taint) and one.get("effect", "") in ("", "NoExecute")
            for one in tolerations
        )
    ]
    if missing:
        spec["tolerations"] = [*tolerations, *missing]


def _long_lived(spec: Object) -> Iterator[Object]:
    yield from spec["containers"] or ()
    yield from spec.get("initContainers", ())


def _default_addresses(status: Object) -> None:
    """Complete the first address and the list of all from each other."""
    addresses = status.get("podIPs", [])
    if first := status.get("podIP"):
        if not addresses or addresses[0].get("ip") != first:
            status["podIPs"] = [{"ip": first}]
    elif addresses:
        status["podIP"] = addresses[0]["ip"]


def _gated(now: str) -> dict[str, Any]:
    """Return the condition of a pod that the scheduler has to ignore for now."""
    return {
        "type": "PodScheduled",
        "status": "False",
        "lastProbeTime": None,
        "lastTransitionTime": now,
        "reason": "SchedulingGated",
        "message": "Scheduling is blocked due to non-empty scheduling gates",
    }


def _apply_label_keys(pod: Object) -> None:
    """Add the pod's own values of `matchLabelKeys` to the selectors."""
    labels, spec = pod["metadata"].get("labels", {}), pod["spec"]
    terms = list(spec.get("topologySpreadConstraints", ()))
    for name in ("podAffinity", "podAntiAffinity"):
        pods = spec.get("affinity", {}).get(name, {})
        terms += pods.get(REQUIRED, ())
        terms += (term["podAffinityTerm"] for term in pods.get(PREFERRED, ()))
    for term in terms:
        if "labelSelector" not in term:
            continue
        for name, operator in (("matchLabelKeys", "In"), ("mismatchLabelKeys", "NotIn")):
            for key in term.get(name, ()):
                if key in labels:
                    condition = {"key": key, "operator": operator, "values": [labels[key]]}
                    term["labelSelector"].setdefault("matchExpressions", []).append(condition)
