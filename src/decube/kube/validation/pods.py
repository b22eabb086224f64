"""Defaulting and validation of whole pods, for the registry and for the agent's static pods."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, cast

from decube.kube.errors import invalid
from decube.kube.field_errors import NOT_NEGATIVE, FieldErrorList
from decube.kube.kinds import PODS
from decube.kube.metadata import Object, annotations_of, labels_of
from decube.kube.pods import MIRROR_ANNOTATION, init_and_regular_containers
from decube.kube.resource_lists import qos_class
from decube.kube.taints import TAINT_NOT_READY, TAINT_UNREACHABLE
from decube.kube.validation import formats
from decube.kube.validation.decoding import decode_and_list_unknown_fields, strict_decoding_error
from decube.kube.validation.metadata import validate_object_meta
from decube.kube.validation.pod_annotations import (
    validate_pod_annotations,
    validate_pod_annotations_update,
)
from decube.kube.validation.pod_specs import (
    CONTAINER_LISTS,
    set_pod_spec_defaults,
    validate_pod_spec,
)
from decube.kube.validation.scheduling import (
    POD_AFFINITIES,
    PREFERRED,
    REQUIRED,
    validate_node_affinity_only_narrowed,
)
from decube.kube.volumes import ephemeral_claim_name

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.kube.api import Pod, PodCondition, PodSpec, PodStatus, Toleration


_DEFAULT_TOLERATION_S: Final = 300
_IMMUTABLE_SPEC: Final = (
    "pod updates may not change fields other than `spec.containers[*].image`,"
    "`spec.initContainers[*].image`,`spec.activeDeadlineSeconds`,`spec.tolerations` (only "
    "additions to existing tolerations),`spec.terminationGracePeriodSeconds` (allow it to be set "
    "to 1 if it was previously negative)"
)
_MUTABLE_FIELDS: Final = ("activeDeadlineSeconds", "tolerations", "schedulingGates")


def decode_static_pod(manifest: Object) -> Pod:
    """Decode the manifest of a static pod, rejecting unknown fields. Raises `StatusError`."""
    pod, field_problems = decode_and_list_unknown_fields(PODS, manifest)
    if field_problems:
        raise strict_decoding_error(PODS, field_problems)
    return cast("Pod", pod)


def default_and_validate_static_pod(pod: Pod) -> None:
    """Default and validate a static pod as the API server does a new pod. Raises `StatusError`."""
    errors = FieldErrorList()
    set_pod_defaults(pod)
    prepare_pod_for_create(pod)
    validate_object_meta(PODS, cast("Object", pod["metadata"]), formats.subdomain, errors)
    validate_pod_create(pod, errors)
    if errors:
        raise invalid(PODS, pod["metadata"].get("name", ""), errors)


def set_pod_defaults(pod: Pod) -> None:
    """Set a pod's defaults, including ones not set in pod templates, like `SetDefaults_Pod`."""
    spec = pod["spec"]
    if spec.get("terminationGracePeriodSeconds", 0) < 0:
        spec["terminationGracePeriodSeconds"] = 1
    for container in init_and_regular_containers(spec):
        resources = container.get("resources", {})
        if limits := resources.get("limits"):
            resources["requests"] = {**limits, **resources.get("requests", {})}
        for port in container.get("ports", ()) if spec.get("hostNetwork") else ():
            if port["containerPort"]:
                port.setdefault("hostPort", port["containerPort"])
    spec.setdefault("enableServiceLinks", True)
    set_pod_spec_defaults(spec)
    if status := pod.get("status"):
        _sync_pod_ip_with_pod_ips(status)


def prepare_pod_for_create(pod: Pod) -> None:
    """Set a new pod's initial status and default tolerations, and resolve `matchLabelKeys`."""
    spec = pod["spec"]
    pod["status"] = {"phase": "Pending"}
    add_default_tolerations(spec)
    if "affinity" in spec or "topologySpreadConstraints" in spec:
        _merge_label_keys_into_selectors(pod)
    if spec.get("schedulingGates"):
        pod["status"]["conditions"] = [
            _scheduling_gated_condition(pod["metadata"]["creationTimestamp"])
        ]
    pod["status"]["qosClass"] = qos_class(spec)


def validate_pod(pod: Pod, errors: FieldErrorList) -> None:
    """Validate the annotations and spec of a pod, on both create and update."""
    spec = pod["spec"]
    validate_pod_annotations(pod, "metadata.annotations", errors)
    validate_pod_spec(spec, "spec", errors)
    grace_s = spec["terminationGracePeriodSeconds"]
    if grace_s < 0:
        errors.invalid("spec.terminationGracePeriodSeconds", grace_s, NOT_NEGATIVE)
    for field in CONTAINER_LISTS:
        for index, container in enumerate(spec.get(field) or ()):
            image = container.get("image", "")
            if image != image.strip():
                detail = "must not have leading or trailing whitespace"
                errors.invalid(f"spec.{field}[{index}].image", image, detail)


def validate_pod_create(pod: Pod, errors: FieldErrorList) -> None:
    """Validate a new pod, like `ValidatePodCreate`."""
    validate_pod(pod, errors)
    spec = pod["spec"]
    if spec.get("ephemeralContainers"):
        errors.forbidden("spec.ephemeralContainers", "cannot be set on create")
    if spec.get("resourceClaims") and MIRROR_ANNOTATION in annotations_of(pod):
        errors.forbidden("spec.resourceClaims", "static pods do not support resource claims")
    if spec.get("nodeName") and spec.get("schedulingGates"):
        detail = "cannot be set until all schedulingGates have been cleared"
        errors.forbidden("spec.nodeName", detail)
    name, volumes = pod["metadata"].get("name", ""), spec.get("volumes", ())
    ephemeral_claims = {
        ephemeral_claim_name(name, volume["name"]) for volume in volumes if "ephemeral" in volume
    }
    for index, volume in enumerate(volumes):
        if (claim := volume.get("persistentVolumeClaim", {}).get("claimName")) in ephemeral_claims:
            detail = "must not reference a PVC that gets created for an ephemeral volume"
            errors.invalid(f"spec.volumes[{index}].persistentVolumeClaim.claimName", claim, detail)


def add_default_tolerations(spec: PodSpec) -> None:
    """Add 300-second not-ready and unreachable tolerations, like `DefaultTolerationSeconds`."""
    tolerations = spec.get("tolerations", [])
    tolerated_keys = {
        toleration.get("key", "")
        for toleration in tolerations
        if toleration.get("effect", "") in ("", "NoExecute")
    }
    missing: list[Toleration] = [
        {
            "key": taint,
            "operator": "Exists",
            "effect": "NoExecute",
            "tolerationSeconds": _DEFAULT_TOLERATION_S,
        }
        for taint in (TAINT_NOT_READY, TAINT_UNREACHABLE)
        if tolerated_keys.isdisjoint(("", taint))
    ]
    if missing:
        spec["tolerations"] = [*tolerations, *missing]


def _sync_pod_ip_with_pod_ips(status: PodStatus) -> None:
    """Make `status.podIP` and `status.podIPs[0]` agree. If they differ, `podIP` wins."""
    addresses = status.get("podIPs", [])
    if first := status.get("podIP"):
        if not addresses or addresses[0].get("ip") != first:
            status["podIPs"] = [{"ip": first}]
    elif addresses:
        status["podIP"] = addresses[0]["ip"]


def _scheduling_gated_condition(now: str) -> PodCondition:
    """Return the `PodScheduled` condition of a pod that has scheduling gates."""
    return {
        "type": "PodScheduled",
        "status": "False",
        "lastProbeTime": None,
        "lastTransitionTime": now,
        "reason": "SchedulingGated",
        "message": "Scheduling is blocked due to non-empty scheduling gates",
    }


def _merge_label_keys_into_selectors(pod: Pod) -> None:
    """Merge `matchLabelKeys` and `mismatchLabelKeys` into a pod's affinity and spread selectors."""
    labels, spec = labels_of(pod), pod["spec"]
    terms: list[Mapping[str, Any]] = list(spec.get("topologySpreadConstraints", ()))
    for affinity_field in POD_AFFINITIES:
        pod_affinity = spec.get("affinity", {}).get(affinity_field, {})
        terms += pod_affinity.get(REQUIRED, ())
        terms += (term["podAffinityTerm"] for term in pod_affinity.get(PREFERRED, ()))
    for term in terms:
        if "labelSelector" not in term:
            continue
        for name, operator in (("matchLabelKeys", "In"), ("mismatchLabelKeys", "NotIn")):
            for key in term.get(name, ()):
                if key in labels:
                    requirement = {"key": key, "operator": operator, "values": [labels[key]]}
                    term["labelSelector"].setdefault("matchExpressions", []).append(requirement)


def validate_pod_update(pod: Pod, old_pod: Pod, errors: FieldErrorList) -> None:
    """Validate that an update changes only a pod's mutable fields, like `ValidatePodUpdate`."""
    validate_pod_annotations_update(pod, old_pod, errors)
    new, old = pod["spec"], old_pod["spec"]
    for field in CONTAINER_LISTS:
        if len(new.get(field) or ()) != len(old.get(field) or ()):
            errors.forbidden(f"spec.{field}", "pod updates may not add or remove containers")
            return
    _validate_active_deadline_update(new, old, errors)
    _validate_tolerations_only_added(new, old, errors)
    gates = {gate["name"] for gate in old.get("schedulingGates", ())}
    for index, gate in enumerate(new.get("schedulingGates", ())):
        if gate["name"] not in gates:
            detail = f"only deletion is allowed, but found new scheduling gate '{gate['name']}'"
            errors.forbidden(f"spec.schedulingGates[{index}].name", detail)
    is_gated = bool(gates)
    if _immutable_pod_spec_fields(new, is_gated=is_gated) != _immutable_pod_spec_fields(
        old, is_gated=is_gated
    ):
        errors.forbidden("spec", _IMMUTABLE_SPEC)
    elif is_gated:
        _validate_node_selector_only_added(new, old, errors)
        validate_node_affinity_only_narrowed(new, old, errors)


def _immutable_pod_spec_fields(spec: PodSpec, *, is_gated: bool) -> Object:
    """Return the fields of a pod spec that an update may not change.

    Omits `nodeSelector` and the node affinity if the pod has scheduling gates.
    """
    fields: Object = {name: value for name, value in spec.items() if name not in _MUTABLE_FIELDS}
    if is_gated:
        fields.pop("nodeSelector", None)
        affinity = fields.pop("affinity", {})
        fields["affinity"] = {key: affinity[key] for key in affinity if key != "nodeAffinity"}
    for field in CONTAINER_LISTS:
        if field in fields:
            fields[field] = [{**container, "image": ""} for container in fields[field]]
    return fields


def _validate_active_deadline_update(new: PodSpec, old: PodSpec, errors: FieldErrorList) -> None:
    name: Final = "activeDeadlineSeconds"
    path = f"spec.{name}"
    if name not in old:
        return
    if name not in new:
        errors.invalid(path, None, "must not update from a positive integer to nil value")
    elif new[name] > old[name]:
        errors.invalid(path, new[name], "must be less than or equal to previous value")


def _validate_tolerations_only_added(new: PodSpec, old: PodSpec, errors: FieldErrorList) -> None:
    def tolerations_ignoring_duration(spec: PodSpec) -> set[frozenset[tuple[str, object]]]:
        return {
            frozenset(field for field in toleration.items() if field[0] != "tolerationSeconds")
            for toleration in spec.get("tolerations", ())
        }

    if not tolerations_ignoring_duration(old) <= tolerations_ignoring_duration(new):
        detail = "existing toleration can not be modified except its tolerationSeconds"
        errors.forbidden("spec.tolerations", detail)


def _validate_node_selector_only_added(new: PodSpec, old: PodSpec, errors: FieldErrorList) -> None:
    """Validate that an update of a gated pod only adds entries to `nodeSelector`."""
    selector = new.get("nodeSelector", {})
    if any(selector.get(key) != value for key, value in old.get("nodeSelector", {}).items()):
        detail = "only additions to spec.nodeSelector are allowed (no mutations or deletions)"
        errors.invalid("spec.nodeSelector", selector, detail)


def validate_ephemeral_containers_update(pod: Pod, old_pod: Pod, errors: FieldErrorList) -> None:
    """Validate that the pod is not static, and no ephemeral container is changed or removed."""
    if MIRROR_ANNOTATION in annotations_of(old_pod):
        errors.forbidden("[]", "static pods do not support ephemeral containers")
        return
    containers = {
        container["name"]: container for container in pod["spec"].get("ephemeralContainers", ())
    }
    for container in old_pod["spec"].get("ephemeralContainers", ()):
        name = container["name"]
        if containers.get(name) != container:
            change = "changed" if name in containers else "removed"
            detail = f'existing ephemeral containers "{name}" may not be {change}\n'
            errors.forbidden("spec.ephemeralContainers", detail)
