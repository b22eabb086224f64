"""Decodes only the pod fields that autoscalers read: each one reads all its pods every 15 s."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, TypedDict

import msgspec

from decube.kit.tasks import cooperative_batches
from decube.kube.kinds import PODS
from decube.kube.pods import has_no_containers
from decube.registry.storage.rows import decode_stored_object

if TYPE_CHECKING:
    from decube.controllers.runtime.snapshot import CacheSnapshot
    from decube.kube.api import Pod
    from decube.model.selector import Selector


class _PartialPodMetadata(TypedDict, total=False):
    name: Any
    namespace: Any
    labels: Any
    deletionTimestamp: Any


class _PartialContainer(TypedDict, total=False):
    name: Any
    resources: Any
    restartPolicy: Any


class _PartialPodSpec(TypedDict, total=False):
    nodeName: Any
    containers: list[_PartialContainer] | None
    initContainers: list[_PartialContainer]
    resources: Any
    overhead: Any


class _PartialPodStatus(TypedDict, total=False):
    phase: Any
    startTime: Any
    conditions: Any


class _PartialPod(TypedDict, total=False):
    metadata: _PartialPodMetadata
    spec: _PartialPodSpec
    status: _PartialPodStatus


_DECODER: Final = msgspec.json.Decoder(_PartialPod)
_BATCH_SIZE: Final = 200


async def list_target_pods(
    snapshot: CacheSnapshot, namespace: str, selector: Selector
) -> list[Pod]:
    """Return the pods of a scale target, with their resources and readiness."""
    selected = snapshot.list_undecoded_by_selector(PODS, namespace, selector)
    snapshot.decode_count += len(selected)  # The runner pauses after a costly reconciliation.
    pods = [
        decode_stored_object(PODS, cached.entry.row.value, cached.resource_version, _DECODER)
        async for batch in cooperative_batches(selected, _BATCH_SIZE)
        for cached in batch
    ]
    return [pod for pod in pods if not has_no_containers(pod)]
