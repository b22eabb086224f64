"""Assigns pods to nodes, for the scheduler of this server and for others."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.parts.orchestrator.model.conditions import pod_condition, with_condition
from decube.parts.orchestrator.model.errors import (
    StatusError,
    bad_request,
    conflict,
    invalid,
    not_found,
)
from decube.parts.orchestrator.model.field_errors import FieldErrors
from decube.parts.orchestrator.model.kinds import PODS, kind_of
from decube.parts.orchestrator.model.pods import is_record
from decube.parts.orchestrator.registry.batches import BatchUpdate, update_many
from decube.parts.orchestrator.registry.storage.rows import decode, read_row
from decube.parts.orchestrator.validation.formats import subdomain

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.metadata import Object
    from decube.store.protocol import Store


def binding_conflict(pod: Object, uid: str = "") -> str:
    """Return why a pod cannot be assigned to a node, "" if it can."""
    metadata, spec = pod["metadata"], pod["spec"]
    name = metadata["name"]
    if uid not in ("", metadata["uid"]):
        return (
            f"Precondition failed: UID in precondition: {uid}, UID in object meta: "
            f"{metadata['uid']}"
        )
    if is_record(pod):
        return f"pod {name} has no containers, so it is only a record and never runs"
    if metadata.get("deletionTimestamp"):
        return f"pod {name} is being deleted, cannot be assigned to a host"
    if spec.get("nodeName"):
        return f'pod {name} is already assigned to node "{spec["nodeName"]}"'
    if spec.get("schedulingGates"):
        return f"pod {name} has non-empty .spec.schedulingGates"
    return ""


def bound_pod(pod: Object, node: str, now: str) -> Object:
    """Return a pod on a node."""
    status = {**pod.get("status", {})}
    status.pop("nominatedNodeName", None)
    scheduled = pod_condition({"type": "PodScheduled", "status": "True"}, now)
    status["conditions"] = with_condition(status.get("conditions"), scheduled)
    return {**pod, "spec": {**pod["spec"], "nodeName": node}, "status": status}


async def bind(
    store: Store, place: tuple[str, str], binding: Object, now: str, *, is_dry_run: bool
) -> None:
    """Assign a pod as another scheduler wants it. Raises `StatusError`."""
    name, metadata = place[1], binding.get("metadata", {})
    node = _validated_node(name, binding)

    def assign(pod: Object) -> Object:
        if metadata.get("resourceVersion") not in (None, "", pod["metadata"]["resourceVersion"]):
            raise conflict(PODS, name)
        if reason := binding_conflict(pod, metadata.get("uid", "")):
            text = f'Operation cannot be fulfilled on pods/binding "{name}": {reason}'
            raise StatusError("Conflict", text, name=name, kind="pods/binding")
        changed = bound_pod(pod, node, now)
        if metadata.get("annotations"):
            annotations = {**pod["metadata"].get("annotations", {}), **metadata["annotations"]}
            changed["metadata"] = {**pod["metadata"], "annotations": annotations}
        return changed

    row = await read_row(store, PODS, *place)
    if is_dry_run:
        assign(decode(PODS, row.value, row.mod_revision))
    elif not any(await update_many(store, PODS, [BatchUpdate(row, assign)])):
        raise not_found(PODS, name)


def _validated_node(name: str, binding: Object) -> str:
    """Return the node to which a Binding assigns the pod of this name. Raises `StatusError`."""
    target, causes = binding.get("target") or {}, FieldErrors()
    if target.get("kind") not in (None, "", "Node"):
        causes.unsupported("target.kind", target["kind"], ("Node", "<empty>"))
    node: str = target.get("name", "")
    if not node:
        causes.required("target.name")
    elif fault := subdomain(node):
        causes.invalid("target.name", node, fault)
    if binding.get("metadata", {}).get("name", name) != name:
        raise bad_request("name in URL does not match name in Binding object")
    if causes:
        raise invalid(kind_of("v1", "Binding"), name, causes)
    return node
