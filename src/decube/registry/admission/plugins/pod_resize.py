"""The PodResizeValidator admission plugin: rejects a resize that the pod's node can never grant."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.kube.errors import forbidden
from decube.kube.kinds import NODES, PODS
from decube.kube.metadata import labels_of, name_of
from decube.kube.nodes import LABEL_OS
from decube.kube.resize import RESIZABLE_RESOURCES
from decube.kube.resource_lists import parse_resources, pod_requests, resource_list_to_integers

if TYPE_CHECKING:
    from decube.kube.api import Pod
    from decube.kube.errors import StatusError
    from decube.registry.cache.listers import ObjectLister


async def validate_resize_fits_node(pod: Pod, listers: ObjectLister | None) -> None:
    """Validate a resized pod's requests against its node's `allocatable`. Raises `StatusError`."""
    if listers is None or not (node_name := pod["spec"].get("nodeName")):
        return
    node = await listers.get_from_cache_or_store(NODES, "", node_name)
    if node is None:
        raise forbidden(PODS, name_of(pod), f'node "{node_name}" not found')
    if (system := labels_of(node).get(LABEL_OS, "linux")) != "linux":
        reason = f'pod resize is only supported on linux nodes, node "{node_name}" is "{system}"'
        raise _resize_forbidden_error(pod, "UnsupportedPlatform", reason)
    allocatable = parse_resources(node.get("status", {}).get("allocatable"))
    requests, offered = map(resource_list_to_integers, (pod_requests(pod["spec"]), allocatable))
    shortages = [
        f"{name}, requested: {requests[name]}, allocatable: {offered.get(name, 0)}"
        for name in RESIZABLE_RESOURCES
        if requests.get(name, 0) > offered.get(name, 0)
    ]
    if shortages:
        reason = f"node didn't have enough allocatable resources: {'; '.join(shortages)}"
        raise _resize_forbidden_error(pod, "NodeCapacity", reason)


def _resize_forbidden_error(pod: Pod, cause: str, reason: str) -> StatusError:
    """Return the 403 error for a pod resize, with a `cause` that a vertical autoscaler can read."""
    error = forbidden(PODS, name_of(pod), reason)
    error.details["causes"] = [{"reason": cause}]
    return error
