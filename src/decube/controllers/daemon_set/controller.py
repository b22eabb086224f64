"""The DaemonSet controller: runs one pod on each eligible node."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, override

from decube.controllers.daemon_set.placement import (
    DaemonNodeMatcher,
    NodeEligibility,
    pin_pod_to_node,
    summarize_node,
    tolerations_with_daemon_defaults,
)
from decube.controllers.daemon_set.rollout import DaemonSetRolloutPlanner
from decube.controllers.runtime.controller import Controller
from decube.controllers.runtime.plan import (
    EventToRecord,
    ReconcilePlan,
    plan_status_update,
    shortest_requeue_delay_s,
)
from decube.controllers.runtime.watches import (
    Watch,
    map_to_all_objects,
    spec_labels_or_owners_changed,
)
from decube.controllers.workloads.adoption import (
    plan_adoption_and_release,
    watch_orphans_for_adoption,
)
from decube.controllers.workloads.counts import omit_empty_fields
from decube.controllers.workloads.history import (
    ControllerRevisionHistory,
    controller_revision_hash_label,
)
from decube.controllers.workloads.pod_summaries import summarize_pod
from decube.controllers.workloads.pods import plan_pod_creates, plan_pod_delete, pod_from_template
from decube.kube.api import DaemonSet, DaemonSetStatus, Node, Pod
from decube.kube.kinds import CONTROLLER_REVISIONS, DAEMON_SETS, NODES, PODS
from decube.kube.metadata import ObjectKey, annotations_of, is_terminating, key_of
from decube.kube.workloads import DAEMON_SET_GENERATION, REVISION_HASH_LABEL

if TYPE_CHECKING:
    from decube.controllers.runtime.snapshot import CachedObject, CacheSnapshot

_NODE_CHANGES_S: Final = 0.1
"""Nodes are often labeled or tainted in bulk, and each DaemonSet then visits all of them."""
_TEMPLATE_GENERATION_LABEL: Final = "pod-template-generation"


class DaemonSetController(Controller[DaemonSet]):
    """Creates and deletes daemon pods as nodes and the template change, like `syncDaemonSet`."""

    name = "daemonset-controller"
    kind = DAEMON_SETS
    owns = (PODS, CONTROLLER_REVISIONS)

    def __init__(self) -> None:
        self.watches = (
            watch_orphans_for_adoption(PODS, DAEMON_SETS),
            watch_orphans_for_adoption(CONTROLLER_REVISIONS, DAEMON_SETS),
            Watch(
                NODES,
                map_to_all_objects(DAEMON_SETS),
                spec_labels_or_owners_changed,
                debounce_s=_NODE_CHANGES_S,
                update_keys=self._map_node_update_to_daemon_sets,
            ),
        )
        # The matcher of each DaemonSet's last plan. One with a newer template is queued anyway.
        self._matchers: dict[ObjectKey, DaemonNodeMatcher] = {}

    def _map_node_update_to_daemon_sets(
        self, old: CachedObject[Node], new: CachedObject[Node]
    ) -> list[ObjectKey]:
        """Return the DaemonSets for which a node's eligibility has changed."""
        before, after = summarize_node(old), summarize_node(new)
        return [
            key
            for key, matcher in self._matchers.items()
            if matcher.node_eligibility(before) != matcher.node_eligibility(after)
        ]

    @override
    def drop_state_of_deleted_object(self, key: ObjectKey) -> None:
        self._matchers.pop(key, None)

    @override
    def plan(self, daemon_set: DaemonSet, snapshot: CacheSnapshot) -> ReconcilePlan:
        spec = daemon_set["spec"]
        history = ControllerRevisionHistory(daemon_set, snapshot)
        owned, steps = plan_adoption_and_release(daemon_set, PODS, snapshot)
        pods = snapshot.get_or_compute_summaries(summarize_pod, owned)
        placement = self._matchers[key_of(daemon_set)] = DaemonNodeMatcher(spec["template"])
        nodes = {
            node.name: placement.node_eligibility(node)
            for node in snapshot.get_or_compute_summaries(
                summarize_node, snapshot.list_undecoded_objects(NODES)
            )
        }
        for _, name in snapshot.unreadable_object_keys(NODES):
            nodes[name] = NodeEligibility(should_run=False, should_continue_running=True)
        revision_hash = controller_revision_hash_label(history.latest)
        rollout = DaemonSetRolloutPlanner(
            daemon_set, pods, nodes, history.latest_hashes, snapshot.now
        )
        if not is_terminating(daemon_set):
            rollout.plan_one_pod_per_node()
            is_settled = not rollout.nodes_needing_pods and not rollout.pods_to_delete
            if is_settled and spec["updateStrategy"]["type"] == "RollingUpdate":
                rollout.plan_rolling_update()
            steps += history.steps
            steps += [
                plan_pod_creates(_new_daemon_pod(daemon_set, node_name, revision_hash))
                for node_name in rollout.nodes_needing_pods
            ]
            steps += [plan_pod_delete(pod.object_reference) for pod in rollout.pods_to_delete]
            steps += history.plan_history_truncation(
                spec["revisionHistoryLimit"], {pod.revision_hash for pod in pods}
            )
        status = _new_daemon_set_status(daemon_set, rollout, history.collision_count)
        if status != daemon_set.get("status"):
            steps.append(plan_status_update(daemon_set, status))
        delays_s = [rollout.requeue_after_s]
        if min_ready_s := spec.get("minReadySeconds"):
            delays_s += [pod.seconds_until_available(min_ready_s, snapshot.now) for pod in pods]
        events = [
            EventToRecord(
                f"{pod.phase}DaemonPod",
                f"Deleting {pod.phase.lower()} pod {pod.name} on node {pod.node_name}",
                is_warning=pod.phase == "Failed",
            )
            for pod in rollout.pods_to_delete
            if pod.is_terminal
        ]
        return ReconcilePlan(
            steps,
            shortest_requeue_delay_s(filter(None, delays_s)),
            events,
            is_irreversible=history.has_new_collision,
        )


def _new_daemon_pod(daemon_set: DaemonSet, node_name: str, revision_hash: str) -> Pod:
    pod = pod_from_template(daemon_set, daemon_set["spec"]["template"])
    labels = pod["metadata"]["labels"]
    labels[REVISION_HASH_LABEL] = revision_hash
    if generation := annotations_of(daemon_set).get(DAEMON_SET_GENERATION):
        labels[_TEMPLATE_GENERATION_LABEL] = generation
    pod["spec"]["tolerations"] = tolerations_with_daemon_defaults(pod["spec"])
    pin_pod_to_node(pod["spec"], node_name)
    return pod


def _new_daemon_set_status(
    daemon_set: DaemonSet, rollout: DaemonSetRolloutPlanner, collision_count: int
) -> DaemonSetStatus:
    """Return a DaemonSet's new status, which counts the oldest daemon pod of each node."""
    occupied = [name for name in rollout.nodes if name in rollout.pods_by_node]
    scheduled = [
        rollout.pods_by_node[name][0] for name in occupied if rollout.nodes[name].should_run
    ]
    available = sum(map(rollout.is_pod_available, scheduled))
    optional: DaemonSetStatus = {
        "observedGeneration": daemon_set["metadata"]["generation"],
        "updatedNumberScheduled": sum(map(rollout.is_pod_updated, scheduled)),
        "numberAvailable": available,
        "numberUnavailable": rollout.desired_count - available,
    }
    status: DaemonSetStatus = {
        "currentNumberScheduled": len(scheduled),
        "numberMisscheduled": len(occupied) - len(scheduled),
        "desiredNumberScheduled": rollout.desired_count,
        "numberReady": sum(pod.is_ready for pod in scheduled),
        **omit_empty_fields(optional),
    }
    # Validation rejects its removal, even if it is 0.
    if collision_count or "collisionCount" in daemon_set.get("status", {}):
        status["collisionCount"] = collision_count
    return status
