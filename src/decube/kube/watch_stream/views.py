"""The views of objects that an agent's watch stream carries, and the patches of EndpointSlices.

A view has only what the agent uses, so that other changes cost no event. Its fields are part of the
protocol: an agent that needs more asks for a view with a new name, which older servers reject.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.kube.pod_tunnel import TUNNEL_MODE_ANNOTATION, WIREGUARD_KEY_ANNOTATION

if TYPE_CHECKING:
    from decube.kube.api import Node
    from decube.kube.metadata import Object

PEER_VIEW: Final = "peer"
VERSION_VIEW: Final = "version"
_PEER_ANNOTATIONS: Final = (TUNNEL_MODE_ANNOTATION, WIREGUARD_KEY_ANNOTATION)


def peer_view(node: Node) -> Node:
    """Return what the pod network needs of a Node. It has no `resourceVersion`."""
    metadata, spec, status = node["metadata"], node.get("spec") or {}, node.get("status") or {}
    annotations = metadata.get("annotations") or {}
    view: Node = {
        "metadata": {
            "name": metadata["name"],
            "creationTimestamp": metadata.get("creationTimestamp") or "",
            "annotations": {
                key: annotations[key] for key in _PEER_ANNOTATIONS if key in annotations
            },
        },
        "spec": {"podCIDRs": spec.get("podCIDRs") or [spec.get("podCIDR", "")]},
        "status": {
            "addresses": [
                entry
                for entry in status.get("addresses") or ()
                if entry.get("type") == "InternalIP"
            ],
            "conditions": [
                {"type": "Ready", "status": condition.get("status", "")}
                for condition in status.get("conditions") or ()
                if condition.get("type") == "Ready"
            ],
        },
    }
    if provider := spec.get("providerID"):
        view["spec"]["providerID"] = provider
    return view


def version_view(item: Object) -> Object:
    """Return what shows that the source of a volume has changed, and none of its data."""
    metadata = item["metadata"]
    return {
        "metadata": {
            "namespace": metadata.get("namespace", ""),
            "name": metadata["name"],
            "resourceVersion": metadata.get("resourceVersion", ""),
        },
        "immutable": item.get("immutable", False),
    }


def without_managed_fields(item: Object) -> Object:
    """Drop `managedFields`, which only writers need and which is often the largest field."""
    item["metadata"].pop("managedFields", None)
    return item


def diff_endpoints(old: Object, new: Object) -> Object | None:
    """Return the changed fields of an EndpointSlice and of its metadata; None if one is removed.

    `[start, end]` stands for old endpoints: from A B C D to A B X D is `[[0, 2], X, [3, 4]]`.
    """
    if old.keys() - new.keys() or old["metadata"].keys() - new["metadata"].keys():
        return None
    if not new.get("endpoints"):
        return None
    encode = msgspec.json.encode
    positions = {encode(endpoint): at for at, endpoint in enumerate(old.get("endpoints") or ())}
    parts: list[Any] = []
    for endpoint in new["endpoints"]:
        if (at := positions.get(encode(endpoint))) is None:
            parts.append(endpoint)
        elif parts and isinstance(parts[-1], list) and parts[-1][1] == at:
            parts[-1][1] += 1
        else:
            parts.append([at, at + 1])
    metadata = _changed_fields(old["metadata"], new["metadata"])
    return {**_changed_fields(old, new), "metadata": metadata, "endpoints": parts}


def patch_endpoints(old: Object, patch: Object) -> Object:
    """Return the EndpointSlice that `diff_endpoints` has described."""
    endpoints: list[Object] = []
    for part in patch["endpoints"]:
        endpoints += old["endpoints"][part[0] : part[1]] if isinstance(part, list) else [part]
    metadata = {**old["metadata"], **patch["metadata"]}
    return {**old, **patch, "metadata": metadata, "endpoints": endpoints}


def _changed_fields(old: Object, new: Object) -> Object:
    return {name: value for name, value in new.items() if name not in old or old[name] != value}
