"""The status of a Deployment: numbers of pods, and whether an update progresses.

`kubectl rollout status` waits for these numbers. An update that makes no progress for
`progressDeadlineSeconds` has failed, but goes on.
"""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.controllers.deployment.replica_sets import unavailable_max
from decube.parts.orchestrator.controllers.replica_set import FAILURE
from decube.parts.orchestrator.model import conditions
from decube.parts.orchestrator.model.metadata import name_of

if TYPE_CHECKING:
    from decube.parts.orchestrator.controllers.deployment.replica_sets import Member
    from decube.parts.orchestrator.controllers.runtime.snapshot import Snapshot
    from decube.parts.orchestrator.model.metadata import Object

_PROGRESSING: Final = "Progressing"
_NO_DEADLINE: Final = 2**31 - 1
_COMPLETE: Final = "NewReplicaSetAvailable"
_TIMED_OUT: Final = "ProgressDeadlineExceeded"


class Situation:
    """What the status of a Deployment is computed from. `begun` says how an update began."""

    def __init__(self, deployment: Object, new: Member | None, others: list[Member]) -> None:
        self.deployment = deployment
        self.new = new
        self.members = [*others, *([new] if new else [])]
        self.before: dict[str, Any] = deployment.get("status", {})
        self.spec: dict[str, Any] = deployment["spec"]

    @property
    def has_deadline(self) -> bool:
        """Whether an update has to progress."""
        return bool(self.spec.get("progressDeadlineSeconds", _NO_DEADLINE) != _NO_DEADLINE)


def is_complete(deployment: Object, status: dict[str, Any]) -> bool:
    """Return whether all wanted pods have the current template and are available."""
    wanted = deployment["spec"]["replicas"]
    numbers = ("updatedReplicas", "replicas", "availableReplicas")
    return (
        all(status.get(name, 0) == wanted for name in numbers)
        and status.get("observedGeneration", 0) >= deployment["metadata"]["generation"]
    )


def counts(situation: Situation) -> dict[str, Any]:
    """Return the numbers of a status. Numbers that are 0 are omitted."""
    members, new = situation.members, situation.new
    available = sum(member.available for member in members)
    found = {
        "observedGeneration": situation.deployment["metadata"]["generation"],
        "replicas": sum(member.count("replicas") for member in members),
        "updatedReplicas": new.count("replicas") if new else 0,
        "readyReplicas": sum(member.count("readyReplicas") for member in members),
        "availableReplicas": available,
        "unavailableReplicas": max(0, sum(member.replicas for member in members) - available),
    }
    status = {name: number for name, number in found.items() if number}
    status["terminatingReplicas"] = sum(member.count("terminatingReplicas") for member in members)
    if "collisionCount" in situation.before:
        status["collisionCount"] = situation.before["collisionCount"]
    return status


def status_of(situation: Situation, world: Snapshot, begun: str, *, rolls: bool) -> dict[str, Any]:
    """Return the status. `rolls` is false if the update is paused, or waits for a new size."""
    status = counts(situation)
    found = list(situation.before.get("conditions", []))
    found = _begin(situation, found, world, begun)
    found = conditions.with_condition(found, _availability(situation, status, world))
    if rolls:
        if not situation.has_deadline:
            found = conditions.without_condition(found, _PROGRESSING)
        else:
            found = _progress(situation, status, found, world)
        found = _failures(situation, found)
    return {**status, "conditions": found}


def condition(world: Snapshot, kind: str, status: str, reason: str, message: str) -> dict[str, Any]:
    """Return a new condition of a Deployment."""
    return {
        "type": kind,
        "status": status,
        "lastUpdateTime": world.timestamp,
        "lastTransitionTime": world.timestamp,
        "reason": reason,
        "message": message,
    }


def _begin(
    situation: Situation, found: list[dict[str, Any]], world: Snapshot, begun: str
) -> list[dict[str, Any]]:
    """Return the conditions after the start, pause or continuation of an update."""
    if not situation.has_deadline:
        return found
    now = conditions.find_condition(found, _PROGRESSING)
    is_paused, was_paused = (
        bool(situation.spec.get("paused")),
        now.get("reason") == "DeploymentPaused",
    )
    if is_paused != was_paused and now.get("reason") != _TIMED_OUT:
        reason, text = (
            ("DeploymentPaused", "Deployment is paused")
            if is_paused
            else ("DeploymentResumed", "Deployment is resumed")
        )
        new = condition(world, _PROGRESSING, "Unknown", reason, text)
        found = conditions.with_condition(found, new)
    if begun == "created" and world.refusal:
        text = f'Failed to create new replica set "{_name(situation)}": {world.refusal}'
        new = condition(world, _PROGRESSING, "False", "ReplicaSetCreateError", text)
    elif begun == "created":
        text = f'Created new replica set "{_name(situation)}"'
        new = condition(world, _PROGRESSING, "True", "NewReplicaSetCreated", text)
    elif begun == "found" and not now and not is_paused:
        text = f'Found new replica set "{_name(situation)}"'
        new = condition(world, _PROGRESSING, "True", "FoundNewReplicaSet", text)
    else:
        return found
    return conditions.with_condition(found, new)


def _name(situation: Situation) -> str:
    return name_of(situation.new.item) if situation.new else ""


def _availability(situation: Situation, status: dict[str, Any], world: Snapshot) -> dict[str, Any]:
    needed = situation.spec["replicas"] - unavailable_max(situation.deployment)
    if status.get("availableReplicas", 0) >= needed:
        text = "Deployment has minimum availability."
        return condition(world, "Available", "True", "MinimumReplicasAvailable", text)
    text = "Deployment does not have minimum availability."
    return condition(world, "Available", "False", "MinimumReplicasUnavailable", text)


def _progress(
    situation: Situation, status: dict[str, Any], found: list[dict[str, Any]], world: Snapshot
) -> list[dict[str, Any]]:
    """Return the conditions with what the change of the status says about the update."""
    now = conditions.find_condition(situation.before.get("conditions"), _PROGRESSING)
    if now.get("reason") == _COMPLETE and status.get("replicas") == status.get("updatedReplicas"):
        return found
    name = f'ReplicaSet "{_name(situation)}"'
    if situation.new is None:
        name = f'Deployment "{name_of(situation.deployment)}"'
    if is_complete(situation.deployment, status):
        text = f"{name} has successfully progressed."
        new = condition(world, _PROGRESSING, "True", _COMPLETE, text)
        return conditions.with_condition(found, new)
    if _has_progressed(situation.before, status):
        text = f"{name} is progressing."
        new = condition(world, _PROGRESSING, "True", "ReplicaSetUpdated", text)
        if now.get("status") == "True":
            new["lastTransitionTime"] = now["lastTransitionTime"]
        return [*conditions.without_condition(found, _PROGRESSING), new]
    waits_s = deadline_s(situation, found, world)
    if waits_s is not None and waits_s < 0:
        text = f"{name} has timed out progressing."
        new = condition(world, _PROGRESSING, "False", _TIMED_OUT, text)
        return conditions.with_condition(found, new)
    return found


def _has_progressed(before: dict[str, Any], status: dict[str, Any]) -> bool:
    def old(one: dict[str, Any]) -> int:
        number: int = one.get("replicas", 0) - one.get("updatedReplicas", 0)
        return number

    more = ("updatedReplicas", "readyReplicas", "availableReplicas")
    return old(status) < old(before) or any(
        status.get(name, 0) > before.get(name, 0) for name in more
    )


def deadline_s(
    situation: Situation, found: list[dict[str, Any]] | None, world: Snapshot
) -> float | None:
    """Return the time until an update without progress has failed; None if it cannot fail."""
    now = conditions.find_condition(found, _PROGRESSING)
    if not situation.has_deadline or not now or now.get("reason") in (_COMPLETE, _TIMED_OUT):
        return None
    since = datetime.fromisoformat(now["lastUpdateTime"])
    ends = since + timedelta(seconds=situation.spec["progressDeadlineSeconds"])
    return (ends - world.now).total_seconds()


def _failures(situation: Situation, found: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Return the conditions with the first failure of a ReplicaSet, that of the new one first."""
    for member in reversed(situation.members):
        failure = conditions.find_condition(
            member.item.get("status", {}).get("conditions"), FAILURE
        )
        if failure:
            new = {**failure, "lastUpdateTime": failure["lastTransitionTime"]}
            return conditions.with_condition(found, new)
    return conditions.without_condition(found, FAILURE)
