"""The Deployment controller: rolls out a pod template by creating and scaling ReplicaSets."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, override

from decube.controllers.deployment import rollout
from decube.controllers.deployment.replica_sets import (
    PlannedReplicaSet,
    find_new_replica_set,
    new_replica_set,
    replica_sets_beyond_history_limit,
    set_new_replica_set_annotations,
)
from decube.controllers.deployment.status import (
    CREATE_ERROR,
    DeploymentWithReplicaSets,
    calculate_status,
    is_rollout_complete,
    seconds_until_progress_deadline,
)
from decube.controllers.runtime.controller import Controller
from decube.controllers.runtime.plan import (
    CreateStep,
    EventToRecord,
    ReconcilePlan,
    Step,
    attach_events_to_api_write,
    plan_delete,
    plan_update,
    warning_event,
)
from decube.controllers.workloads.adoption import (
    plan_adoption_and_release,
    watch_orphans_for_adoption,
)
from decube.controllers.workloads.pods import POD_BINDING_S
from decube.kube.api import Deployment, DeploymentStatus, ReplicaSet, ReplicaSetSpec
from decube.kube.kinds import DEPLOYMENTS, REPLICA_SETS
from decube.kube.metadata import annotations_of, is_terminating, key_of, name_of, with_annotations
from decube.kube.workloads import REVISION_ANNOTATION

if TYPE_CHECKING:
    from decube.controllers.runtime.snapshot import CacheSnapshot

_CREATE_RETRY_S: Final = 1.0
_FIRST_STATUS_S: Final = 2 * POD_BINDING_S
"""A new Deployment gets its first status after its ReplicaSet has had time for its own."""


class DeploymentController(Controller[Deployment]):
    """Scales a Deployment's ReplicaSets and updates its status, like `syncDeployment`."""

    name = "deployment-controller"
    kind = DEPLOYMENTS
    owns = (REPLICA_SETS,)
    watches = (watch_orphans_for_adoption(REPLICA_SETS, DEPLOYMENTS),)

    @override
    def plan(self, deployment: Deployment, snapshot: CacheSnapshot) -> ReconcilePlan:
        owned, steps = plan_adoption_and_release(deployment, REPLICA_SETS, snapshot)
        replica_sets = [PlannedReplicaSet(snapshot.decode_full_object(cached)) for cached in owned]
        new = find_new_replica_set(deployment, replica_sets)
        old = [replica_set for replica_set in replica_sets if replica_set is not new]
        if is_terminating(deployment):
            state = DeploymentWithReplicaSets(deployment, new, old, is_rolling=False)
            return ReconcilePlan(
                _plan_status_and_revision_update(
                    deployment, calculate_status(state, snapshot), None
                )
            )

        if new is not None:
            set_new_replica_set_annotations(deployment, new, old)
        is_paused = bool(deployment["spec"].get("paused"))
        is_rolling = not is_paused and not rollout.is_scaling_event(deployment, replica_sets)
        if not is_rolling:
            rollout.scale_without_advancing_rollout(deployment, new, old)
        elif rollout.scale_down_for_recreate(deployment, old):
            if new is None:
                new = PlannedReplicaSet(new_replica_set(deployment), exists=False)
                new.set_planned_replicas(deployment, 0)
                set_new_replica_set_annotations(deployment, new, old)
                if snapshot.get(REPLICA_SETS, *key_of(new.obj)) is not None:
                    steps += _plan_collision_count_increment(deployment)
                    return ReconcilePlan(steps, _CREATE_RETRY_S, is_irreversible=True)
            rollout.advance_rollout(deployment, new, old)

        state = DeploymentWithReplicaSets(deployment, new, old, is_rolling, snapshot.last_rejection)
        steps += filter(None, map(_plan_replica_set_write, state.replica_sets))
        if _is_creating_first_replica_set(state) and not state.is_replica_set_creation_rejected:
            return ReconcilePlan(steps, _CREATE_RETRY_S, debounce_s=_FIRST_STATUS_S)
        if is_paused or is_rollout_complete(deployment, state.stored_deployment_status):
            steps += map(plan_delete, replica_sets_beyond_history_limit(deployment, old))
        status = calculate_status(state, snapshot)
        steps += _plan_status_and_revision_update(deployment, status, _deployment_revision(state))
        deadline_s = seconds_until_progress_deadline(state, status["conditions"], snapshot)
        if not is_rolling or deadline_s is None:
            return ReconcilePlan(steps)
        return ReconcilePlan(steps, max(deadline_s, 0.0) + 1)


def _is_creating_first_replica_set(state: DeploymentWithReplicaSets) -> bool:
    """Return whether the first ReplicaSet is being created. A status write would only delay it."""
    new = state.new
    return state.is_first_reconcile and new is not None and not new.exists and new.replicas > 0


def _deployment_revision(state: DeploymentWithReplicaSets) -> str | None:
    """Return the new ReplicaSet's revision, minus 1 if the API server rejected its creation."""
    if state.new is None:
        return None
    revision = (
        state.new.annotation_as_int(REVISION_ANNOTATION) - state.is_replica_set_creation_rejected
    )
    return f"{revision}" if revision else None


def _plan_collision_count_increment(deployment: Deployment) -> list[Step]:
    """Plan incrementing `collisionCount` if the name of a Deployment's new ReplicaSet is taken."""
    count = deployment.get("status", {}).get("collisionCount", 0)

    def mutate(current: Deployment) -> Deployment:
        status = current.get("status", {})
        if status.get("collisionCount", 0) != count:
            return current
        return {**current, "status": {**status, "collisionCount": count + 1}}

    return [plan_update(deployment, mutate, "status")]


def _plan_replica_set_write(planned: PlannedReplicaSet) -> Step | None:
    """Return the API write that creates or updates a ReplicaSet, or None if it is unchanged."""
    stored = planned.obj
    fields: ReplicaSetSpec = {"replicas": planned.replicas, "minReadySeconds": planned.min_ready_s}
    annotations = dict(planned.annotations.items() - annotations_of(stored).items())

    def mutate(current: ReplicaSet) -> ReplicaSet:
        return {**with_annotations(current, annotations), "spec": {**current["spec"], **fields}}

    scaled = None
    if planned.replicas != planned.size:
        direction = "up" if planned.replicas > planned.size else "down"
        change = f"{name_of(stored)} from {planned.size} to {planned.replicas}"
        scaled = EventToRecord("ScalingReplicaSet", f"Scaled {direction} replica set {change}")
    if not planned.exists:
        failed = warning_event(CREATE_ERROR, 'Failed to create new replica set "{name}": {error}')
        return CreateStep(REPLICA_SETS, mutate(stored), on_success=scaled, on_failure=failed)
    if scaled or annotations or stored["spec"].get("minReadySeconds", 0) != planned.min_ready_s:
        return attach_events_to_api_write(plan_update(stored, mutate), on_success=scaled)
    return None


def _plan_status_and_revision_update(
    deployment: Deployment, status: DeploymentStatus, revision: str | None
) -> list[Step]:
    """Return the API write that updates a Deployment's status and revision, if either changed."""
    old_revision = annotations_of(deployment).get(REVISION_ANNOTATION)
    if status == deployment.get("status") and revision in (None, old_revision):
        return []

    def mutate(current: Deployment) -> Deployment:
        if revision is not None:
            current = with_annotations(current, {REVISION_ANNOTATION: revision})
        return {**current, "status": status}

    return [plan_update(deployment, mutate, "status")]
