"""Decodes the fields of a pod that workloads, PodDisruptionBudgets and Services depend on.

Their controllers read all their pods whenever one changes. Most of a pod is `managedFields`,
volumes and the details of containers, which are skipped.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final, TypedDict, cast

import msgspec

from decube.controllers.runtime.snapshot import new_partial_object_decoder

if TYPE_CHECKING:
    from decube.controllers.runtime.snapshot import CachedObject
    from decube.kube.api import Pod


def decode_partial_pod(pod: CachedObject[Pod]) -> Pod:
    """Decode only the pod fields that controllers need (`_PartialPod`), or else the whole pod."""
    with suppress(msgspec.ValidationError):
        partial = pod.decode_selected_fields(_PARTIAL_POD)
        if partial.get("spec", {}).get("containers"):
            return cast("Pod", {"kind": "Pod", "apiVersion": "v1", **partial})
    return pod.decode()  # a record of the flat pod API, with a free-form status


class _PartialPodMetadata(TypedDict, total=False):
    name: object
    namespace: object
    uid: object
    labels: object
    annotations: object
    ownerReferences: object
    creationTimestamp: object
    deletionTimestamp: object


class _PartialContainer(TypedDict, total=False):
    ports: object
    restartPolicy: object


class _PartialPodSpec(TypedDict, total=False):
    nodeName: object
    affinity: object
    hostname: object
    subdomain: object
    containers: list[_PartialContainer]
    initContainers: list[_PartialContainer]


class _PartialPodCondition(TypedDict, total=False):
    type: object
    status: object
    lastTransitionTime: object


class _PartialContainerStatus(TypedDict, total=False):
    restartCount: object


class _PartialPodStatus(TypedDict, total=False):
    phase: object
    message: object
    podIP: object
    podIPs: object
    conditions: list[_PartialPodCondition] | None
    containerStatuses: list[_PartialContainerStatus] | None


class _PartialPod(TypedDict, total=False):
    metadata: _PartialPodMetadata
    spec: _PartialPodSpec
    status: _PartialPodStatus


_PARTIAL_POD: Final = new_partial_object_decoder(_PartialPod)
