"""NodeRestriction: what an agent writes is about its own node and pods."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.errors import forbidden
from decube.parts.orchestrator.model.local_volumes import (
    GENERATION,
    STATE,
    is_local,
    node_of_volume,
)
from decube.parts.orchestrator.model.node_users import node_of
from decube.parts.orchestrator.model.pods import referenced_objects

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.admission.attributes import AdmissionAttributes

_MIRROR: Final = "kubernetes.io/config.mirror"
_RESTRICTED: Final = "node-restriction.kubernetes.io/"
_OWN_LABELS: Final = ("kubernetes.io/", "k8s.io/")
_OF_SIZE: Final = ("capacity", "conditions", "allocatedResources", "allocatedResourceStatuses")
_VERSION: Final = ("resourceVersion", "managedFields")
_ALLOWED_LABELS: Final = (
    "kubernetes.io/hostname",
    "kubernetes.io/arch",
    "kubernetes.io/os",
    "node.kubernetes.io/",
    "kubelet.kubernetes.io/",
    "topology.kubernetes.io/",
    "beta.kubernetes.io/",
    "failure-domain.beta.kubernetes.io/",
)


def check_node(request: AdmissionAttributes) -> None:
    """Refuse what an agent may not write. Raises `Refused`."""
    user = request.client.user
    if user is None or not (node := node_of(user)):
        return
    title = request.kind.group_resource
    text = ""
    if title in ("nodes", "csinodes.storage.k8s.io", "leases.coordination.k8s.io"):
        if request.name != node:
            text = f'node "{node}" is not allowed to modify {title} "{request.name}"'
        elif title == "nodes":
            text = _fault_of_node(node, request.item or {}, request.old)
    elif title == "persistentvolumeclaims" and request.operation == "UPDATE":
        if _without_size(request.item or {}) != _without_size(request.old or {}):
            text = (
                f'node "{node}" is not allowed to update fields other than status.quantity and '
                "status.conditions"
            )
    elif title == "persistentvolumes":
        text = _fault_of_volume(node, request)
    elif title == "pods":
        text = _fault_of_pod(node, request)
    if text:
        raise forbidden(request.kind, request.name, text)


def _fault_of_node(node: str, item: Object, old: Object | None) -> str:
    """Return why an agent may not write its own node like this."""
    if old is not None and item.get("spec", {}).get("taints") != old.get("spec", {}).get("taints"):
        return f'node "{node}" is not allowed to modify taints'
    if _differs("ownerReferences", item, old):
        return f'node "{node}" is not allowed to modify ownerReferences'
    before = {} if old is None else old["metadata"].get("labels", {})
    labels = item.get("metadata", {}).get("labels", {})
    changed = {
        name for name in labels.keys() | before.keys() if labels.get(name) != before.get(name)
    }
    for name in sorted(changed):
        domain = f"{name.partition('/')[0]}/"
        is_ours = domain.endswith(_OWN_LABELS)
        if domain.endswith(_RESTRICTED) or (is_ours and not name.startswith(_ALLOWED_LABELS)):
            return f'node "{node}" is not allowed to modify the label "{name}"'
    return ""


def _fault_of_volume(node: str, request: AdmissionAttributes) -> str:
    """Return why an agent may not write a volume. It only reports about its own directories."""
    item, old = request.item, request.old
    if item is None or old is None or not is_local(old) or node_of_volume(old) != node:
        return f'node "{node}" can only update its own local volumes'
    if _without_report(item) != _without_report(old):
        return f'node "{node}" can only update the annotations {STATE} and {GENERATION}'
    return ""


def _without_report(volume: Object) -> Object:
    metadata = {name: part for name, part in volume["metadata"].items() if name not in _VERSION}
    annotations = metadata.get("annotations", {}) | {STATE: "", GENERATION: ""}
    return {**volume, "metadata": {**metadata, "annotations": annotations}}


def _fault_of_pod(node: str, request: AdmissionAttributes) -> str:
    """Return why an agent may not write a pod like this. Labels decide about its Services."""
    item, part = request.item or {}, request.client.subresource
    if request.old is not None and request.old["spec"].get("nodeName") != node:
        return f'node "{node}" can only modify pods with spec.nodeName set to itself'
    if part == "status" and _differs("labels", item, request.old):
        return f'node "{node}" cannot update labels through pod status'
    return _fault_of_mirror(node, item) if request.operation == "CREATE" and not part else ""


def _fault_of_mirror(node: str, item: Object) -> str:
    """Return why an agent may not create a pod. It shows only the pods of its own directory."""
    if _MIRROR not in item["metadata"].get("annotations", {}):
        return (
            f'pod does not have "{_MIRROR}" annotation, node "{node}" can only create mirror pods'
        )
    if item["spec"].get("nodeName") != node:
        return f'node "{node}" can only create pods with spec.nodeName set to itself'
    for owner in item["metadata"].get("ownerReferences", ()):
        if (owner.get("apiVersion"), owner.get("kind"), owner.get("name")) != ("v1", "Node", node):
            return f'node "{node}" can only create pods with an owner reference set to itself'
    # An agent may read what its pods refer to.
    if needs := referenced_objects(item):
        return f'node "{node}" can not create pods that reference {min(needs)[0]}'
    return ""


def _differs(name: str, item: Object, old: Object | None) -> bool:
    """Return whether an update changes a field of the metadata."""
    if old is None:
        return False
    return bool((item["metadata"].get(name) or None) != (old["metadata"].get(name) or None))


def _without_size(claim: Object) -> Object:
    """Return a claim without what an agent writes after its volume has grown."""
    status = {name: part for name, part in claim["status"].items() if name not in _OF_SIZE}
    metadata = {name: part for name, part in claim["metadata"].items() if name not in _VERSION}
    return {**claim, "metadata": metadata, "status": status}
