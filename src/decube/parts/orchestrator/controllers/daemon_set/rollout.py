"""Decides node by node which daemon pods to create and delete.

A rolling update replaces at most `maxUnavailable` pods at a time. With `maxSurge`, a node's new pod
starts first, and its old pod is deleted when the new one is available.
"""

from __future__ import annotations

from datetime import datetime, timedelta
from functools import partial
from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.controllers.daemon_set.placement import (
    NodeEligibility,
    target_node_name,
)
from decube.parts.orchestrator.controllers.runtime.plan import shortest_requeue_delay_s
from decube.parts.orchestrator.controllers.workloads.counts import resolve_int_or_percent
from decube.parts.orchestrator.controllers.workloads.history import controller_revision_hash_label
from decube.parts.orchestrator.controllers.workloads.pods import seconds_until_pod_available
from decube.parts.orchestrator.model.metadata import is_terminating, name_of
from decube.parts.orchestrator.model.pods import is_ready, is_terminal, phase_of

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.api import DaemonSet, Pod

_FAILED_POD_BACKOFF: Final = timedelta(seconds=10)
"""The minimum age at which a failed pod is replaced."""


class DaemonSetRolloutPlanner:
    """Decides which nodes need a new pod of a DaemonSet, and which of its pods to delete."""

    def __init__(
        self,
        daemon_set: DaemonSet,
        pods: list[Pod],
        nodes: dict[str, NodeEligibility],
        revision_hash: str,
        now: datetime,
    ) -> None:
        self.nodes = nodes
        self.desired_count = sum(node.should_run for node in nodes.values())
        self.pods_by_node: dict[str, list[Pod]] = {}
        for pod in sorted(pods, key=_scheduled_then_oldest_sort_key):
            if not (is_terminating(pod) and is_terminal(pod)):
                self.pods_by_node.setdefault(target_node_name(pod), []).append(pod)
        self.nodes_needing_pods: list[str] = []
        self.pods_to_delete: list[Pod] = []
        self.requeue_after_s: float | None = None

        self._revision_hash, self._now = revision_hash, now
        self._min_ready_s = daemon_set["spec"].get("minReadySeconds", 0)
        rolling_update = daemon_set["spec"]["updateStrategy"].get("rollingUpdate") or {}
        resolve = partial(resolve_int_or_percent, total=self.desired_count, round_up=True)
        self._max_surge = resolve(rolling_update.get("maxSurge"))
        self._max_unavailable = max(1, resolve(rolling_update.get("maxUnavailable")))

    def is_pod_updated(self, pod: Pod) -> bool:
        """Return whether a pod was created from the current template."""
        return controller_revision_hash_label(pod) == self._revision_hash

    def is_pod_available(self, pod: Pod) -> bool:
        """Return whether a pod has been ready for `minReadySeconds`."""
        return seconds_until_pod_available(pod, self._min_ready_s, self._now) == 0

    def _non_terminating_pods_on_node(self, node_name: str) -> list[Pod]:
        return [pod for pod in self.pods_by_node.get(node_name, ()) if not is_terminating(pod)]

    def plan_one_pod_per_node(self) -> None:
        """Plan one daemon pod on each eligible node and none on the other nodes."""
        for name, node in self.nodes.items():
            if node.should_run and name not in self.pods_by_node:
                self.nodes_needing_pods.append(name)
            elif node.should_continue_running:
                self._plan_excess_pod_deletes(name, node)
            else:
                self.pods_to_delete += self._non_terminating_pods_on_node(name)
        for name in self.pods_by_node:
            if name not in self.nodes:
                # The node monitor deletes the pods that were already bound to a deleted node.
                self.pods_to_delete += [
                    pod
                    for pod in self._non_terminating_pods_on_node(name)
                    if not pod["spec"].get("nodeName")
                ]

    def _plan_excess_pod_deletes(self, name: str, node: NodeEligibility) -> None:
        """Plan deleting a node's terminal and surplus daemon pods, like `podsShouldBeOnNode`."""
        pods = self._non_terminating_pods_on_node(name)
        for pod in filter(is_terminal, pods):
            self._plan_terminal_pod_delete(pod)
        active = [pod for pod in pods if not is_terminal(pod)]
        if not self._max_surge:
            self.pods_to_delete += active[1:]
            return
        if not pods and node.should_run:
            self.nodes_needing_pods.append(name)
        new = [pod for pod in active if self.is_pod_updated(pod)]
        old = [pod for pod in active if not self.is_pod_updated(pod)]
        self.pods_to_delete += [*new[1:], *old[1:]]
        if new and old and (not is_ready(old[0]) or self.is_pod_available(new[0])):
            self.pods_to_delete.append(old[0])

    def _plan_terminal_pod_delete(self, pod: Pod) -> None:
        """Plan deleting a succeeded daemon pod now, or a failed one after a backoff."""
        created = datetime.fromisoformat(pod["metadata"]["creationTimestamp"])
        backoff_s = (created + _FAILED_POD_BACKOFF - self._now).total_seconds()
        if backoff_s <= 0 or phase_of(pod) == "Succeeded":
            self.pods_to_delete.append(pod)
        else:
            self.requeue_after_s = shortest_requeue_delay_s([backoff_s, self.requeue_after_s])

    def plan_rolling_update(self) -> None:
        """Plan the next step of a DaemonSet's rolling update.

        Call only if `plan_one_pod_per_node` has planned no pod creation or deletion.
        """
        if self._max_surge:
            self._plan_surge_pods()
            return
        unavailable_count = 0
        old_available: list[Pod] = []
        for name, node in self.nodes.items():
            pods = self._non_terminating_pods_on_node(name)
            if not pods:
                unavailable_count += node.should_run
            elif self.is_pod_updated(pods[0]):
                unavailable_count += not self.is_pod_available(pods[0])
            elif self.is_pod_available(pods[0]):
                old_available.append(pods[0])
            else:
                self.pods_to_delete.append(pods[0])
                unavailable_count += 1
        self.pods_to_delete += old_available[: max(0, self._max_unavailable - unavailable_count)]

    def _plan_surge_pods(self) -> None:
        """Plan creating updated daemon pods next to outdated ones, within `maxSurge`."""
        surge_count = 0
        candidates: list[str] = []
        for name, node in self.nodes.items():
            pods = self._non_terminating_pods_on_node(name)
            old = [pod for pod in pods if not self.is_pod_updated(pod)]
            if old and len(old) < len(pods):
                surge_count += 1
            elif old and node.should_run:
                (candidates if self.is_pod_available(old[0]) else self.nodes_needing_pods).append(
                    name
                )
        self.nodes_needing_pods += candidates[: max(0, self._max_surge - surge_count)]


def _scheduled_then_oldest_sort_key(pod: Pod) -> tuple[bool, str, str]:
    return not pod["spec"].get("nodeName"), pod["metadata"]["creationTimestamp"], name_of(pod)
