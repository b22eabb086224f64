"""The labels and annotations that say which pods run behind a fence, and which nodes keep one."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kube.metadata import annotations_of, labels_of
from decube.kube.replicated_volumes import copy_node_of, is_copy

if TYPE_CHECKING:
    from decube.kube.api import Node, PersistentVolume, Pod, PodSpec, PodTemplateSpec

SINGLETON: Final = "decube.io/singleton"
"""A pod's annotation. Of a namespace's pods with the same value, only one runs at a time."""
CUT_OFF: Final = "volumes.decube.io/cut-off"
"""A PersistentVolume's annotation: its node gets the fence no more."""
FENCING_LABEL: Final = "decube.io/fencing"
"""Is "true" on the nodes whose agents keep fences. Singletons select it."""
FENCING_AGENT: Final = "decube.io/fencing-agent"
"""The `kubeletVersion` of the agent that has set the label, which outlasts a downgrade."""
FENCE_PARTNER: Final = "decube.io/fence-partner"
"""A Node's annotation, with which the leader asks an agent to follow the fences."""


def singleton_of(pod: Pod | PodTemplateSpec) -> str:
    """Return the name of the singleton that a pod or template belongs to, or ""."""
    return (pod.get("metadata", {}).get("annotations") or {}).get(SINGLETON, "")


def is_withdrawn(volume: PersistentVolume) -> bool:
    """Return whether a volume's node must no longer let pods with it reach the network."""
    return CUT_OFF in annotations_of(volume) or is_copy(volume)


def needs_fence(volume: PersistentVolume) -> bool:
    """Return whether a volume's pods can have a successor on another node."""
    return bool(copy_node_of(volume)) or is_withdrawn(volume)


def can_fence(node: Node) -> bool:
    """Return whether the agent that has last reported a node's status keeps fences."""
    version = node.get("status", {}).get("nodeInfo", {}).get("kubeletVersion", "")
    return FENCING_LABEL in labels_of(node) and annotations_of(node).get(FENCING_AGENT) == version


def why_not_fenceable(spec: PodSpec) -> str:
    """Return why the rules in a pod's network namespace could not cut it off, or ""."""
    if spec.get("hostNetwork"):
        return "a pod in its node's network cannot be cut off; publish its ports instead"
    if spec.get("runtimeClassName"):
        return "another runtime may bypass the rules that cut a pod off; use the default one"
    return ""
