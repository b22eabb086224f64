"""The NodeRestriction admission plugin: limits a kubelet's writes to its own Node and pods."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

from decube.kube.errors import forbidden
from decube.kube.kinds import (
    CSI_DRIVERS,
    NODES,
    PERSISTENT_VOLUME_CLAIMS,
    PERSISTENT_VOLUMES,
    PODS,
    SERVICE_ACCOUNTS,
)
from decube.kube.local_volumes import (
    GENERATION,
    STATE,
    is_local_path_volume,
    node_name_of_local_volume,
)
from decube.kube.metadata import (
    AnyObject,
    Object,
    ObjectKey,
    annotations_of,
    labels_of,
    name_or_generate_name,
    namespace_of,
    uid_of,
)
from decube.kube.namespaces import NODE_LEASE_NAMESPACE
from decube.kube.node_users import NODE_USER_PREFIX, node_name_of_user
from decube.kube.nodes import (
    BETA_NODE_LABELS,
    LABEL_ARCH,
    LABEL_HOSTNAME,
    LABEL_OS,
    LABEL_REGION,
    LABEL_ZONE,
)
from decube.kube.pods import (
    MIRROR_ANNOTATION,
    objects_referenced_by_pod,
    projected_volume_sources,
    pvc_name_of_pod_volume,
)
from decube.kube.validation.certificate_requests import common_names_in_csr
from decube.kube.volume_kinds import ENFORCED_LIMIT, NEARLY_FULL

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.kube.api import (
        Node,
        OwnerReference,
        PersistentVolume,
        Pod,
        PodCertificateRequest,
        Volume,
    )
    from decube.registry.admission.attributes import AdmissionAttributes
    from decube.registry.cache.listers import ObjectLister


_KUBERNETES_LABEL_DOMAINS: Final = (".kubernetes.io", ".k8s.io")
_KUBELET_LABEL_DOMAINS: Final = (".node.kubernetes.io", ".kubelet.kubernetes.io")
_NODE_ANNOTATIONS: Final = (STATE, GENERATION, ENFORCED_LIMIT, NEARLY_FULL)
"""Those in which an agent reports on its local volumes."""
_RESIZE_STATUS_FIELDS: Final = (
    "capacity",
    "conditions",
    "allocatedResources",
    "allocatedResourceStatuses",
)
_RESOURCE_CLAIM_STATUS_FIELDS: Final = (
    "resourceClaimStatuses",
    "extendedResourceClaimStatus",
    "nodeAllocatableResourceClaimStatuses",
)
_KUBELET_SIGNERS: Final = (
    "kubernetes.io/kubelet-serving",
    "kubernetes.io/kube-apiserver-client-kubelet",
)
_SERVER_METADATA: Final = ("resourceVersion", "managedFields")
_KUBELET_LABELS: Final = (
    LABEL_HOSTNAME,
    LABEL_ARCH,
    LABEL_OS,
    LABEL_ZONE,
    LABEL_REGION,
    *BETA_NODE_LABELS,
)


def _requesting_node_name(attributes: AdmissionAttributes) -> str:
    """Return the node whose kubelet makes a request, or "" for any other user."""
    user = attributes.options.user
    return "" if user is None else node_name_of_user(user)


async def admit_node_restriction(
    attributes: AdmissionAttributes, listers: ObjectLister | None
) -> None:
    """Raise a 403 `StatusError` if a kubelet may not make a write, whatever RBAC grants it.

    The new object is defaulted, but not yet validated.
    """
    if attributes.operation == "CONNECT" or not (node := _requesting_node_name(attributes)):
        return
    if violation := await _write_denial_reason(node, attributes, listers):
        raise forbidden(
            attributes.kind,
            name_or_generate_name(attributes.new or attributes.old or {}),
            violation,
        )


async def _write_denial_reason(
    node: str, attributes: AdmissionAttributes, listers: ObjectLister | None
) -> str:
    """Return why a node may not make a write, or "" if it may. Like `Plugin.Admit`."""
    stored_or_new = attributes.old or attributes.new or {}
    match resource := attributes.kind.group_resource:
        case "nodes" | "csinodes.storage.k8s.io" | "leases.coordination.k8s.io" if (
            attributes.name != node
        ):
            violation = f'node "{node}" is not allowed to modify {resource} "{attributes.name}"'
        case "leases.coordination.k8s.io" if attributes.namespace != NODE_LEASE_NAMESPACE:
            violation = f'can only access leases in the "{NODE_LEASE_NAMESPACE}" system namespace'
        case "nodes" if attributes.new is not None:
            violation = _node_write_denial_reason(
                node, cast("Node", attributes.new), cast("Node | None", attributes.old)
            )
        case "certificatesigningrequests.certificates.k8s.io" if attributes.operation == "CREATE":
            violation = _csr_denial_reason(node, (attributes.new or {}).get("spec", {}))
        case "persistentvolumeclaims":
            violation = _claim_write_denial_reason(node, attributes)
        case "persistentvolumes":
            violation = _pv_write_denial_reason(node, attributes)
        case "pods":
            violation = await _pod_write_denial_reason(node, attributes, listers)
        case "resourceslices.resource.k8s.io" if (
            stored_or_new.get("spec", {}).get("nodeName") != node
        ):
            violation = f'node "{node}" can only modify ResourceSlices with its own nodeName'
        case _:
            violation = ""
    return violation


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
    if attributes.new is None or not (node := _requesting_node_name(attributes)):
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
    """Return why a node may not make a write to its Node, or "" if it may. Like `admitNode`."""
    spec, old_spec = new.get("spec", {}), {} if old is None else old.get("spec", {})
    if old is not None and spec.get("taints") != old_spec.get("taints"):
        return f'node "{node}" is not allowed to modify taints'
    if spec.get("configSource") not in (None, old_spec.get("configSource")):
        return f'node "{node}" is not allowed to set configSource'
    if old is not None and _owner_references(new) != _owner_references(old):
        return f'node "{node}" is not allowed to modify ownerReferences'
    old_labels = {} if old is None else labels_of(old)
    for name, _ in sorted(labels_of(new).items() ^ old_labels.items()):
        domain = f".{name.rpartition('/')[0]}"
        is_kubelet_label = name in _KUBELET_LABELS or domain.endswith(_KUBELET_LABEL_DOMAINS)
        if domain.endswith(_KUBERNETES_LABEL_DOMAINS) and not is_kubelet_label:
            return f'node "{node}" is not allowed to modify the label "{name}"'
    return ""


def _owner_references(node: Node) -> list[OwnerReference]:
    return node["metadata"].get("ownerReferences") or []


def _csr_denial_reason(node: str, spec: Object) -> str:
    """Return why a node may not create a CertificateSigningRequest, or "" if it may."""
    if spec.get("signerName") not in _KUBELET_SIGNERS:
        return ""
    user = f"{NODE_USER_PREFIX}{node}"
    is_own = common_names_in_csr(spec.get("request") or "") == [user]
    return "" if is_own else f"can only create a node CSR with CN={user}"


def _claim_write_denial_reason(node: str, attributes: AdmissionAttributes) -> str:
    """Return why a node may not make a write to a PersistentVolumeClaim, or "" if it may."""
    if attributes.options.subresource != "status":
        return "may only update PVC status"
    new, old = attributes.new or {}, attributes.old or {}
    if _claim_without_resize_status(new) != _claim_without_resize_status(old):
        return (
            f'node "{node}" is not allowed to update fields other than status.quantity and '
            "status.conditions"
        )
    return ""


def _claim_without_resize_status(claim: Object) -> Object:
    """Return a PVC without the status fields that a kubelet sets after a volume expansion."""
    metadata = _without_fields(claim["metadata"], _SERVER_METADATA)
    return {
        **claim,
        "metadata": metadata,
        "status": _without_fields(claim["status"], _RESIZE_STATUS_FIELDS),
    }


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
        return f'node "{node}" can only update the annotations {", ".join(_NODE_ANNOTATIONS)}'
    return ""


def _pv_without_node_writable_fields(volume: PersistentVolume) -> Object:
    metadata = _without_fields(volume["metadata"], _SERVER_METADATA)
    annotations = annotations_of(volume) | dict.fromkeys(_NODE_ANNOTATIONS, "")
    return {**volume, "metadata": {**metadata, "annotations": annotations}}


async def _pod_write_denial_reason(
    node: str, attributes: AdmissionAttributes, listers: ObjectLister | None
) -> str:
    """Return why a node may not make a write to a pod, or "" if it may.

    Like `admitPod`, `admitPodStatus` and `admitPodEviction`.
    """
    new, old = cast("Pod", attributes.new), cast("Pod", attributes.old)
    match attributes.operation, attributes.options.subresource:
        case "CREATE", "":
            registered = await listers.get_from_cache_or_store(NODES, "", node) if listers else None
            return _pod_create_denial_reason(node, uid_of(registered) if registered else "", new)
        case "CREATE", "eviction":
            key = attributes.namespace, attributes.name
            evicted = await listers.get_from_cache_or_store(PODS, *key) if listers else None
            return _denial_reason_unless_pod_on_node(node, evicted)
        case "DELETE", _:
            return _denial_reason_unless_pod_on_node(node, old)
        case "UPDATE", "status":
            return _denial_reason_unless_pod_on_node(node, old) or _pod_status_denial_reason(
                node, new, old
            )
    return f'node "{node}" can only create, delete and evict pods, and update their status'


def _denial_reason_unless_pod_on_node(node: str, pod: Pod | None) -> str:
    if pod is None or pod.get("spec", {}).get("nodeName") != node:
        return f'node "{node}" can only modify pods with spec.nodeName set to itself'
    return ""


def _pod_status_denial_reason(node: str, new: Pod, old: Pod) -> str:
    """Return why a node may not make an update to the status of its pod, or "" if it may."""
    if labels_of(new) != labels_of(old):
        return f'node "{node}" cannot update labels through pod status'
    status, old_status = new.get("status", {}), old.get("status", {})
    for name in _RESOURCE_CLAIM_STATUS_FIELDS:
        if status.get(name) != old_status.get(name):
            return f'node "{node}" cannot update status.{name}'
    return ""


def _pod_create_denial_reason(node: str, node_uid: str, pod: Pod) -> str:
    """Return why a node may not create a pod; "" for its own mirror pod. Like `admitPodCreate`."""
    if MIRROR_ANNOTATION not in annotations_of(pod):
        return (
            f'pod does not have "{MIRROR_ANNOTATION}" annotation, node "{node}" can only create '
            "mirror pods"
        )
    if pod["spec"].get("nodeName") != node:
        return f'node "{node}" can only create pods with spec.nodeName set to itself'
    match pod["metadata"].get("ownerReferences"):
        case [{"apiVersion": "v1", "kind": "Node", "controller": True} as owner] if (
            owner["name"] == node and owner["uid"] == node_uid
        ):
            if owner.get("blockOwnerDeletion"):
                return f'node "{node}" must not set blockOwnerDeletion on an owner reference'
        case _:
            return (
                f'node "{node}" can only create pods with a single controller owner reference '
                "set to itself"
            )
    # A reference would give the agent read access to that Secret or ConfigMap.
    resources = {resource for resource, _, _ in objects_referenced_by_pod(pod)}
    if pod["spec"].get("resourceClaims"):
        resources.add("resourceclaims")
    if resources:
        return f'node "{node}" can not create pods that reference {min(resources)}'
    return ""


def _without_fields(fields: Mapping[str, object], names: tuple[str, ...]) -> Object:
    return {name: value for name, value in fields.items() if name not in names}
