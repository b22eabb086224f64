"""Runs the pods of a Job until enough have succeeded, or too many have failed."""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.controllers.job.pods import Changes, plan_pods
from decube.parts.orchestrator.controllers.job.tracking import FINALIZER, Counts
from decube.parts.orchestrator.controllers.job_ends import (
    COMPLETE,
    FAILED,
    REACHED,
    End,
    deadline_s,
    decided,
    early_end,
)
from decube.parts.orchestrator.controllers.job_indexes import write_indexes
from decube.parts.orchestrator.controllers.runtime.plan import (
    Plan,
    Remove,
    change_of,
    removal_of,
    status_change,
    without_finalizer,
)
from decube.parts.orchestrator.controllers.workloads.adoption import OwnerPlanner, claim
from decube.parts.orchestrator.model import conditions
from decube.parts.orchestrator.model.kinds import JOBS, PODS
from decube.parts.orchestrator.model.metadata import key_of, uid_of
from decube.parts.orchestrator.model.pods import is_ready

if TYPE_CHECKING:
    from decube.parts.orchestrator.controllers.runtime.snapshot import Snapshot
    from decube.parts.orchestrator.model.metadata import Object

_OWN: Final = "kubernetes.io/job-controller"


class Jobs(OwnerPlanner):
    """Creates and deletes pods, and counts how they end."""

    kind = JOBS
    uses = (PODS,)

    def plan(self, item: Object, world: Snapshot) -> Plan:
        """Return the pods to create and delete, and the new status."""
        if item["spec"].get("managedBy", _OWN) != _OWN:
            return Plan()
        if finished := finish_of(item):
            return _expiry(item, finished, world)
        pods, steps = claim(item, PODS, world, finalizer=FINALIZER)
        counts = Counts(item, pods)
        end = early_end(counts, world.now)
        changes = Changes()
        if end is not None:
            changes.removed = counts.active
            steps += [removal_of(pod) for pod in counts.active]
        elif not item["metadata"].get("deletionTimestamp"):
            changes = plan_pods(counts, world.now)
            steps += [*changes.steps]
            if _is_complete(counts, changes):
                end = REACHED
        steps += [
            change_of(pod, without_finalizer(FINALIZER, uid_of(pod)))
            for pod in counts.to_release(is_over=end is not None)
        ]
        status = _status(counts, changes, end, world)
        if status != item.get("status"):
            steps.append(status_change(item, status))
        waits = [changes.requeue_after_s, None if end else deadline_s(counts, world.now)]
        return Plan(steps, min((wait for wait in waits if wait is not None), default=None))


def finish_of(item: Object) -> dict[str, Any]:
    """Return the condition that a Job is over, {} if it is not."""
    found = item.get("status", {}).get("conditions", ())
    ends = (one for one in found if one["type"] in (COMPLETE, FAILED) and one["status"] == "True")
    return next(ends, {})


def _expiry(item: Object, finished: dict[str, Any], world: Snapshot) -> Plan:
    """Return the deletion of a Job some time after its end."""
    ttl_s = item["spec"].get("ttlSecondsAfterFinished")
    if ttl_s is None or item["metadata"].get("deletionTimestamp"):
        return Plan()
    ends = datetime.fromisoformat(finished["lastTransitionTime"]) + timedelta(seconds=ttl_s)
    left_s = (ends - world.now).total_seconds()
    if left_s > 0:
        return Plan([], left_s)
    return Plan([Remove(JOBS, *key_of(item), uid_of(item), "Foreground")])


def _is_complete(counts: Counts, changes: Changes) -> bool:
    if counts.active or changes.created:
        return False
    completions = counts.spec.get("completions")
    return counts.succeeded >= (1 if completions is None else int(completions))


def _status(counts: Counts, changes: Changes, end: End | None, world: Snapshot) -> dict[str, Any]:
    """Return the status after the changes."""
    before, removed = counts.status, {uid_of(pod) for pod in changes.removed}
    kept = [pod for pod in counts.active if uid_of(pod) not in removed]
    numbers = counts.numbers()
    status = {
        "conditions": _conditions(counts, end, numbers, world),
        "active": len(kept) + changes.created,
        "ready": sum(map(is_ready, kept)),
        "terminating": len(counts.terminating) + len(removed),
        **numbers,
    }
    status["startTime"] = _start(counts, status["conditions"], world)
    if counts.is_indexed:
        status["completedIndexes"] = write_indexes(counts.done)
        if counts.spec.get("backoffLimitPerIndex") is not None:
            status["failedIndexes"] = write_indexes(counts.failed_indexes)
    complete = conditions.find_condition(status["conditions"], COMPLETE)
    status["completionTime"] = complete.get("lastTransitionTime") or before.get("completionTime")
    always = ("ready", "terminating", "uncountedTerminatedPods", "failedIndexes")
    return {name: value for name, value in status.items() if value or name in always}


def _conditions(
    counts: Counts, end: End | None, numbers: dict[str, Any], world: Snapshot
) -> list[dict[str, Any]]:
    found = list(counts.status.get("conditions", ()))
    if end is None:
        return _suspension(counts, found, world)
    if decided(counts.status) is None:
        return [*found, _condition(world, end.kind, "True", end.reason, end.message)]
    is_over = not (
        counts.active or counts.terminating or counts.tracked or numbers["uncountedTerminatedPods"]
    )
    if is_over:
        found.append(_condition(world, end.final_kind, "True", end.reason, end.message))
    return found


def _suspension(
    counts: Counts, found: list[dict[str, Any]], world: Snapshot
) -> list[dict[str, Any]]:
    is_suspended = conditions.find_condition(found, "Suspended").get("status") == "True"
    if bool(counts.spec.get("suspend")) == is_suspended:
        return found
    status, reason, text = (
        ("False", "JobResumed", "Job resumed")
        if is_suspended
        else ("True", "JobSuspended", "Job suspended")
    )
    new = _condition(world, "Suspended", status, reason, text)
    places = [number for number, one in enumerate(found) if one["type"] == "Suspended"]
    return [*found[: places[0]], new, *found[places[0] + 1 :]] if places else [*found, new]


def _condition(
    world: Snapshot, kind: str, status: str, reason: str, message: str
) -> dict[str, Any]:
    return {
        "type": kind,
        "status": status,
        "lastProbeTime": world.timestamp,
        "lastTransitionTime": world.timestamp,
        "reason": reason,
        "message": message,
    }


def _start(counts: Counts, found: list[dict[str, Any]], world: Snapshot) -> str | None:
    """Return since when a Job runs without a break."""
    suspended = conditions.find_condition(found, "Suspended")
    if suspended.get("status") == "True":
        return None
    return counts.status.get("startTime") or world.timestamp
