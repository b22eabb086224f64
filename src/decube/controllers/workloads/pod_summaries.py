"""The facts about a pod by which workloads and PodDisruptionBudgets count and rank their pods."""

from __future__ import annotations

from collections import Counter
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Final

import msgspec

from decube.controllers.workloads.history import controller_revision_hash_label
from decube.controllers.workloads.partial_pods import decode_partial_pod
from decube.kube.conditions import find_condition
from decube.kube.docker.pods import is_completed
from decube.kube.metadata import annotations_of, is_terminating, name_of, namespace_of, uid_of
from decube.kube.placement.pods import is_surge
from decube.kube.pods import (
    DELETION_COST_ANNOTATION,
    is_active,
    is_ready,
    is_rejected,
    is_terminal,
    phase_of,
    pinned_node_name,
    ready_condition,
)

if TYPE_CHECKING:
    from decube.controllers.runtime.snapshot import CachedObject
    from decube.kube.api import Pod

_PHASE_RANKS: Final = {"Unknown": 1, "Running": 2}
_LONG_AGO: Final = "1970-01-01T00:00:00Z"


class PodSummary(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """The pod fields that workload controllers need, in a compact form that is cheap to cache."""

    namespace: str
    name: str
    uid: str
    creation_timestamp: str
    revision_hash: str
    node_name: str
    target_node_name: str
    """The node to which the pod is bound, or to which a DaemonSet has pinned it."""
    is_unschedulable: bool
    phase: str
    is_active: bool
    is_terminal: bool
    is_rejected: bool
    is_terminating: bool
    is_completed: bool
    is_ready: bool
    ready_transition_time: str
    restart_count: int
    """That of the container with the most restarts."""
    deletion_cost: int
    is_surge: bool = False

    @classmethod
    def from_pod(cls, pod: Pod) -> PodSummary:
        """Summarize a decoded pod."""
        node_name = pod["spec"].get("nodeName", "")
        return cls(
            namespace=namespace_of(pod),
            name=name_of(pod),
            uid=uid_of(pod),
            creation_timestamp=pod["metadata"].get("creationTimestamp") or "",
            revision_hash=controller_revision_hash_label(pod),
            node_name=node_name,
            target_node_name=node_name or pinned_node_name(pod),
            is_unschedulable=not node_name and _is_unschedulable(pod),
            phase=phase_of(pod),
            is_active=is_active(pod),
            is_terminal=is_terminal(pod),
            is_rejected=is_rejected(pod),
            is_terminating=is_terminating(pod),
            is_completed=is_completed(pod),
            is_ready=is_ready(pod),
            ready_transition_time=ready_condition(pod).get("lastTransitionTime") or "",
            restart_count=_max_restart_count(pod),
            deletion_cost=_deletion_cost(pod),
            is_surge=is_surge(pod),
        )

    @property
    def object_reference(self) -> Pod:
        """A pod with only its kind, name and uid, to delete it or to name it as an owner."""
        return {
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {"namespace": self.namespace, "name": self.name, "uid": self.uid},
        }

    def as_available_replica(self) -> PodSummary:
        """Return a completed pod as its ReplicaSet counts it, so that its task is not repeated."""
        return msgspec.structs.replace(
            self,
            is_active=True,
            is_terminal=False,
            is_ready=True,
            ready_transition_time=_LONG_AGO,
        )

    def seconds_until_available(self, min_ready_s: int, now: datetime) -> float | None:
        """Return the seconds until the pod has been ready for `minReadySeconds`.

        The result is 0 if it is already available, and None if it is not ready.
        """
        if not self.is_ready:
            return None
        if not min_ready_s:
            return 0.0
        if not self.ready_transition_time:
            return None
        ready_since = datetime.fromisoformat(self.ready_transition_time)
        return max(0.0, (ready_since + timedelta(seconds=min_ready_s) - now).total_seconds())


def summarize_pod(cached: CachedObject[Pod]) -> PodSummary:
    """Extract the fields that workload controllers need from a cached pod."""
    return PodSummary.from_pod(decode_partial_pod(cached))


def sort_for_scale_down(
    pods: list[PodSummary], related: tuple[PodSummary, ...] = ()
) -> list[PodSummary]:
    """Sort pods so that those to delete first come first, like `ActivePodsWithRanks`.

    In order: unscheduled, not running, not ready, lower `pod-deletion-cost`, more active pods on
    the same node (with the `related` ones), ready for a shorter time, more restarts, newer.
    """
    pods_by_node = Counter(pod.node_name for pod in (*pods, *related) if pod.is_active)

    def deletion_priority(pod: PodSummary) -> tuple[object, ...]:
        return (
            not pod.node_name,
            -_PHASE_RANKS.get(pod.phase, 0),
            not pod.is_ready,
            -pod.deletion_cost,
            pods_by_node[pod.node_name],
            not pod.ready_transition_time,
            pod.ready_transition_time,
            pod.restart_count,
            pod.creation_timestamp,
        )

    return sorted(pods, key=deletion_priority, reverse=True)


def _is_unschedulable(pod: Pod) -> bool:
    conditions = pod.get("status", {}).get("conditions")
    return find_condition(conditions, "PodScheduled").get("status") == "False"


def _deletion_cost(pod: Pod) -> int:
    try:
        return int(annotations_of(pod).get(DELETION_COST_ANNOTATION, "0"))
    except ValueError:
        return 0


def _max_restart_count(pod: Pod) -> int:
    statuses = pod.get("status", {}).get("containerStatuses") or ()
    return max((status.get("restartCount", 0) for status in statuses), default=0)
