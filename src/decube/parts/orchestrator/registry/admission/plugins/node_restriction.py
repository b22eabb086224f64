"""The NodeRestriction admission plugin: limits a kubelet's writes to its own Node and pods."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Literal, cast

from decube.parts.orchestrator.model.errors import forbidden
from decube.parts.orchestrator.model.kinds import (
    CSI_DRIVERS,
    NODES,
    PERSISTENT_VOLUME_CLAIMS,
    PERSISTENT_VOLUMES,
    PODS,
    SERVICE_ACCOUNTS,
)
from decube.parts.orchestrator.model.local_volumes import (
    GENERATION,
    STATE,
    is_local_path_volume,
    node_name_of_local_volume,
)
from decube.parts.orchestrator.model.metadata import (
    AnyObject,
    Object,
    ObjectKey,
    annotations_of,
    labels_of,
    namespace_of,
    uid_of,
)
from decube.parts.orchestrator.model.node_users import node_name_of_user
from decube.parts.orchestrator.model.nodes import LABEL_ARCH, LABEL_HOSTNAME, LABEL_OS, LABEL_ZONE
from decube.parts.orchestrator.model.pods import (
    MIRROR_ANNOTATION,
    objects_referenced_by_pod,
    projected_volume_sources,
    pvc_name_of_pod_volume,
)

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.api import (
        Node,
        PersistentVolume,
        Pod,
        PodCertificateRequest,
        Volume,
    )
    from decube.parts.orchestrator.registry.admission.attributes import AdmissionAttributes
    from decube.parts.orchestrator.registry.cache.listers import ObjectLister


_KUBERNETES_LABEL_DOMAINS: Final = (".kubernetes.io", ".k8s.io")
_KUBELET_LABEL_DOMAINS: Final = (".node.kubernetes.io", ".kubelet.kubernetes.io")
_RESIZE_STATUS_FIELDS: Final = (
    "capacity",
    "conditions",
    "allocatedResources",
    "allocatedResourceStatuses",
)
_SERVER_METADATA: Final = ("resourceVersion", "managedFields")
_KUBELET_LABELS: Final = (
    LABEL_HOSTNAME,
    LABEL_ARCH,
    LABEL_OS,
    LABEL_ZONE,
    "topology.kubernetes.io/region",
    "beta.kubernetes.io/arch",
    "beta.kubernetes.io/instance-type",
    "beta.kubernetes.io/os",
    "failure-domain.beta.kubernetes.io/region",
    "failure-domain.beta.kubernetes.io/zone",
)


def admit_node_restriction(attributes: AdmissionAttributes) -> None:
    """Raise a 403 `StatusError` if NodeRestriction forbids a kubelet's write."""
    user = attributes.options.user
    if user is None or not (node := node_name_of_user(user)):
        return
    resource = attributes.kind.group_resource
    violation = ""
    if resource in ("nodes", "csinodes.storage.k8s.io", "leases.coordination.k8s.io"):
        if attributes.name != node:
            violation = f'node "{node}" is not allowed to modify {resource} "{attributes.name}"'
        elif resource == "nodes" and attributes.new is not None:
            violation = _node_write_denial_reason(
                node, cast("Node", attributes.new), cast("Node | None", attributes.old)
            )
    elif resource == "persistentvolumeclaims" and attributes.operation == "UPDATE":
        new, old = attributes.new or {}, attributes.old or {}
        if _claim_without_resize_status(new) != _claim_without_resize_status(old):
            violation = (
                f'node "{node}" is not allowed to update fields other than status.quantity and '
                "status.conditions"
            )
    elif resource == "persistentvolumes":
        violation = _pv_write_denial_reason(node, attributes)
    elif resource == "pods":
        violation = _pod_write_denial_reason(node, attributes)
    if violation:
        raise forbidden(attributes.kind, attributes.name, violation)


async def validate_node_token_request(
    node: str,
    account: ObjectKey,
    bound_pod: Object | None,
    audiences: list[str],
    listers: ObjectLister,
) -> None:
    """Deny a node's TokenRequest unless one of its pods uses that token. Raises `StatusError`.

    `bound_pod` has the pod's name and uid. The default audience is "".
    """
    namespace, name = account
    pod = (
        await listers.get_from_cache_or_store(PODS, namespace, bound_pod["name"])
        if bound_pod
        else None
    )
    if not (pod and bound_pod) or (uid_of(pod), pod["spec"].get("nodeName")) != (
        bound_pod["uid"],
        node,
    ):
        reason = f'node "{node}" can only request tokens that are bound to a pod on itself'
    elif len(audiences) > 1:
        reason = "node may only request 0 or 1 audiences"
    elif not await _pod_references_audience(pod, audiences[0], listers):
        reason = (
            f'system:node:{node} is not authorized to request tokens for audience "{audiences[0]}"'
        )
    else:
        return
    raise forbidden(SERVICE_ACCOUNTS, name, reason)


async def _pod_references_audience(pod: Pod, audience: str, listers: ObjectLister) -> bool:
    """Return whether a projected volume of a pod, or one of its CSI drivers, uses an audience."""
    tokens = (source.get("serviceAccountToken") for source in projected_volume_sources(pod))
    if any(token and token.get("audience", "") == audience for token in tokens):
        return True
    for volume in pod["spec"].get("volumes", ()):
        name = await _csi_driver_name(pod, volume, listers)
        driver = await listers.get_from_cache_or_store(CSI_DRIVERS, "", name) if name else None
        requests = driver["spec"].get("tokenRequests", ()) if driver else ()
        if any(request["audience"] == audience for request in requests):
            return True
    return False


async def _csi_driver_name(pod: Pod, volume: Volume, listers: ObjectLister) -> str:
    """Return the CSI driver of an inline volume or of a bound claim, or "" if there is none."""
    if (name := pvc_name_of_pod_volume(pod, volume)) is None:
        return volume.get("csi", {}).get("driver", "")
    claim = await listers.get_from_cache_or_store(PERSISTENT_VOLUME_CLAIMS, namespace_of(pod), name)
    if claim is None or not (name := claim["spec"].get("volumeName")):
        return ""
    bound = await listers.get_from_cache_or_store(PERSISTENT_VOLUMES, "", name)
    return bound["spec"].get("csi", {}).get("driver", "") if bound else ""


async def validate_pod_certificate_request(
    attributes: AdmissionAttributes, listers: ObjectLister
) -> None:
    """Deny a node's PodCertificateRequest unless one of its pods mounts that certificate.

    Signers rely on this check to trust the pod identity in the request. Raises `StatusError`.
    """
    user = attributes.options.user
    if user is None or attributes.new is None or not (node := node_name_of_user(user)):
        return
    request = cast("PodCertificateRequest", attributes.new)
    if violation := await _pod_certificate_denial_reason(node, request, listers):
        raise forbidden(attributes.kind, attributes.name, violation)


async def _pod_certificate_denial_reason(
    node: str, request: PodCertificateRequest, listers: ObjectLister
) -> str:
    spec, namespace = request["spec"], namespace_of(request)
    pod = await listers.get_from_cache_or_store(PODS, namespace, spec["podName"])
    subject, account = f'pod "{namespace}/{spec["podName"]}"', spec["serviceAccountName"]
    if spec["nodeName"] != node or pod is None or pod["spec"].get("nodeName") != node:
        return f'{subject} is not running on the requesting node "{node}"'
    if MIRROR_ANNOTATION in annotations_of(pod):
        return f"{subject} is a mirror pod"
    if account != pod["spec"].get("serviceAccountName"):
        return f'{subject} does not have the service account "{account}"'
    owners: tuple[tuple[str, str, AnyObject | None], ...] = (
        ("pod", spec["podUID"], pod),
        ("node", spec["nodeUID"], await listers.get_from_cache_or_store(NODES, "", node)),
        (
            "service account",
            spec["serviceAccountUID"],
            await listers.get_from_cache_or_store(SERVICE_ACCOUNTS, namespace, account),
        ),
    )
    for label, uid, owner in owners:
        if owner is None or uid_of(owner) != uid:
            return f'the {label} in the request for {subject} does not have the UID "{uid}"'
    sources = (source.get("podCertificate", {}) for source in projected_volume_sources(pod))
    signer = spec["signerName"]
    if all(source.get("signerName") != signer for source in sources):
        return f'{subject} does not mount a podCertificate projected volume for signer "{signer}"'
    return ""


def _node_write_denial_reason(node: str, new: Node, old: Node | None) -> str:
    """Return why a kubelet may not make this write to its Node object, or "" if it may."""
    if old is not None and new.get("spec", {}).get("taints") != old.get("spec", {}).get("taints"):
        return f'node "{node}" is not allowed to modify taints'
    if _is_metadata_field_changed("ownerReferences", new, old):
        return f'node "{node}" is not allowed to modify ownerReferences'
    old_labels = {} if old is None else labels_of(old)
    labels = labels_of(new)
    changed = {
        name
        for name in labels.keys() | old_labels.keys()
        if labels.get(name) != old_labels.get(name)
    }
    for name in sorted(changed):
        domain = f".{name.rpartition('/')[0]}"
        is_kubelet_label = name in _KUBELET_LABELS or domain.endswith(_KUBELET_LABEL_DOMAINS)
        if domain.endswith(_KUBERNETES_LABEL_DOMAINS) and not is_kubelet_label:
            return f'node "{node}" is not allowed to modify the label "{name}"'
    return ""


def _pv_write_denial_reason(node: str, attributes: AdmissionAttributes) -> str:
    """Return why a node may not make an update to a PersistentVolume, or "" if it may."""
    new = cast("PersistentVolume | None", attributes.new)
    old = cast("PersistentVolume | None", attributes.old)
    if (
        new is None
        or old is None
        or not is_local_path_volume(old)
        or node_name_of_local_volume(old) != node
    ):
        return f'node "{node}" can only update its own local volumes'
    if _pv_without_node_writable_fields(new) != _pv_without_node_writable_fields(old):
        return f'node "{node}" can only update the annotations {STATE} and {GENERATION}'
    return ""


def _pv_without_node_writable_fields(volume: PersistentVolume) -> Object:
    metadata = {
        name: value for name, value in volume["metadata"].items() if name not in _SERVER_METADATA
    }
    annotations = annotations_of(volume) | {STATE: "", GENERATION: ""}
    return {**volume, "metadata": {**metadata, "annotations": annotations}}


def _pod_write_denial_reason(node: str, attributes: AdmissionAttributes) -> str:
    """Return why a node may not make a write to a pod, or "" if it may."""
    new, old = cast("Pod", attributes.new or {}), cast("Pod | None", attributes.old)
    subresource = attributes.options.subresource
    if old is not None and old["spec"].get("nodeName") != node:
        return f'node "{node}" can only modify pods with spec.nodeName set to itself'
    if subresource == "status" and _is_metadata_field_changed("labels", new, old):
        return f'node "{node}" cannot update labels through pod status'
    if attributes.creates_object:
        return _pod_create_denial_reason(node, new)
    return ""


def _pod_create_denial_reason(node: str, pod: Pod) -> str:
    """Return why a node may not create a pod, or "" for a permitted mirror pod."""
    if MIRROR_ANNOTATION not in annotations_of(pod):
        return (
            f'pod does not have "{MIRROR_ANNOTATION}" annotation, node "{node}" can only create '
            "mirror pods"
        )
    if pod["spec"].get("nodeName") != node:
        return f'node "{node}" can only create pods with spec.nodeName set to itself'
    for owner in pod["metadata"].get("ownerReferences", ()):
        if (owner.get("apiVersion"), owner.get("kind"), owner.get("name")) != ("v1", "Node", node):
            return f'node "{node}" can only create pods with an owner reference set to itself'
    # A reference would give the agent read access to that Secret or ConfigMap.
    if references := objects_referenced_by_pod(pod):
        return f'node "{node}" can not create pods that reference {min(references)[0]}'
    return ""


def _is_metadata_field_changed(
    name: Literal["labels", "ownerReferences"], new: AnyObject, old: AnyObject | None
) -> bool:
    """Return whether an update changes a metadata field."""
    if old is None:
        return False
    return bool((new["metadata"].get(name) or None) != (old["metadata"].get(name) or None))


def _claim_without_resize_status(claim: Object) -> Object:
    """Return a PVC without the status fields that a kubelet sets after a volume expansion."""
    status = {
        name: value for name, value in claim["status"].items() if name not in _RESIZE_STATUS_FIELDS
    }
    metadata = {
        name: value for name, value in claim["metadata"].items() if name not in _SERVER_METADATA
    }
    return {**claim, "metadata": metadata, "status": status}
