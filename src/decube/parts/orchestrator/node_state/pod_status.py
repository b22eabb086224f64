"""The kubelet's API calls for its pods: status patches and the final deletion."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.parts.orchestrator.model.kinds import PODS
from decube.parts.orchestrator.model.metadata import key_of, uid_of

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from decube.client.kubernetes.client import KubernetesClient
    from decube.parts.orchestrator.model.api import Pod, PodStatus


async def patch_pod_status(
    api: KubernetesClient, pod: Pod, status: PodStatus, unchanged: Sequence[str] = ("uid",)
) -> Pod:
    """Replace the status of a pod, and return the pod. Raises `DecubeError`.

    The metadata fields named in `unchanged` are preconditions of the patch.
    """
    metadata: Mapping[str, object] = pod["metadata"]
    patch = {
        "metadata": {field: metadata[field] for field in unchanged},
        "status": {**dict.fromkeys(pod.get("status", {})), **status},
    }
    return await api.patch(PODS, *key_of(pod), patch, "status")


async def force_delete_terminated_pod(api: KubernetesClient, pod: Pod) -> None:
    """Delete a pod without a grace period, once its containers exited. Raises `DecubeError`."""
    options = {"gracePeriodSeconds": 0, "preconditions": {"uid": uid_of(pod)}}
    await api.delete(PODS, *key_of(pod), options)
