"""The ReplicaSet and ReplicationController controllers: keep `spec.replicas` pods running."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final, cast, override

from msgspec.structs import replace

from decube.controllers.runtime.controller import Controller
from decube.controllers.runtime.indexes import equality_based_selector_of
from decube.controllers.runtime.plan import (
    ReconcilePlan,
    Step,
    plan_status_update,
    shortest_requeue_delay_s,
)
from decube.controllers.workloads.adoption import (
    plan_adoption_and_release,
    watch_orphans_for_adoption,
)
from decube.controllers.workloads.counts import omit_empty_fields
from decube.controllers.workloads.pod_summaries import (
    PodSummary,
    sort_for_scale_down,
    summarize_pod,
)
from decube.controllers.workloads.pods import (
    BURST_REPLICAS,
    POD_BINDING_S,
    plan_pod_creates,
    plan_pod_delete,
    pod_from_template,
)
from decube.controllers.workloads.rejected_pods import RejectionBackoff, rejection_backoff
from decube.kube.api import ReplicaSet, ReplicaSetCondition, ReplicaSetStatus, ReplicationController
from decube.kube.conditions import find_condition, without_condition
from decube.kube.kinds import PODS, REPLICA_SETS, REPLICATION_CONTROLLERS
from decube.kube.metadata import is_terminating, uid_of
from decube.model.selector import Selector

if TYPE_CHECKING:
    from decube.controllers.runtime.snapshot import CacheSnapshot

REPLICA_FAILURE: Final = "ReplicaFailure"
_SUMMARIZE_RELATED_POD: Final = partial(summarize_pod)
"""A separate function, because a snapshot caches one set of summaries for each."""


class ReplicaSetController(Controller[ReplicaSet]):
    """Creates and deletes the pods of a ReplicaSet, and reports their counts in its status."""

    name = "replicaset-controller"
    kind = REPLICA_SETS
    owns = (PODS,)
    watches = (watch_orphans_for_adoption(PODS, REPLICA_SETS),)

    @override
    def plan(self, replica_set: ReplicaSet, snapshot: CacheSnapshot) -> ReconcilePlan:
        return _plan_replica_set_sync(replica_set, snapshot)


class ReplicationControllerController(Controller[ReplicationController]):
    """Reconciles a ReplicationController as a ReplicaSet whose selector has only `matchLabels`."""

    name = "replicationcontroller-controller"
    event_source = "replication-controller"
    kind = REPLICATION_CONTROLLERS
    owns = (PODS,)
    watches = (
        watch_orphans_for_adoption(PODS, REPLICATION_CONTROLLERS, equality_based_selector_of),
    )

    @override
    def plan(self, controller: ReplicationController, snapshot: CacheSnapshot) -> ReconcilePlan:
        spec = {**controller["spec"], "selector": {"matchLabels": controller["spec"]["selector"]}}
        replica_set = cast(ReplicaSet, {**controller, "spec": spec})
        return _plan_replica_set_sync(replica_set, snapshot)


def _plan_replica_set_sync(replica_set: ReplicaSet, snapshot: CacheSnapshot) -> ReconcilePlan:
    """Plan scaling a ReplicaSet's pods and updating its status, like `syncReplicaSet`."""
    spec = replica_set["spec"]
    owned, steps = plan_adoption_and_release(replica_set, PODS, snapshot)
    pods = snapshot.get_or_compute_summaries(summarize_pod, owned)
    pods = [pod.as_available_replica() if pod.is_completed else pod for pod in pods]
    active = [pod for pod in pods if pod.is_active]
    if 0 < spec["replicas"] < len(active):
        pods = _without_counting_surge_pod(pods)
        active = [pod for pod in pods if pod.is_active]
    missing = spec["replicas"] - len(active)
    backoff = rejection_backoff(pods, snapshot.now) if missing > 0 else RejectionBackoff()
    if not is_terminating(replica_set) and not backoff.remaining_s:
        steps += _plan_pod_creates_or_deletes(replica_set, active, missing, snapshot)
        steps += [plan_pod_delete(pod.object_reference) for pod in backoff.surplus[:BURST_REPLICAS]]
    if _is_initial_scale_up(replica_set, pods, snapshot):
        return ReconcilePlan(steps, debounce_s=POD_BINDING_S)

    ready = [pod for pod in active if pod.is_ready]
    delays_s: list[float | None] = [0.0] * len(ready)
    if min_ready_s := spec.get("minReadySeconds", 0):
        delays_s = [pod.seconds_until_available(min_ready_s, snapshot.now) for pod in ready]
    template_labels = Selector.equal_to(spec["template"].get("metadata", {}).get("labels", {}))
    optional: ReplicaSetStatus = {
        "fullyLabeledReplicas": sum(
            pod.is_active and template_labels.matches(cached.labels)
            for pod, cached in zip(pods, owned, strict=True)
        ),
        "readyReplicas": len(ready),
        "availableReplicas": delays_s.count(0.0),
        "conditions": _replica_set_conditions(replica_set, missing, snapshot),
    }
    status: ReplicaSetStatus = {
        "replicas": len(active),
        "observedGeneration": replica_set["metadata"]["generation"],
        **omit_empty_fields(optional),
    }
    if replica_set["kind"] == REPLICA_SETS.kind:  # a ReplicationController lacks this field
        status["terminatingReplicas"] = sum(
            pod.is_terminating and not pod.is_terminal for pod in pods
        )
    if status != replica_set.get("status"):
        steps.append(plan_status_update(replica_set, status))
    delays_s.append(backoff.remaining_s)
    return ReconcilePlan(steps, shortest_requeue_delay_s(filter(None, delays_s)))


def _without_counting_surge_pod(pods: list[PodSummary]) -> list[PodSummary]:
    """Show the pod that is to take a replica's place as inactive. Upstream has no such pods."""
    surge = next((pod for pod in pods if pod.is_surge and pod.is_active), None)
    return [replace(pod, is_active=False) if pod is surge else pod for pod in pods]


def _is_initial_scale_up(
    replica_set: ReplicaSet, pods: list[PodSummary], snapshot: CacheSnapshot
) -> bool:
    """Return whether a new ReplicaSet is about to create its first pods.

    If so, the controller skips writing an all-zero status, which would only delay the pods. It
    reconciles again once they are created or rejected.
    """
    is_new = not replica_set.get("status", {}).get("observedGeneration")
    creates_pods = replica_set["spec"]["replicas"] > 0 and not is_terminating(replica_set)
    return is_new and creates_pods and not pods and not snapshot.last_rejection


def _plan_pod_creates_or_deletes(
    replica_set: ReplicaSet, active: list[PodSummary], missing: int, snapshot: CacheSnapshot
) -> list[Step]:
    count = min(abs(missing), BURST_REPLICAS)
    snapshot.keep_summaries(_SUMMARIZE_RELATED_POD)  # for the next step of a rollout
    if missing > 0:
        return [
            plan_pod_creates(pod_from_template(replica_set, replica_set["spec"]["template"]), count)
        ]
    if missing < 0:
        ordered = sort_for_scale_down(active, _indirectly_related_pods(replica_set, snapshot))
        return [plan_pod_delete(pod.object_reference) for pod in ordered[:count]]
    return []


def _indirectly_related_pods(
    replica_set: ReplicaSet, snapshot: CacheSnapshot
) -> tuple[PodSummary, ...]:
    """Return the pods of the owner's other ReplicaSets, like `getIndirectlyRelatedPods`."""
    pods = (
        pod
        for owner in replica_set["metadata"].get("ownerReferences", ())
        if owner.get("controller")
        for other in snapshot.list_owned_objects(REPLICA_SETS, {"metadata": {"uid": owner["uid"]}})
        if uid_of(other) != uid_of(replica_set)
        for pod in snapshot.list_owned_undecoded_objects(PODS, uid_of(other))
    )
    return tuple(snapshot.get_or_compute_summaries(_SUMMARIZE_RELATED_POD, pods))


def _replica_set_conditions(
    replica_set: ReplicaSet, missing: int, snapshot: CacheSnapshot
) -> list[ReplicaSetCondition]:
    """Return a ReplicaSet's conditions, with `ReplicaFailure` if pod writes are being rejected."""
    conditions = replica_set.get("status", {}).get("conditions", [])
    if not snapshot.last_rejection or not missing:
        return without_condition(conditions, REPLICA_FAILURE)
    reason = "FailedCreate" if missing > 0 else "FailedDelete"
    # The message contains a generated name. Updating it would trigger the next attempt at once.
    if find_condition(conditions, REPLICA_FAILURE).get("reason") == reason:
        return conditions
    failure: ReplicaSetCondition = {
        "type": REPLICA_FAILURE,
        "status": "True",
        "lastTransitionTime": snapshot.timestamp,
        "reason": reason,
        "message": snapshot.last_rejection,
    }
    return [*without_condition(conditions, REPLICA_FAILURE), failure]
