"""Decides node by node which daemon pods to create and delete.

A rolling update replaces at most `maxUnavailable` pods at a time. With `maxSurge`, a node's new pod
starts first, and its old pod is deleted when the new one is available, or when it is not ready
itself. The old pod of an add-on stays even then.
"""

from __future__ import annotations

from collections import defaultdict
from datetime import datetime, timedelta
from functools import partial
from typing import TYPE_CHECKING, Final

from decube.controllers.runtime.plan import shortest_requeue_delay_s
from decube.controllers.workloads.counts import resolve_int_or_percent
from decube.model.addons.names import ADDON_LABEL

if TYPE_CHECKING:
    from decube.controllers.daemon_set.placement import NodeEligibility
    from decube.controllers.workloads.pod_summaries import PodSummary
    from decube.kube.api import DaemonSet

_FAILED_POD_BACKOFF: Final = timedelta(seconds=10)
"""The minimum age at which a failed pod is replaced."""


class DaemonSetRolloutPlanner:
    """Decides which nodes need a new pod of a DaemonSet, and which of its pods to delete."""

    def __init__(
        self,
        daemon_set: DaemonSet,
        pods: list[PodSummary],
        nodes: dict[str, NodeEligibility],
        updated_hashes: set[str],
        now: datetime,
    ) -> None:
        self.nodes = nodes
        self.desired_count = sum(node.should_run for node in nodes.values())
        self.pods_by_node: dict[str, list[PodSummary]] = {}
        self._non_terminating_pods: defaultdict[str, list[PodSummary]] = defaultdict(list)
        for pod in sorted(pods, key=_scheduled_then_oldest_sort_key):
            if not (pod.is_terminating and pod.is_terminal):
                self.pods_by_node.setdefault(pod.target_node_name, []).append(pod)
            if not pod.is_terminating:
                self._non_terminating_pods[pod.target_node_name].append(pod)
        self.nodes_needing_pods: list[str] = []
        self.pods_to_delete: list[PodSummary] = []
        self.requeue_after_s: float | None = None

        self._updated_hashes, self._now = updated_hashes, now
        self._min_ready_s = daemon_set["spec"].get("minReadySeconds", 0)
        self._is_addon = ADDON_LABEL in (daemon_set.get("metadata", {}).get("labels") or {})
        strategy = daemon_set["spec"]["updateStrategy"]
        is_on_delete = strategy.get("type") == "OnDelete"  # It can have a leftover `rollingUpdate`.
        rolling_update = {} if is_on_delete else strategy.get("rollingUpdate") or {}
        resolve = partial(resolve_int_or_percent, total=self.desired_count, round_up=True)
        self._max_surge = resolve(rolling_update.get("maxSurge"))
        self._max_unavailable = max(1, resolve(rolling_update.get("maxUnavailable")))

    def is_pod_updated(self, pod: PodSummary) -> bool:
        """Return whether a pod was created from the current template."""
        return pod.revision_hash in self._updated_hashes

    def is_pod_available(self, pod: PodSummary) -> bool:
        """Return whether a pod has been ready for `minReadySeconds`."""
        return pod.seconds_until_available(self._min_ready_s, self._now) == 0

    def plan_one_pod_per_node(self) -> None:
        """Plan one daemon pod on each eligible node and none on the other nodes."""
        for name, node in self.nodes.items():
            if node.should_run and name not in self.pods_by_node:
                self.nodes_needing_pods.append(name)
            elif node.should_continue_running:
                self._plan_excess_pod_deletes(name, node)
            else:
                self.pods_to_delete += self._non_terminating_pods[name]
        for name in self.pods_by_node:
            if name not in self.nodes:
                # The node monitor deletes the pods that were already bound to a deleted node.
                self.pods_to_delete += [
                    pod for pod in self._non_terminating_pods[name] if not pod.node_name
                ]

    def _plan_excess_pod_deletes(self, name: str, node: NodeEligibility) -> None:
        """Plan deleting a node's terminal and surplus daemon pods, like `podsShouldBeOnNode`."""
        pods = self._non_terminating_pods[name]
        if len(pods) == 1 and pods[0].is_active:
            return
        for pod in pods:
            if pod.is_terminal:
                self._plan_terminal_pod_delete(pod)
        active = [pod for pod in pods if pod.is_active]
        if not self._max_surge:
            self.pods_to_delete += active[1:]
            return
        if not pods and node.should_run:
            self.nodes_needing_pods.append(name)
        new = [pod for pod in active if self.is_pod_updated(pod)]
        old = [pod for pod in active if not self.is_pod_updated(pod)]
        self.pods_to_delete += [*new[1:], *old[1:]]
        if new and old and self._may_replace(old[0], new[0]):
            self.pods_to_delete.append(old[0])

    def _may_replace(self, old: PodSummary, new: PodSummary) -> bool:
        """Return whether a node's old pod can go, now that it has a new one.

        A few failed probes must not cost the ingress controller the only pod whose image the node
        has. So the old pod of an add-on only goes early to make room.
        """
        if self.is_pod_available(new):
            return True
        return not old.is_ready and (not self._is_addon or new.is_unschedulable)

    def _plan_terminal_pod_delete(self, pod: PodSummary) -> None:
        """Plan deleting a succeeded daemon pod now, or a failed one after a backoff."""
        created = datetime.fromisoformat(pod.creation_timestamp)
        backoff_s = (created + _FAILED_POD_BACKOFF - self._now).total_seconds()
        if backoff_s <= 0 or pod.phase == "Succeeded":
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
        old_available: list[PodSummary] = []
        for name, node in self.nodes.items():
            pods = self._non_terminating_pods[name]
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
        """Plan creating updated daemon pods next to outdated ones, within `maxSurge`.

        An outdated pod on a node that gets no new one is deleted once enough others are available.
        """
        surge_count = available_count = 0
        misscheduled: list[PodSummary] = []
        candidates: list[str] = []
        for name, node in self.nodes.items():
            pods = self._non_terminating_pods[name]
            old = [pod for pod in pods if not self.is_pod_updated(pod)]
            available_count += any(map(self.is_pod_available, pods))
            if old and len(old) < len(pods):
                surge_count += 1
            elif old and node.should_run:
                (candidates if self.is_pod_available(old[0]) else self.nodes_needing_pods).append(
                    name
                )
            elif old:
                (misscheduled if self.is_pod_available(old[0]) else self.pods_to_delete).append(
                    old[0]
                )
        self.pods_to_delete += misscheduled[: max(0, available_count - self.desired_count)]
        self.nodes_needing_pods += candidates[: max(0, self._max_surge - surge_count)]


def _scheduled_then_oldest_sort_key(pod: PodSummary) -> tuple[bool, str, str]:
    return not pod.node_name, pod.creation_timestamp, pod.name
