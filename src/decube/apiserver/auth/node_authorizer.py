"""The node authorizer: an agent may read what its pods need, and write its own objects.

It runs before RBAC, so agents need no role binding. The NodeRestriction admission plugin then
checks the content of their writes.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, Literal, cast

import msgspec

from decube.apiserver.http.request_info import ResourceRequest
from decube.images.references import find_references
from decube.kube.devices.claims import resource_claim_names_of_pod
from decube.kube.kinds import (
    NODES,
    PERSISTENT_VOLUME_CLAIMS,
    PERSISTENT_VOLUMES,
    POD_CERTIFICATE_REQUESTS,
    PODS,
    RESOURCE_SLICES,
    VOLUME_ATTACHMENTS,
)
from decube.kube.local_volumes import NODE_LABEL
from decube.kube.metadata import annotations_of
from decube.kube.namespaces import NODE_LEASE_NAMESPACE
from decube.kube.node_users import node_name_of_user
from decube.kube.pod_tunnel import TUNNEL_CONFIG_MAP
from decube.kube.pods import MIRROR_ANNOTATION, objects_referenced_by_pod
from decube.kube.usage.kinds import NODE_REPORTS
from decube.kube.volumes import is_volume_bound_to_claim

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping

    from decube.access.users import User
    from decube.kube.api import PersistentVolume
    from decube.kube.kinds import ResourceKind
    from decube.objects.cache_storage import Entry
    from decube.registry.cache.watch_caches import WatchCacheManager
    from decube.registry.storage.selection import IndexedObjectFields

type _Reference = tuple[str, str, str]
"""The resource, namespace and name of an object that a pod uses."""
_READ_VERBS: Final = ("get", "list", "watch")
_READABLE: Final = frozenset(
    {
        "clustertrustbundles.certificates.k8s.io",
        "csidrivers.storage.k8s.io",
        "endpoints",
        "endpointslices.discovery.k8s.io",
        "namespaces",
        "networkpolicies.networking.k8s.io",
        "nodes",
        "runtimeclasses.node.k8s.io",
        "services",
        "storageclasses.storage.k8s.io",
    }
)
"""The resources that every agent may read cluster-wide."""
_OWN_OBJECT_ACTIONS: Final[Mapping[str, frozenset[tuple[str, str]]]] = {
    "nodes": frozenset({("update", "status"), ("patch", "status"), ("update", ""), ("patch", "")}),
    "csinodes.storage.k8s.io": frozenset(
        {("get", ""), ("update", ""), ("patch", ""), ("delete", "")}
    ),
}
"""The verbs and subresources that an agent may use on the object named after its node."""
_OWN_POD_ACTIONS: Final = frozenset(
    {("get", ""), ("delete", ""), ("update", "status"), ("patch", "status"), ("create", "eviction")}
)
"""The verbs and subresources that an agent may use on the pods bound to its node."""
_NODE_BOUND_OBJECT_VERBS: Final[Mapping[ResourceKind, tuple[str, ...]]] = {
    POD_CERTIFICATE_REQUESTS: ("get",),
    RESOURCE_SLICES: ("get", "update", "patch", "delete"),
}
"""The verbs that an agent may use on other objects with its node in `spec.nodeName`."""
_REFERENCED_OBJECT_WRITES: Final = frozenset(
    {
        ("persistentvolumeclaims", "patch", "status"),
        ("persistentvolumeclaims", "update", "status"),
        ("serviceaccounts", "create", "token"),
    }
)
"""The writes that an agent may make to objects that its pods reference."""
type _SecretField = Literal["nodeStageSecretRef", "nodePublishSecretRef", "nodeExpandSecretRef"]
_CSI_SECRET_FIELDS: Final[tuple[_SecretField, ...]] = (
    "nodeStageSecretRef",
    "nodePublishSecretRef",
    "nodeExpandSecretRef",
)
_CREATABLE: Final = frozenset(
    {
        "csinodes.storage.k8s.io",
        "events",
        "events.events.k8s.io",
        NODE_REPORTS.group_resource,
        "nodes",
        POD_CERTIFICATE_REQUESTS.group_resource,
        "pods",
        RESOURCE_SLICES.group_resource,
        "subjectaccessreviews.authorization.k8s.io",
        "tokenreviews.authentication.k8s.io",
    }
)


class NodeAuthorizer:
    """Authorizes a node agent (kubelet) for its own objects and the objects that its pods use."""

    def __init__(self, watch_caches: WatchCacheManager) -> None:
        self._watch_caches = watch_caches

    def allows(self, user: User, target: ResourceRequest, query: Mapping[str, str]) -> bool:
        """Return whether the user is a node agent that may make this request for its node."""
        if not (node := node_name_of_user(user)):
            return False
        if target.kind is PODS and (target.subresource or target.verb != "create"):
            return self._allows_pod_request(node, target, query)
        if target.kind is VOLUME_ATTACHMENTS:
            return target.verb == "get" and self._is_object_bound_to_node(node, target)
        if target.kind in _NODE_BOUND_OBJECT_VERBS and target.verb != "create":
            verbs = _NODE_BOUND_OBJECT_VERBS[target.kind]
            is_own = target.verb in verbs and self._is_object_bound_to_node(node, target)
            return is_own or _is_node_scoped_list_or_watch(node, target, query)
        if target.kind is PERSISTENT_VOLUMES:
            return _allows_persistent_volume_request(node, target, query)
        return (
            _is_allowed_for_all_nodes(target)
            or _allows_own_node_or_lease(node, target)
            or self._is_referenced_by_node_pods(node, target, query)
        )

    def allows_subject_access_review(self, user: User, attributes: Mapping[str, Any]) -> bool:
        """Return whether the node authorizer allows a SubjectAccessReview's request."""
        group = self._watch_caches.catalogue.groups().get(attributes.get("group", ""))
        for kind in group.by_resource.values() if group else ():
            if kind.resource == attributes.get("resource"):
                fields = ("verb", "namespace", "name", "subresource")
                target = ResourceRequest(kind, *(attributes.get(name, "") for name in fields))
                return self.allows(user, target, {})
        return False

    def node_create_revision(self, user: User) -> int:
        """Return the etcd create revision of a kubelet's Node; 0 if there is no such Node."""
        node = node_name_of_user(user)
        entry = self._watch_caches.for_kind(NODES).cache.get(NODES.key("", node)) if node else None
        return 0 if entry is None else entry.row.create_revision

    def permissions_version(self, user: User) -> object:
        """Return a value that changes when a kubelet's Node or one of its pods is removed.

        The kubelet's open watches must then be authorized again.
        """
        if not (node := node_name_of_user(user)):
            return None
        pods = self._watch_caches.for_kind(PODS).cache
        return self.node_create_revision(user), pods.removal_marker("node", node)

    def _is_object_bound_to_node(self, node: str, target: ResourceRequest) -> bool:
        """Return whether a request is for an object with the node in its `spec.nodeName`."""
        entry = self._watch_caches.for_kind(target.kind).cache.get(target.kind.key(*target.key))
        if entry is None or target.subresource:
            return False
        return bool(msgspec.json.decode(entry.row.value)["spec"].get("nodeName") == node)

    def _allows_pod_request(
        self, node: str, target: ResourceRequest, query: Mapping[str, str]
    ) -> bool:
        if not target.name:
            return _is_node_scoped_list_or_watch(node, target, query)
        if (target.verb, target.subresource) not in _OWN_POD_ACTIONS:
            return False
        entry = self._watch_caches.for_kind(PODS).cache.get(PODS.key(*target.key))
        if entry is None:
            # Usually this ends in NotFound. If the cache merely lags, admission checks the node.
            return target.verb in ("get", "delete", "patch")
        return entry.view.spec.node_name == node

    def _is_referenced_by_node_pods(
        self, node: str, target: ResourceRequest, query: Mapping[str, str]
    ) -> bool:
        """Return whether a request is allowed because a pod on the node references its object.

        DeCube's ConfigMap `kube-system/decube-pod-network` always counts as referenced.
        """
        resource, name = target.kind.group_resource, target.name
        if not name:
            # Kubelets watch single objects by a field selector.
            selector = query.get("fieldSelector", "")
            name = selector.removeprefix("metadata.name=") if "," not in selector else ""
            if name == selector:
                return False
        is_read = target.verb in _READ_VERBS and not target.subresource
        if (
            not is_read
            and (resource, target.verb, target.subresource) not in _REFERENCED_OBJECT_WRITES
        ):
            return False
        reference = (resource, target.namespace, name)
        pods = self._watch_caches.for_kind(PODS).cache
        index = pods.lazy_index(_references_of_cached_pod, ("node", node))
        index.refresh()
        references = cast("Collection[_Reference]", index.values())
        return (
            reference in references
            or reference == ("configmaps", *TUNNEL_CONFIG_MAP)
            or (resource == "secrets" and reference in self._csi_secrets_of_claims(references))
        )

    def _csi_secrets_of_claims(self, references: Collection[_Reference]) -> Iterator[_Reference]:
        """Yield the Secrets that CSI drivers need to mount the referenced claims."""
        for resource, namespace, name in references:
            if resource != "persistentvolumeclaims":
                continue
            entry = self._watch_caches.for_kind(PERSISTENT_VOLUME_CLAIMS).cache.get(
                PERSISTENT_VOLUME_CLAIMS.key(namespace, name)
            )
            if entry is None:
                continue
            claim = msgspec.json.decode(entry.row.value)
            key = PERSISTENT_VOLUMES.key("", claim["spec"].get("volumeName", ""))
            volume_entry = self._watch_caches.for_kind(PERSISTENT_VOLUMES).cache.get(key)
            volume: PersistentVolume = (
                {"spec": {}}
                if volume_entry is None
                else msgspec.json.decode(volume_entry.row.value)
            )
            if is_volume_bound_to_claim(volume, claim):
                source = volume["spec"].get("csi", {})
                for field in _CSI_SECRET_FIELDS:
                    if reference := source.get(field):
                        yield "secrets", reference.get("namespace", ""), reference["name"]


def _references_of_cached_pod(entry: Entry[IndexedObjectFields]) -> tuple[_Reference, ...]:
    """Index a pod, because a changed role reauthorizes the watch of each ConfigMap and Secret."""
    content = entry.row.value
    pod = msgspec.json.decode(content)
    claims = (
        ("resourceclaims.resource.k8s.io", pod["metadata"]["namespace"], name)
        for name in resource_claim_names_of_pod(pod)
    )
    references = (*objects_referenced_by_pod(pod), *claims)
    # A node writes mirror pods and each pod's status itself, so these grant it no image.
    if not find_references(content) or MIRROR_ANNOTATION in annotations_of(pod):
        return references
    images = (
        ("images.decube", namespace, digest)
        for namespace, digest in find_references(msgspec.json.encode(pod["spec"]))
        if namespace == pod["metadata"]["namespace"]
    )
    return (*references, *images)


def _is_node_scoped_list_or_watch(
    node: str, target: ResourceRequest, query: Mapping[str, str]
) -> bool:
    selector = query.get("fieldSelector", "")
    # An escaped comma does not end a term.
    selects_own = "\\" not in selector and f"spec.nodeName={node}" in selector.split(",")
    # An agent removes the slices of a driver that has gone.
    is_cleanup = target.verb == "deletecollection" and target.kind is RESOURCE_SLICES
    return selects_own and (is_cleanup or target.verb in ("list", "watch"))


def _is_allowed_for_all_nodes(target: ResourceRequest) -> bool:
    """Return whether a request is allowed for every node agent (kubelet)."""
    resource = target.kind.group_resource
    if target.verb == "create":
        return resource in _CREATABLE and not target.subresource
    if resource in ("events", "events.events.k8s.io"):
        return target.verb in ("update", "patch")
    return resource in _READABLE and target.verb in _READ_VERBS and not target.subresource


def _allows_persistent_volume_request(
    node: str, target: ResourceRequest, query: Mapping[str, str]
) -> bool:
    """Allow getting or patching a PersistentVolume, and listing the node's local volumes."""
    if target.verb in ("list", "watch"):
        return query.get("labelSelector") == f"{NODE_LABEL}={node}"
    return target.verb in ("get", "patch") and not target.subresource


def _allows_own_node_or_lease(node: str, target: ResourceRequest) -> bool:
    """Return whether a request is for the agent's own Node, CSINode or Lease."""
    if (
        target.kind.group_resource == "leases.coordination.k8s.io"
        and target.namespace == NODE_LEASE_NAMESPACE
    ):
        is_own = target.name == node and target.verb in ("get", "update", "patch", "delete")
        return is_own or target.verb == "create"
    is_allowed = (target.verb, target.subresource) in _OWN_OBJECT_ACTIONS.get(
        target.kind.group_resource, ()
    )
    return is_allowed and target.name == node
