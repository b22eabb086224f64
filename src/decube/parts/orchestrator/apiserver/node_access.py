"""What the agent of a node may do: read what its own pods need, and write about itself.

These rules come before the roles, so an agent needs no binding. What it writes is checked again,
when its content is known: see `resources/admission/nodes.py`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.parts.orchestrator.model.kinds import (
    NODES,
    PERSISTENT_VOLUME_CLAIMS,
    PERSISTENT_VOLUMES,
    PODS,
    VOLUME_ATTACHMENTS,
)
from decube.parts.orchestrator.model.local_volumes import NODE_LABEL
from decube.parts.orchestrator.model.node_users import node_of
from decube.parts.orchestrator.model.pods import referenced_objects
from decube.parts.orchestrator.model.volumes import is_bound_to

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from decube.access.users import User
    from decube.parts.orchestrator.apiserver.request import Target
    from decube.parts.orchestrator.registry.cache.watch_caches import WatchCaches

_READS: Final = ("get", "list", "watch")
_LEASES: Final = "kube-node-lease"
_READABLE: Final = frozenset(
    {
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
"""What each agent needs of the whole cluster."""
_OWN: Final[Mapping[str, frozenset[tuple[str, str]]]] = {
    "nodes": frozenset({("update", "status"), ("patch", "status"), ("update", ""), ("patch", "")}),
    "csinodes.storage.k8s.io": frozenset(
        {("get", ""), ("update", ""), ("patch", ""), ("delete", "")}
    ),
}
"""What an agent does with the object that has its name."""
_OWN_PODS: Final = frozenset(
    {("get", ""), ("delete", ""), ("update", "status"), ("patch", "status"), ("create", "eviction")}
)
"""What an agent does with the pods of its node."""
_WRITTEN: Final = frozenset(
    {
        ("persistentvolumeclaims", "patch", "status"),
        ("persistentvolumeclaims", "update", "status"),
        ("serviceaccounts", "create", "token"),
    }
)
"""What an agent does with the objects that its pods need, besides reading them."""
_DRIVER_SECRETS: Final = ("nodeStageSecretRef", "nodePublishSecretRef", "nodeExpandSecretRef")
_CREATED: Final = frozenset(
    {
        "csinodes.storage.k8s.io",
        "events",
        "events.events.k8s.io",
        "nodereports.metrics.decube.io",
        "nodes",
        "pods",
    }
)


class NodeAccess:
    """The rules, with the pods that the caches of this server have."""

    def __init__(self, feeds: WatchCaches) -> None:
        self._feeds = feeds

    def allows(self, user: User, target: Target, query: Mapping[str, str]) -> bool:
        """Return whether an agent may do something because of its node."""
        if not (node := node_of(user)):
            return False
        if target.kind is PODS and (target.subresource or target.verb != "create"):
            return self._is_about_own_pods(node, target, query)
        if target.kind is VOLUME_ATTACHMENTS:
            return target.verb == "get" and self._is_attached_here(node, target)
        if target.kind is PERSISTENT_VOLUMES:
            return _is_about_volumes(node, target, query)
        return _is_general(target) or _is_own(node, target) or self._is_needed(node, target, query)

    def registration_of(self, user: User) -> int:
        """Return the revision that created the Node of an agent; 0 without one."""
        node = node_of(user)
        entry = self._feeds.of(NODES).cache.get(NODES.key("", node)) if node else None
        return 0 if entry is None else entry.row.create_revision

    def version_of(self, user: User) -> int:
        """Return a value that changes when an agent can lose access: with its Node or its pods."""
        if not (node := node_of(user)):
            return 0
        pods = self._feeds.of(PODS).cache.select("node", node)
        return hash((self.registration_of(user), *[pod.row.create_revision for pod in pods]))

    def _is_attached_here(self, node: str, target: Target) -> bool:
        entry = self._feeds.of(VOLUME_ATTACHMENTS).cache.get(VOLUME_ATTACHMENTS.key(*target.place))
        if entry is None or target.subresource:
            return False
        return bool(msgspec.json.decode(entry.row.value)["spec"]["nodeName"] == node)

    def _is_about_own_pods(self, node: str, target: Target, query: Mapping[str, str]) -> bool:
        if not target.name:
            selector = query.get("fieldSelector", "")
            # An escaped comma does not end a term.
            selects_own = "\\" not in selector and f"spec.nodeName={node}" in selector.split(",")
            return target.verb in ("list", "watch") and selects_own
        if (target.verb, target.subresource) not in _OWN_PODS:
            return False
        entry = self._feeds.of(PODS).cache.get(PODS.key(*target.place))
        if entry is None:
            # The response is that it is gone. If it is only new, admission checks its node.
            return target.verb in ("get", "delete", "patch")
        return entry.view.spec.node_name == node

    def _is_needed(self, node: str, target: Target, query: Mapping[str, str]) -> bool:
        """Return whether a pod of the node refers to an object."""
        title, name = target.kind.group_resource, target.name
        if not name:
            # A watch of one object, as kubelets have it.
            selector = query.get("fieldSelector", "")
            name = selector.removeprefix("metadata.name=") if "," not in selector else ""
            if name == selector:
                return False
        is_read = target.verb in _READS and not target.subresource
        if not is_read and (title, target.verb, target.subresource) not in _WRITTEN:
            return False
        wanted = (title, target.namespace, name)
        return any(
            wanted in referenced_objects(pod)
            or (title == "secrets" and wanted in self._of_drivers(pod))
            for pod in self._pods(node)
        )

    def _of_drivers(self, pod: Any) -> Iterator[tuple[str, str, str]]:  # noqa: ANN401
        """Yield the Secrets with which drivers mount the persistent volumes of a pod."""
        for title, namespace, name in referenced_objects(pod):
            if title != "persistentvolumeclaims":
                continue
            entry = self._feeds.of(PERSISTENT_VOLUME_CLAIMS).cache.get(
                PERSISTENT_VOLUME_CLAIMS.key(namespace, name)
            )
            if entry is None:
                continue
            claim = msgspec.json.decode(entry.row.value)
            key = PERSISTENT_VOLUMES.key("", claim["spec"].get("volumeName", ""))
            found = self._feeds.of(PERSISTENT_VOLUMES).cache.get(key)
            volume = {"spec": {}} if found is None else msgspec.json.decode(found.row.value)
            if is_bound_to(volume, claim):
                source = volume["spec"].get("csi", {})
                for field in _DRIVER_SECRETS:
                    if reference := source.get(field):
                        yield "secrets", reference.get("namespace", ""), reference["name"]

    def _pods(self, node: str) -> Iterator[Any]:
        for entry in self._feeds.of(PODS).cache.select("node", node):
            yield msgspec.json.decode(entry.row.value)


def _is_general(target: Target) -> bool:
    """Return whether each agent may do something."""
    title = target.kind.group_resource
    if target.verb == "create":
        return title in _CREATED and not target.subresource
    if title in ("events", "events.events.k8s.io"):
        return target.verb in ("update", "patch")
    return title in _READABLE and target.verb in _READS and not target.subresource


def _is_about_volumes(node: str, target: Target, query: Mapping[str, str]) -> bool:
    """Return whether an agent reads a volume, watches its local ones, or reports about one."""
    if target.verb in ("list", "watch"):
        return query.get("labelSelector") == f"{NODE_LABEL}={node}"
    return target.verb in ("get", "patch") and not target.subresource


def _is_own(node: str, target: Target) -> bool:
    """Return whether a request is about the node of an agent, or its lease."""
    if target.kind.group_resource == "leases.coordination.k8s.io" and target.namespace == _LEASES:
        is_own = target.name == node and target.verb in ("get", "update", "patch", "delete")
        return is_own or target.verb == "create"
    is_known = (target.verb, target.subresource) in _OWN.get(target.kind.group_resource, ())
    return is_known and target.name == node
