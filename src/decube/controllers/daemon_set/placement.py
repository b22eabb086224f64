"""Decides on which nodes a DaemonSet runs, and pins each daemon pod to its node."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kube.node_affinity import RequiredNodeAffinityMatcher
from decube.kube.taints import (
    TAINT_DISK_PRESSURE,
    TAINT_MEMORY_PRESSURE,
    TAINT_NETWORK_UNAVAILABLE,
    TAINT_NOT_READY,
    TAINT_PID_PRESSURE,
    TAINT_UNREACHABLE,
    TAINT_UNSCHEDULABLE,
    taints_of,
    untolerated_blocking_taints,
)

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from decube.controllers.runtime.snapshot import CachedObject
    from decube.kube.api import Node, NodeSelectorTerm, PodSpec, PodTemplateSpec, Taint, Toleration

_DAEMON_TOLERATIONS: Final = (
    (TAINT_NOT_READY, "NoExecute"),
    (TAINT_UNREACHABLE, "NoExecute"),
    (TAINT_DISK_PRESSURE, "NoSchedule"),
    (TAINT_MEMORY_PRESSURE, "NoSchedule"),
    (TAINT_PID_PRESSURE, "NoSchedule"),
    (TAINT_UNSCHEDULABLE, "NoSchedule"),
)
_HOST_NETWORK_TOLERATIONS: Final = ((TAINT_NETWORK_UNAVAILABLE, "NoSchedule"),)


class NodeEligibility(NamedTuple):
    """Whether a node should get a daemon pod, and whether an existing one may stay."""

    should_run: bool
    should_continue_running: bool


_ELIGIBLE: Final = NodeEligibility(should_run=True, should_continue_running=True)


class NodeSummary(NamedTuple):
    """The fields of a Node that decide whether it runs a daemon pod."""

    name: str
    labels: Mapping[str, str]
    taints: Sequence[Taint]


def summarize_node(node: CachedObject[Node]) -> NodeSummary:
    """Extract the fields of a cached Node that decide whether it runs a daemon pod."""
    taints = taints_of(node.decode()) if node.raw_json_contains(b'"taints"') else ()
    return NodeSummary(node.name, node.labels, taints)


class DaemonNodeMatcher:
    """Matches nodes against the node selector, node affinity and tolerations of a pod template."""

    def __init__(self, template: PodTemplateSpec) -> None:
        self._node_name = template["spec"].get("nodeName", "")
        self._affinity = RequiredNodeAffinityMatcher(template["spec"])
        self._tolerations = tolerations_with_daemon_defaults(template["spec"])

    def node_eligibility(self, node: NodeSummary) -> NodeEligibility:
        """Return whether a node should run the daemon pod, like `NodeShouldRunDaemonPod`."""
        if self._node_name not in ("", node.name) or not self._affinity.matches(
            node.name, node.labels
        ):
            return NodeEligibility(should_run=False, should_continue_running=False)
        if not node.taints:
            return _ELIGIBLE
        taints = untolerated_blocking_taints(node.taints, self._tolerations)
        is_evicted = any(taint["effect"] == "NoExecute" for taint in taints)
        return NodeEligibility(should_run=not taints, should_continue_running=not is_evicted)


def tolerations_with_daemon_defaults(spec: PodSpec) -> list[Toleration]:
    """Return a pod's tolerations plus the default ones of daemon pods.

    Like `AddOrUpdateDaemonPodTolerations`.
    """
    taints = (*_DAEMON_TOLERATIONS, *(_HOST_NETWORK_TOLERATIONS if spec.get("hostNetwork") else ()))
    added: list[Toleration] = [
        {"key": key, "operator": "Exists", "effect": effect} for key, effect in taints
    ]
    # A default replaces the same toleration with `tolerationSeconds`, which would evict the pod.
    own = [
        toleration
        for toleration in spec.get("tolerations", ())
        if not any(default.items() <= toleration.items() for default in added)
    ]
    return [*own, *added]


def pin_pod_to_node(spec: PodSpec, node_name: str) -> None:
    """Replace a pod's required node affinity with one that matches only this node."""
    term: NodeSelectorTerm = {
        "matchFields": [{"key": "metadata.name", "operator": "In", "values": [node_name]}]
    }
    affinity = spec.setdefault("affinity", {}).setdefault("nodeAffinity", {})
    affinity["requiredDuringSchedulingIgnoredDuringExecution"] = {"nodeSelectorTerms": [term]}
