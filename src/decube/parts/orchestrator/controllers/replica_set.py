"""The ReplicaSet and ReplicationController controllers: keep `spec.replicas` pods running."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

from typing_extensions import override

from decube.model.selector import Selector
from decube.parts.orchestrator.controllers.runtime.controller import Controller
from decube.parts.orchestrator.controllers.runtime.indexes import map_selector_of
from decube.parts.orchestrator.controllers.runtime.plan import (
    ReconcilePlan,
    Step,
    plan_status_update,
    shortest_requeue_delay_s,
)
from decube.parts.orchestrator.controllers.workloads.adoption import (
    plan_adoption_and_release,
    watch_orphans_for_adoption,
)
from decube.parts.orchestrator.controllers.workloads.counts import omit_empty_fields
from decube.parts.orchestrator.controllers.workloads.pod_summaries import summarize_pod
from decube.parts.orchestrator.controllers.workloads.pods import (
    BURST_REPLICAS,
    POD_BINDING_S,
    plan_pod_creates,
    plan_pod_delete,
    pod_from_template,
    seconds_until_pod_available,
    sort_for_scale_down,
)
from decube.parts.orchestrator.model.api import (
    Pod,
    ReplicaSet,
    ReplicaSetCondition,
    ReplicaSetStatus,
    ReplicationController,
)
from decube.parts.orchestrator.model.conditions import find_condition, without_condition
from decube.parts.orchestrator.model.kinds import PODS, REPLICA_SETS, REPLICATION_CONTROLLERS
from decube.parts.orchestrator.model.metadata import is_terminating, labels_of, uid_of
from decube.parts.orchestrator.model.pods import is_active, is_ready, is_terminal

if TYPE_CHECKING:
    from decube.parts.orchestrator.controllers.runtime.snapshot import CacheSnapshot

REPLICA_FAILURE: Final = "ReplicaFailure"
_CACHED_REPLICA_SETS_MAX: Final = 16


class ReplicaSetController(Controller[ReplicaSet]):
    """Creates and deletes the pods of a ReplicaSet, and reports their counts in its status."""

    name = "replicaset-controller"
    kind = REPLICA_SETS
    owns = (PODS,)
    watches = (watch_orphans_for_adoption(PODS, REPLICA_SETS),)
    debounce_s_after_writes = POD_BINDING_S

    def __init__(self) -> None:
        self._summaries = _DecodedPodCache()

    @override
    def plan(self, replica_set: ReplicaSet, snapshot: CacheSnapshot) -> ReconcilePlan:
        return _plan_replica_set_sync(replica_set, self._summaries, snapshot)


class ReplicationControllerController(Controller[ReplicationController]):
    """Reconciles a ReplicationController as a ReplicaSet whose selector has only `matchLabels`."""

    name = "replicationcontroller-controller"
    event_source = "replication-controller"
    kind = REPLICATION_CONTROLLERS
    owns = (PODS,)
    watches = (watch_orphans_for_adoption(PODS, REPLICATION_CONTROLLERS, map_selector_of),)
    debounce_s_after_writes = POD_BINDING_S

    def __init__(self) -> None:
        self._summaries = _DecodedPodCache()

    @override
    def plan(self, controller: ReplicationController, snapshot: CacheSnapshot) -> ReconcilePlan:
        spec = {**controller["spec"], "selector": {"matchLabels": controller["spec"]["selector"]}}
        replica_set = cast(ReplicaSet, {**controller, "spec": spec})
        return _plan_replica_set_sync(replica_set, self._summaries, snapshot)


def _plan_replica_set_sync(
    replica_set: ReplicaSet, summaries: _DecodedPodCache, snapshot: CacheSnapshot
) -> ReconcilePlan:
    """Plan scaling a ReplicaSet's pods and updating its status, like `syncReplicaSet`."""
    spec = replica_set["spec"]
    owned = summaries.owned_pods(replica_set, snapshot)
    pods, steps = plan_adoption_and_release(replica_set, PODS, snapshot, owned=owned)
    active = [pod for pod in pods if is_active(pod)]
    missing = spec["replicas"] - len(active)
    if not is_terminating(replica_set):
        steps += _plan_pod_creates_or_deletes(replica_set, active, missing)

    ready = [pod for pod in active if is_ready(pod)]
    if len(ready) == len(active):
        summaries.forget_pods_of_replica_set(replica_set)
    delays_s: list[float | None] = [0.0] * len(ready)
    if min_ready_s := spec.get("minReadySeconds", 0):
        delays_s = [seconds_until_pod_available(pod, min_ready_s, snapshot.now) for pod in ready]
    template_labels = Selector.equal_to(spec["template"].get("metadata", {}).get("labels", {}))
    optional: ReplicaSetStatus = {
        "fullyLabeledReplicas": sum(template_labels.matches(labels_of(pod)) for pod in active),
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
            is_terminating(pod) and not is_terminal(pod) for pod in pods
        )
    if status != replica_set.get("status") and not _is_initial_scale_up(
        replica_set, pods, snapshot
    ):
        steps.append(plan_status_update(replica_set, status))
    return ReconcilePlan(steps, shortest_requeue_delay_s(filter(None, delays_s)))


def _is_initial_scale_up(replica_set: ReplicaSet, pods: list[Pod], snapshot: CacheSnapshot) -> bool:
    """Return whether a new ReplicaSet is about to create its first pods.

    If so, the controller skips writing an all-zero status, which would only delay the pods. It
    reconciles again once they are created or rejected.
    """
    is_new = not replica_set.get("status", {}).get("observedGeneration")
    creates_pods = replica_set["spec"]["replicas"] > 0 and not is_terminating(replica_set)
    return is_new and creates_pods and not pods and not snapshot.last_rejection


def _plan_pod_creates_or_deletes(
    replica_set: ReplicaSet, active: list[Pod], missing: int
) -> list[Step]:
    count = min(abs(missing), BURST_REPLICAS)
    if missing > 0:
        return [
            plan_pod_creates(pod_from_template(replica_set, replica_set["spec"]["template"]), count)
        ]
    if missing < 0:
        return [plan_pod_delete(pod) for pod in sort_for_scale_down(active)[:count]]
    return []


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


class _DecodedPodCache:
    """Caches partially decoded pods for the ReplicaSets whose pods are still starting.

    Repeated reconciliations of a large ReplicaSet then decode only the changed pods.
    """

    def __init__(self) -> None:
        self._pods_by_owner: dict[str, dict[bytes, tuple[int, Pod]]] = {}

    def owned_pods(self, replica_set: ReplicaSet, snapshot: CacheSnapshot) -> list[Pod]:
        """Return the partially decoded pods that a ReplicaSet controls, sorted by name."""
        uid = uid_of(replica_set)
        previous = self._pods_by_owner.pop(uid, {})
        current: dict[bytes, tuple[int, Pod]] = {}
        for cached in snapshot.list_owned_undecoded_objects(PODS, uid):
            row = cached.entry.row
            revision, pod = previous.get(row.key, (0, None))
            if pod is None or revision != row.mod_revision:
                pod = summarize_pod(cached)
            current[row.key] = (row.mod_revision, pod)
        snapshot.decode_count += len(current)
        if len(self._pods_by_owner) > _CACHED_REPLICA_SETS_MAX:
            del self._pods_by_owner[next(iter(self._pods_by_owner))]
        self._pods_by_owner[uid] = current
        return [current[key][1] for key in sorted(current)]

    def forget_pods_of_replica_set(self, replica_set: ReplicaSet) -> None:
        """Drop the cached pods of a ReplicaSet."""
        del self._pods_by_owner[uid_of(replica_set)]
