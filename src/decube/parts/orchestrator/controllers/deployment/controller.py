"""Replaces the pods of a Deployment when its template changes, through one ReplicaSet for each."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.parts.orchestrator.controllers.deployment import rollout
from decube.parts.orchestrator.controllers.deployment import status as statuses
from decube.parts.orchestrator.controllers.deployment.replica_sets import (
    REVISION,
    Member,
    annotate,
    find_new,
    new_set,
    outdated,
)
from decube.parts.orchestrator.controllers.runtime.plan import Create, Plan, change_of, removal_of
from decube.parts.orchestrator.controllers.workloads.adoption import OwnerPlanner, claim
from decube.parts.orchestrator.model.kinds import DEPLOYMENTS, REPLICA_SETS
from decube.parts.orchestrator.model.metadata import key_of, name_of

if TYPE_CHECKING:
    from decube.parts.orchestrator.controllers.runtime.plan import Step
    from decube.parts.orchestrator.controllers.runtime.snapshot import Snapshot
    from decube.parts.orchestrator.model.metadata import Object

_NAME_TAKEN_S: Final = 1.0


class Deployments(OwnerPlanner):
    """Creates and scales ReplicaSets."""

    kind = DEPLOYMENTS
    uses = (REPLICA_SETS,)

    def plan(self, item: Object, world: Snapshot) -> Plan:
        """Return the next step of an update, and the new status."""
        owned, steps = claim(item, REPLICA_SETS, world)
        members = [Member(one) for one in owned]
        new = find_new(item, members)
        others = [member for member in members if member is not new]
        begun = "found" if new else ""
        if item["metadata"].get("deletionTimestamp"):
            situation = statuses.Situation(item, new, others)
            status = statuses.status_of(situation, world, "", rolls=False)
            return Plan(_status_steps(item, status, None))
        if new is not None:
            annotate(item, new, others)
        rolls = not item["spec"].get("paused") and not rollout.is_resized(item, members)
        if not rolls:
            rollout.resize(item, new, others)
        else:
            if new is None and _can_begin(item, others):
                new, begun = Member(new_set(item)), "created"
                new.scale(item, 0)
                annotate(item, new, others)
                if (taken := world.get(REPLICA_SETS, *key_of(new.item))) is not None:
                    return Plan([*steps, *_collision(item, taken)], _NAME_TAKEN_S)
            _go_on(item, new, others)
        steps += _changes([*others, *([new] if new and begun == "found" else [])])
        if new is not None and begun == "created":
            steps.append(_creation(new))
        if item["spec"].get("paused") or statuses.is_complete(item, item.get("status", {})):
            steps += [removal_of(member.item) for member in outdated(item, others)]
        situation = statuses.Situation(item, new, others)
        status = statuses.status_of(situation, world, begun, rolls=rolls)
        left_s = statuses.deadline_s(situation, status["conditions"], world) if rolls else None
        requeue_after_s = None if left_s is None else max(left_s, 0.0) + 1
        return Plan([*steps, *_status_steps(item, status, new)], requeue_after_s)


def _can_begin(item: Object, others: list[Member]) -> bool:
    """Return whether new pods can start: with Recreate, only when no old one is left."""
    return item["spec"]["strategy"]["type"] != "Recreate" or rollout.stop(item, others)


def _go_on(item: Object, new: Member | None, others: list[Member]) -> None:
    if item["spec"]["strategy"]["type"] == "RollingUpdate":
        if new is not None:
            rollout.roll(item, new, others)
    elif rollout.stop(item, others) and new is not None:
        wanted = item["spec"]["replicas"]
        if new.size != wanted:
            new.scale(item, wanted)


def _collision(item: Object, taken: Object) -> list[Step]:
    """Return the step that makes another name, unless the owner of this one is being deleted."""
    if taken["metadata"].get("deletionTimestamp"):
        return []
    before = item.get("status", {}).get("collisionCount", 0)

    def change(current: Object) -> Object:
        status = current.get("status", {})
        if status.get("collisionCount", 0) != before:
            return current
        return {**current, "status": {**status, "collisionCount": before + 1}}

    return [change_of(item, change, "status")]


def _creation(new: Member) -> Create:
    item = new.item
    return Create(
        REPLICA_SETS,
        {
            "metadata": {**item["metadata"], "annotations": new.annotations},
            "spec": {**item["spec"], "replicas": new.replicas},
        },
    )


def _changes(members: list[Member]) -> list[Step]:
    """Return the steps that write what is planned for ReplicaSets."""
    return [step for member in members if (step := _change(member)) is not None]


def _change(member: Member) -> Step | None:
    item = member.item
    fields = {"replicas": member.replicas, "minReadySeconds": member.min_ready_s}
    before = item["metadata"].get("annotations", {})
    texts = {name: text for name, text in member.annotations.items() if before.get(name) != text}
    if not texts and all(item["spec"].get(name, 0) == value for name, value in fields.items()):
        return None

    def change(current: Object) -> Object:
        metadata = current["metadata"]
        annotations = {**metadata.get("annotations", {}), **texts}
        return {
            **current,
            "metadata": {**metadata, "annotations": annotations},
            "spec": {**current["spec"], **fields},
        }

    note = ""
    if member.replicas != member.size:
        way = "up" if member.replicas > member.size else "down"
        sizes = f"from {member.size} to {member.replicas}"
        note = f"Scaled {way} replica set {name_of(item)} {sizes}"
    return msgspec.structs.replace(change_of(item, change), note=note)


def _status_steps(item: Object, status: dict[str, Any], new: Member | None) -> list[Step]:
    """Return the step that writes the status and the current revision, if they have changed."""
    annotations = item["metadata"].get("annotations", {})
    revision = new.annotations[REVISION] if new else annotations.get(REVISION)
    if status == item.get("status") and revision == annotations.get(REVISION):
        return []

    def change(current: Object) -> Object:
        metadata = current["metadata"]
        if revision is not None:
            texts = {**metadata.get("annotations", {}), REVISION: revision}
            metadata = {**metadata, "annotations": texts}
        return {**current, "metadata": metadata, "status": status}

    return [change_of(item, change, "status")]
