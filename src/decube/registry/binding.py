"""The `binding` subresource of pods, like `BindingREST`. The scheduler shares its checks."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.kube.conditions import pod_condition_with_timestamps, with_condition
from decube.kube.errors import StatusError, bad_request, conflict, invalid
from decube.kube.field_errors import FieldErrorList
from decube.kube.kinds import PODS, built_in_kind
from decube.kube.metadata import is_terminating, labels_of, with_annotations, with_metadata
from decube.kube.pods import has_no_containers
from decube.kube.validation.formats import subdomain
from decube.kube.validation.metadata import validate_annotations, validate_labels
from decube.kube.validation.pod_annotations import validate_pod_annotations_update

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.kube.api import Binding, Pod, PodStatus


def pod_binding_conflict_reason(pod: Pod, uid: str = "") -> str:
    """Return why a pod cannot be bound to a node, or "" if it can."""
    metadata, spec = pod["metadata"], pod["spec"]
    name = metadata["name"]
    if uid not in ("", metadata["uid"]):
        return (
            f"Precondition failed: UID in precondition: {uid}, UID in object meta: "
            f"{metadata['uid']}"
        )
    if has_no_containers(pod):
        return f"pod {name} has no containers, so it is only a record and never runs"
    if is_terminating(pod):
        return f"pod {name} is being deleted, cannot be assigned to a host"
    if spec.get("nodeName"):
        return f'pod {name} is already assigned to node "{spec["nodeName"]}"'
    if spec.get("schedulingGates"):
        return f"pod {name} has non-empty .spec.schedulingGates"
    return ""


def require_bindable_pod(pod: Pod, uid: str) -> None:
    """Raise a 409 `StatusError` if a pod cannot be bound to a node."""
    if reason := pod_binding_conflict_reason(pod, uid):
        name = pod["metadata"]["name"]
        message = f'Operation cannot be fulfilled on pods/binding "{name}": {reason}'
        raise StatusError("Conflict", message, name=name, kind="pods/binding")


def with_node_assigned(pod: Pod, node: str, now: str, labels: dict[str, str] | None = None) -> Pod:
    """Return a copy of a pod with `spec.nodeName`, a true `PodScheduled`, and added labels."""
    if labels:
        pod = with_metadata(pod, {"labels": labels_of(pod) | labels})
    status: PodStatus = {**pod.get("status", {})}
    status.pop("nominatedNodeName", None)
    scheduled = pod_condition_with_timestamps({"type": "PodScheduled", "status": "True"}, now)
    status["conditions"] = with_condition(status.get("conditions"), scheduled)
    return {**pod, "spec": {**pod["spec"], "nodeName": node}, "status": status}


def new_binding_update(name: str, binding: Binding, now: str) -> Callable[[Pod], Pod]:
    """Return the update that binds a pod to the node that a Binding names. Raises `StatusError`."""
    metadata = binding.get("metadata", {})
    node = _validated_target_node_name(name, binding)

    def assign_node(pod: Pod) -> Pod:
        if metadata.get("resourceVersion") not in (None, "", pod["metadata"]["resourceVersion"]):
            raise conflict(PODS, name)
        require_bindable_pod(pod, metadata.get("uid", ""))
        changed = with_node_assigned(pod, node, now, metadata.get("labels"))
        if metadata.get("annotations"):
            changed = with_annotations(changed, metadata["annotations"])
            _require_valid_annotations(changed, pod)
        return changed

    return assign_node


def _require_valid_annotations(pod: Pod, old_pod: Pod) -> None:
    """Reject a Binding whose annotations an update of the pod could not add."""
    errors = FieldErrorList()
    validate_pod_annotations_update(pod, old_pod, errors)
    validate_annotations(pod["metadata"]["annotations"], errors)
    if errors:
        raise invalid(built_in_kind("v1", "Binding"), pod["metadata"]["name"], errors)


def _validated_target_node_name(name: str, binding: Binding) -> str:
    """Validate a Binding and return its target node. Raises `StatusError`."""
    target, errors = binding.get("target") or {}, FieldErrorList()
    if target.get("kind") not in (None, "", "Node"):
        errors.unsupported("target.kind", target["kind"], ("Node", "<empty>"))
    node = target.get("name", "")
    if not node:
        errors.required("target.name")
    elif problem := subdomain(node):
        errors.invalid("target.name", node, problem)
    validate_labels(binding.get("metadata", {}).get("labels"), "metadata.labels", errors)
    if binding.get("metadata", {}).get("name", name) != name:
        raise bad_request("name in URL does not match name in Binding object")
    if errors:
        raise invalid(built_in_kind("v1", "Binding"), name, errors)
    return node
