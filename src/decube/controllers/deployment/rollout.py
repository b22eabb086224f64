"""Distributes the replicas of a Deployment over its ReplicaSets.

RollingUpdate replaces old pods in steps: the ReplicaSets never ask for more than `replicas +
maxSurge` pods, and at least `replicas - maxUnavailable` stay available. Recreate waits until all
old pods are gone before it starts new ones.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.controllers.deployment.replica_sets import (
    PlannedReplicaSet,
    creation_time_sort_key,
    is_scaled_to_zero,
    max_surge,
    max_unavailable,
)
from decube.kube.fencing.marks import singleton_of
from decube.kube.workloads import DESIRED_REPLICAS_ANNOTATION, MAX_REPLICAS_ANNOTATION

if TYPE_CHECKING:
    from decube.kube.api import Deployment


def is_scaling_event(deployment: Deployment, replica_sets: list[PlannedReplicaSet]) -> bool:
    """Return whether `spec.replicas` changed since the last scaling, like `isScalingEvent`."""
    return any(
        replica_set.annotation_as_int(DESIRED_REPLICAS_ANNOTATION) != deployment["spec"]["replicas"]
        for replica_set in replica_sets
        if replica_set.size and DESIRED_REPLICAS_ANNOTATION in replica_set.annotations
    )


def scale_without_advancing_rollout(
    deployment: Deployment,
    new: PlannedReplicaSet | None,
    old: list[PlannedReplicaSet],
) -> None:
    """Scale the ReplicaSets to the Deployment's `spec.replicas` without advancing the rollout."""
    replica_sets = [*old, new] if new else old
    if not replica_sets:
        return
    active = [replica_set for replica_set in replica_sets if replica_set.size]
    desired = deployment["spec"]["replicas"]
    if len(active) <= 1:
        latest = new or max(old, key=creation_time_sort_key)
        (active[0] if active else latest).set_planned_replicas(deployment, desired)
    elif new is not None and _is_new_replica_set_saturated(new, desired):
        _scale_to_zero(deployment, old)
    elif _is_rolling_update(deployment):
        _scale_proportionally(deployment, active)


def scale_down_for_recreate(deployment: Deployment, old: list[PlannedReplicaSet]) -> bool:
    """Scale old ReplicaSets to 0 if the strategy is Recreate. Return whether new pods may start."""
    if _is_rolling_update(deployment):
        return True
    _scale_to_zero(deployment, old)
    return all(
        is_scaled_to_zero(replica_set) and not replica_set.status.get("terminatingReplicas")
        for replica_set in old
    )


def advance_rollout(
    deployment: Deployment,
    new: PlannedReplicaSet,
    old: list[PlannedReplicaSet],
) -> None:
    """Plan the next step of a rollout: scale the new ReplicaSet up, or else the old ones down."""
    desired = deployment["spec"]["replicas"]
    total = new.size + sum(replica_set.size for replica_set in old)
    replicas = desired
    if _is_rolling_update(deployment):
        replicas = min(desired, new.size + max(0, desired + max_surge(deployment) - total))
    if replicas != new.size:
        new.set_planned_replicas(deployment, replicas)
    elif new.exists and _is_rolling_update(deployment):  # Admission may yet reject its creation.
        _scale_down_old_replica_sets(deployment, new, old, total)


def _is_rolling_update(deployment: Deployment) -> bool:
    # A singleton is recreated, since its new pod cannot get ready while the old one runs.
    spec = deployment["spec"]
    return spec["strategy"]["type"] == "RollingUpdate" and not singleton_of(spec["template"])


def _is_new_replica_set_saturated(new: PlannedReplicaSet, desired: int) -> bool:
    """Return whether the new ReplicaSet has all desired pods available, like `IsSaturated`."""
    return (
        new.size
        == new.available_replicas
        == desired
        == new.annotation_as_int(DESIRED_REPLICAS_ANNOTATION)
    )


def _scale_to_zero(deployment: Deployment, replica_sets: list[PlannedReplicaSet]) -> None:
    for replica_set in replica_sets:
        if replica_set.size:
            replica_set.set_planned_replicas(deployment, 0)


def _scale_proportionally(deployment: Deployment, active: list[PlannedReplicaSet]) -> None:
    """Spread a change of `spec.replicas` over the ReplicaSets in proportion to their sizes."""
    desired = deployment["spec"]["replicas"]
    allowed = desired + max_surge(deployment) if desired else 0
    to_add = allowed - sum(replica_set.size for replica_set in active)
    active = sorted(active, key=creation_time_sort_key, reverse=to_add > 0)
    active.sort(key=lambda replica_set: replica_set.size, reverse=True)
    remaining = to_add
    sizes = {}
    for replica_set in active:
        share = _proportional_replica_change(deployment, replica_set, allowed) if to_add else 0
        share = min(share, remaining) if to_add > 0 else max(share, remaining)
        sizes[replica_set] = replica_set.size + share
        remaining -= share
    sizes[active[0]] = max(0, sizes[active[0]] + remaining)
    for replica_set, size in sizes.items():
        replica_set.set_planned_replicas(deployment, size)


def _proportional_replica_change(
    deployment: Deployment, replica_set: PlannedReplicaSet, allowed: int
) -> int:
    """Return a ReplicaSet's size change in proportional scaling, like `getReplicaSetFraction`."""
    if not allowed:
        return -replica_set.size
    old_allowed = replica_set.annotation_as_int(MAX_REPLICAS_ANNOTATION)
    old_allowed = old_allowed or deployment.get("status", {}).get("replicas", 0)
    if not old_allowed:
        return 0
    return int(replica_set.size * allowed / old_allowed + 0.5) - replica_set.size


def _scale_down_old_replica_sets(
    deployment: Deployment,
    new: PlannedReplicaSet,
    old: list[PlannedReplicaSet],
    total: int,
) -> None:
    """Remove as many old pods as `maxUnavailable` allows, like `reconcileOldReplicaSets`."""
    min_available = deployment["spec"]["replicas"] - max_unavailable(deployment)
    budget = total - min_available - (new.size - new.available_replicas)
    active = sorted(
        (replica_set for replica_set in old if replica_set.size), key=creation_time_sort_key
    )
    if budget <= 0:
        return
    for replica_set in active:
        # Unavailable pods go first: removing them costs no availability.
        if count := min(budget, max(0, replica_set.size - replica_set.available_replicas)):
            replica_set.set_planned_replicas(deployment, replica_set.size - count)
            budget -= count
    # The status of a ReplicaSet that was just scaled down may still count terminating pods.
    available = new.available_replicas + sum(
        replica_set.available_replicas for replica_set in active
    )
    budget = min(budget, available - min_available)
    for replica_set in active:
        if count := min(replica_set.replicas, max(0, budget)):
            replica_set.set_planned_replicas(deployment, replica_set.replicas - count)
            budget -= count
