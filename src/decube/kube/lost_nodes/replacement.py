"""Decides which pods of a lost node are replaced at once, instead of after their tolerations."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kube.docker.compose_networks import APPLICATION_LABEL
from decube.kube.metadata import annotations_of, controller_of, labels_of
from decube.kube.pods import init_and_regular_containers
from decube.kube.taints import TAINT_UNREACHABLE, find_toleration
from decube.kube.unnamed_volumes.protocol import unsaved_paths

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.kube.api import Pod, Taint, Volume

QUICK_REPLACEMENT: Final = "decube.io/quick-replacement"
"""As a label of a namespace, "true" opts in. As an annotation of a pod, "false" opts out."""
_DEFAULT_TOLERATION_S: Final = 300
_UNREACHABLE: Final[Taint] = {"key": TAINT_UNREACHABLE, "effect": "NoExecute"}
_SOURCES_WITHOUT_STATE: Final = frozenset(
    {"configMap", "downwardAPI", "emptyDir", "image", "projected", "secret"}
)
_PATHS_OF_EVERY_MACHINE: Final = frozenset(
    {"/etc/localtime", "/etc/ssl/certs", "/etc/timezone", "/usr/share/zoneinfo"}
)


def is_replaced_quickly(pod: Pod, namespace_labels: Mapping[str, str]) -> bool:
    """Return whether a pod is evicted as soon as its node is lost."""
    is_opted_in = has_opted_in(labels_of(pod), namespace_labels)
    owner = controller_of(pod)
    # Other controllers wait for the old pod's end, or would repeat work that may have been done.
    has_replica_set = owner is not None and owner["kind"] == "ReplicaSet"
    return is_opted_in and has_replica_set and not _has_opted_out(pod) and is_stateless(pod)


def has_opted_in(labels: Mapping[str, str], namespace_labels: Mapping[str, str]) -> bool:
    """Return whether a pod belongs to an application, or its namespace asks for the same."""
    return APPLICATION_LABEL in labels or namespace_labels.get(QUICK_REPLACEMENT) == "true"


def is_stateless(pod: Pod) -> bool:
    """Return whether a pod has no claim, and no files on its node that its user wants to keep."""
    volumes = pod["spec"].get("volumes") or ()
    return not unsaved_paths(pod).written and not any(_has_state(pod, volume) for volume in volumes)


def _has_opted_out(pod: Pod) -> bool:
    if annotations_of(pod).get(QUICK_REPLACEMENT) == "false":
        return True
    toleration = find_toleration(pod["spec"].get("tolerations") or (), _UNREACHABLE)
    if toleration is None:
        return False
    limit_s = toleration.get("tolerationSeconds")
    return limit_s is None or limit_s > _DEFAULT_TOLERATION_S


def _has_state(pod: Pod, volume: Volume) -> bool:
    if "hostPath" not in volume:
        return _SOURCES_WITHOUT_STATE.isdisjoint(volume)
    if volume["hostPath"]["path"].rstrip("/") not in _PATHS_OF_EVERY_MACHINE:
        return True  # Even if the pod only reads it, another machine may not have it.
    return any(
        mount["name"] == volume["name"] and not mount.get("readOnly")
        for container in init_and_regular_containers(pod["spec"])
        for mount in container.get("volumeMounts") or ()
    )
