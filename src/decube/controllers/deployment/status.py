"""The status of a Deployment: replica counts, and the conditions `Available` and `Progressing`.

A rollout that makes no progress for `progressDeadlineSeconds` is reported as failed, but continues.
"""

from __future__ import annotations

from datetime import datetime, timedelta
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple, cast

from decube.controllers.deployment.replica_sets import PlannedReplicaSet, max_unavailable
from decube.controllers.replica_set import REPLICA_FAILURE
from decube.controllers.workloads.counts import omit_empty_fields
from decube.kube.api import Deployment, DeploymentCondition, DeploymentStatus
from decube.kube.conditions import find_condition, with_condition, without_condition
from decube.kube.metadata import controller_of, is_terminating, name_of

if TYPE_CHECKING:
    from decube.controllers.runtime.snapshot import CacheSnapshot

CREATE_ERROR: Final = "ReplicaSetCreateError"
_PROGRESSING: Final = "Progressing"
_COMPLETE: Final = "NewReplicaSetAvailable"
_PAUSED: Final = "DeploymentPaused"
_TIMED_OUT: Final = "ProgressDeadlineExceeded"
_NO_DEADLINE: Final = 2**31 - 1


class DeploymentWithReplicaSets(NamedTuple):
    """A Deployment with its new and old ReplicaSets, from which its status is calculated.

    `is_rolling` is false while the Deployment is paused, is terminating, or is only being scaled.
    `last_rejection` is the API error of the previous reconciliation.
    """

    deployment: Deployment
    new: PlannedReplicaSet | None
    old: list[PlannedReplicaSet]
    is_rolling: bool
    last_rejection: str = ""

    @property
    def is_replica_set_creation_rejected(self) -> bool:
        """Whether the new ReplicaSet is missing because the API server has rejected it."""
        return bool(self.last_rejection) and self.new is not None and not self.new.exists

    @property
    def replica_sets(self) -> list[PlannedReplicaSet]:
        """All ReplicaSets of the Deployment, the new one last."""
        return [*self.old, self.new] if self.new else self.old

    @property
    def stored_deployment_status(self) -> DeploymentStatus:
        """The stored status of the Deployment."""
        return self.deployment.get("status", {})

    @property
    def is_first_reconcile(self) -> bool:
        """Whether the Deployment has no `status.observedGeneration` and no old ReplicaSets."""
        return not self.old and "observedGeneration" not in self.stored_deployment_status

    @property
    def has_progress_deadline(self) -> bool:
        """Whether `progressDeadlineSeconds` is in effect, like `HasProgressDeadline`."""
        return self.deployment["spec"].get("progressDeadlineSeconds", _NO_DEADLINE) != _NO_DEADLINE


def calculate_status(state: DeploymentWithReplicaSets, snapshot: CacheSnapshot) -> DeploymentStatus:
    """Return the new status of a Deployment, like `calculateStatus` and `syncRolloutStatus`."""
    status = _status_with_replica_counts(state)
    conditions = list(state.stored_deployment_status.get("conditions", []))
    if state.has_progress_deadline:
        conditions = _with_paused_or_resumed_condition(state, conditions, snapshot)
        conditions = _with_rollout_started_condition(state, conditions, snapshot)
    conditions = with_condition(conditions, _available_condition(state, status, snapshot))
    if state.is_rolling:
        if state.has_progress_deadline:
            conditions = _with_progress_condition(state, status, conditions, snapshot)
        else:
            conditions = without_condition(conditions, _PROGRESSING)
        conditions = _with_replica_failure_condition(state, conditions)
    return {**status, "conditions": conditions}


def is_rollout_complete(deployment: Deployment, status: DeploymentStatus) -> bool:
    """Return whether all desired pods are updated and available, like `DeploymentComplete`."""
    return (
        deployment["spec"]["replicas"]
        == status.get("replicas", 0)
        == status.get("updatedReplicas", 0)
        == status.get("availableReplicas", 0)
    ) and status.get("observedGeneration", 0) >= deployment["metadata"]["generation"]


def seconds_until_progress_deadline(
    state: DeploymentWithReplicaSets, conditions: list[DeploymentCondition], snapshot: CacheSnapshot
) -> float | None:
    """Return the seconds until a Deployment's progress deadline, or None if no deadline applies."""
    progressing = find_condition(conditions, _PROGRESSING)
    is_finished = progressing.get("reason") in (_COMPLETE, _TIMED_OUT)
    if not state.has_progress_deadline or not progressing or is_finished:
        return None
    timeout = timedelta(seconds=state.deployment["spec"]["progressDeadlineSeconds"])
    deadline = datetime.fromisoformat(progressing["lastUpdateTime"]) + timeout
    return (deadline - snapshot.now).total_seconds()


def _status_with_replica_counts(state: DeploymentWithReplicaSets) -> DeploymentStatus:
    statuses = [replica_set.status for replica_set in state.replica_sets]
    available = sum(replica_set.available_replicas for replica_set in state.replica_sets)
    counted = state.old if state.is_replica_set_creation_rejected else state.replica_sets
    planned = sum(replica_set.replicas for replica_set in counted)
    counts: DeploymentStatus = {
        "observedGeneration": state.deployment["metadata"]["generation"],
        "replicas": sum(status.get("replicas", 0) for status in statuses),
        "updatedReplicas": state.new.status.get("replicas", 0) if state.new else 0,
        "readyReplicas": sum(status.get("readyReplicas", 0) for status in statuses),
        "availableReplicas": available,
        "unavailableReplicas": max(0, planned - available),
    }
    counts = omit_empty_fields(counts)
    counts["terminatingReplicas"] = sum(status.get("terminatingReplicas", 0) for status in statuses)
    if "collisionCount" in state.stored_deployment_status:
        counts["collisionCount"] = state.stored_deployment_status["collisionCount"]
    return counts


def _new_deployment_condition(
    snapshot: CacheSnapshot, condition_type: str, status: str, reason: str, message: str
) -> DeploymentCondition:
    return {
        "type": condition_type,
        "status": status,
        "lastUpdateTime": snapshot.timestamp,
        "lastTransitionTime": snapshot.timestamp,
        "reason": reason,
        "message": message,
    }


def _available_condition(
    state: DeploymentWithReplicaSets, status: DeploymentStatus, snapshot: CacheSnapshot
) -> DeploymentCondition:
    min_available = state.deployment["spec"]["replicas"] - max_unavailable(state.deployment)
    if status.get("availableReplicas", 0) >= min_available:
        message = "Deployment has minimum availability."
        return _new_deployment_condition(
            snapshot, "Available", "True", "MinimumReplicasAvailable", message
        )
    message = "Deployment does not have minimum availability."
    return _new_deployment_condition(
        snapshot, "Available", "False", "MinimumReplicasUnavailable", message
    )


def _with_paused_or_resumed_condition(
    state: DeploymentWithReplicaSets, conditions: list[DeploymentCondition], snapshot: CacheSnapshot
) -> list[DeploymentCondition]:
    """Set a Deployment's `Progressing` condition to Unknown when it is paused or resumed.

    Like `checkPausedConditions`.
    """
    old_reason = find_condition(conditions, _PROGRESSING).get("reason")
    is_paused = bool(state.deployment["spec"].get("paused"))
    if is_paused == (old_reason == _PAUSED) or old_reason == _TIMED_OUT:
        return conditions
    reason, message = (
        (_PAUSED, "Deployment is paused")
        if is_paused
        else ("DeploymentResumed", "Deployment is resumed")
    )
    return with_condition(
        conditions, _new_deployment_condition(snapshot, _PROGRESSING, "Unknown", reason, message)
    )


def _with_rollout_started_condition(
    state: DeploymentWithReplicaSets, conditions: list[DeploymentCondition], snapshot: CacheSnapshot
) -> list[DeploymentCondition]:
    """Set a Deployment's `Progressing` condition when its new ReplicaSet is created or found."""
    if state.new is None or is_terminating(state.deployment):
        return conditions
    status, subject = "True", f'new replica set "{name_of(state.new.obj)}"'
    reason, message = "NewReplicaSetCreated", f"Created {subject}"
    if state.new.exists:
        if find_condition(conditions, _PROGRESSING) or state.deployment["spec"].get("paused"):
            return conditions
        is_adopted = controller_of(state.new.obj) is None
        if is_adopted or not state.is_first_reconcile:
            reason, message = "FoundNewReplicaSet", f"Found {subject}"
    elif state.is_replica_set_creation_rejected:
        status, reason = "False", CREATE_ERROR
        message = f"Failed to create {subject}: {state.last_rejection}"
    return with_condition(
        conditions, _new_deployment_condition(snapshot, _PROGRESSING, status, reason, message)
    )


def _with_progress_condition(
    state: DeploymentWithReplicaSets,
    status: DeploymentStatus,
    conditions: list[DeploymentCondition],
    snapshot: CacheSnapshot,
) -> list[DeploymentCondition]:
    """Set `Progressing` to report that the rollout completed, advanced or timed out."""
    old = find_condition(state.stored_deployment_status.get("conditions"), _PROGRESSING)
    if old.get("reason") == _COMPLETE and status.get("replicas") == status.get("updatedReplicas"):
        return conditions
    subject = f'Deployment "{name_of(state.deployment)}"'
    if state.new is not None:
        subject = f'ReplicaSet "{name_of(state.new.obj)}"'
    progressing = partial(_new_deployment_condition, snapshot, _PROGRESSING)
    if is_rollout_complete(state.deployment, status):
        message = f"{subject} has successfully progressed."
        return with_condition(conditions, progressing("True", _COMPLETE, message))
    if _has_progressed(state.stored_deployment_status, status):
        new = progressing("True", "ReplicaSetUpdated", f"{subject} is progressing.")
        if old.get("status") == "True":
            new["lastTransitionTime"] = old["lastTransitionTime"]
        # Replaced even if it is otherwise equal: `lastUpdateTime` restarts the deadline.
        return [*without_condition(conditions, _PROGRESSING), new]
    deadline_s = seconds_until_progress_deadline(state, conditions, snapshot)
    if deadline_s is not None and deadline_s < 0:
        message = f"{subject} has timed out progressing."
        return with_condition(conditions, progressing("False", _TIMED_OUT, message))
    return conditions


def _has_progressed(old: DeploymentStatus, new: DeploymentStatus) -> bool:
    """Return whether the replica counts show progress, like `DeploymentProgressing`."""

    def outdated_replicas(status: DeploymentStatus) -> int:
        return status.get("replicas", 0) - status.get("updatedReplicas", 0)

    return (
        outdated_replicas(new) < outdated_replicas(old)
        or new.get("updatedReplicas", 0) > old.get("updatedReplicas", 0)
        or new.get("readyReplicas", 0) > old.get("readyReplicas", 0)
        or new.get("availableReplicas", 0) > old.get("availableReplicas", 0)
    )


def _with_replica_failure_condition(
    state: DeploymentWithReplicaSets, conditions: list[DeploymentCondition]
) -> list[DeploymentCondition]:
    """Copy `ReplicaFailure` from a ReplicaSet to the Deployment, preferring the new ReplicaSet."""
    for replica_set in reversed(state.replica_sets):
        if failure := find_condition(replica_set.status.get("conditions"), REPLICA_FAILURE):
            copied = {**failure, "lastUpdateTime": failure["lastTransitionTime"]}
            return with_condition(conditions, cast(DeploymentCondition, copied))
    return without_condition(conditions, REPLICA_FAILURE)
