"""Creates the Jobs of a CronJob at their times, and deletes old ones.

The name of a Job contains its time, so that there is only one for each. A time that was missed is
made up for, but only the latest one, and not after `startingDeadlineSeconds`.
"""

from __future__ import annotations

import copy
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Any, Final
from zoneinfo import ZoneInfo

from decube.model.timestamps import rfc3339
from decube.parts.orchestrator.controllers.job.controller import finish_of
from decube.parts.orchestrator.controllers.job_ends import COMPLETE, FAILED
from decube.parts.orchestrator.controllers.runtime.plan import (
    Create,
    Plan,
    removal_of,
    status_change,
)
from decube.parts.orchestrator.controllers.workloads.adoption import OwnerPlanner
from decube.parts.orchestrator.model.kinds import CRON_JOBS, JOBS
from decube.parts.orchestrator.model.metadata import controller_reference, name_of
from decube.parts.orchestrator.registry.strategies.batch.schedules import Schedule

if TYPE_CHECKING:
    from decube.parts.orchestrator.controllers.runtime.plan import Step
    from decube.parts.orchestrator.controllers.runtime.snapshot import Snapshot
    from decube.parts.orchestrator.model.metadata import Object

SCHEDULED: Final = "batch.kubernetes.io/cronjob-scheduled-timestamp"
_LIMITS: Final = {COMPLETE: "successfulJobsHistoryLimit", FAILED: "failedJobsHistoryLimit"}


class CronJobs(OwnerPlanner):
    """Creates and deletes Jobs."""

    kind = CRON_JOBS
    uses = (JOBS,)

    def plan(self, item: Object, world: Snapshot) -> Plan:
        """Return the Job that is due, the old ones to delete, and the new status."""
        jobs = world.owned(JOBS, item)
        status = _status(item, jobs)
        if status != item.get("status", {}):
            # The times in Jobs are noted before these can be deleted.
            return Plan([status_change(item, status)], 0.0)
        if item["metadata"].get("deletionTimestamp"):
            return Plan()
        steps = _old(item, jobs)
        if item["spec"].get("suspend"):
            return Plan(steps)
        schedule = Schedule(item["spec"]["schedule"], item["spec"].get("timeZone", ""))
        since = datetime.fromisoformat(
            status.get("lastScheduleTime") or item["metadata"]["creationTimestamp"]
        )
        due = schedule.latest(_earliest(item, since, world.now), world.now)
        if due is not None:
            steps += _started(item, jobs, due, world)
        following = schedule.next(since, world.now)
        requeue_after_s = None if following is None else (following - world.now).total_seconds()
        return Plan(steps, requeue_after_s)


def _earliest(item: Object, since: datetime, now: datetime) -> datetime:
    deadline_s = item["spec"].get("startingDeadlineSeconds")
    return since if deadline_s is None else max(since, now - timedelta(seconds=deadline_s))


def _is_scheduled(job: Object) -> bool:
    """Return whether a Job was created for a time, and not by a user."""
    return SCHEDULED in job["metadata"].get("annotations", {})


def _status(item: Object, jobs: list[Object]) -> dict[str, Any]:
    before, status = item.get("status", {}), {}
    if active := [_reference(job) for job in jobs if _is_scheduled(job) and not finish_of(job)]:
        status["active"] = active
    times = [job["metadata"]["annotations"][SCHEDULED] for job in jobs if _is_scheduled(job)]
    last = [rfc3339(datetime.fromisoformat(time).astimezone(UTC)) for time in times]
    ends = [job["status"]["completionTime"] for job in jobs if _has_succeeded(job)]
    for name, moments in (("lastScheduleTime", last), ("lastSuccessfulTime", ends)):
        if latest := max([*moments, before.get(name, "")]):
            status[name] = latest
    return status


def _has_succeeded(job: Object) -> bool:
    return finish_of(job).get("type") == COMPLETE and "completionTime" in job["status"]


def _reference(job: Object) -> dict[str, str]:
    metadata = job["metadata"]
    return {
        "kind": job["kind"],
        "namespace": metadata["namespace"],
        "name": metadata["name"],
        "uid": metadata["uid"],
        "apiVersion": job["apiVersion"],
    }


def _old(item: Object, jobs: list[Object]) -> list[Step]:
    """Return the deletion of the Jobs that the history does not need."""
    steps: list[Step] = []
    for kind, name in _LIMITS.items():
        ended = [job for job in jobs if finish_of(job).get("type") == kind]
        ended.sort(key=lambda job: (job["status"].get("startTime", "~"), name_of(job)))
        surplus = ended[: max(0, len(ended) - item["spec"].get(name, len(ended)))]
        steps += [
            removal_of(job) for job in surplus if not job["metadata"].get("deletionTimestamp")
        ]
    return steps


def _started(item: Object, jobs: list[Object], due: datetime, world: Snapshot) -> list[Step]:
    """Return the start of the Job for a time, as far as others may run with it."""
    running = [job for job in jobs if _is_scheduled(job) and not finish_of(job)]
    policy = item["spec"].get("concurrencyPolicy")
    if running and policy == "Forbid":
        return []
    name = f"{name_of(item)}-{int(due.timestamp()) // 60}"
    if world.get(JOBS, item["metadata"]["namespace"], name) is not None:
        return []
    replaced = running if policy == "Replace" else []
    return [*(removal_of(job) for job in replaced), Create(JOBS, _job(item, name, due))]


def _job(item: Object, name: str, due: datetime) -> Object:
    template = copy.deepcopy(item["spec"]["jobTemplate"])
    metadata = template.get("metadata", {})
    local = due.astimezone(ZoneInfo(item["spec"].get("timeZone") or "UTC"))
    text = local.isoformat(timespec="seconds").replace("+00:00", "Z")
    return {
        "metadata": {
            "name": name,
            "namespace": item["metadata"]["namespace"],
            "labels": metadata.get("labels", {}),
            "annotations": {**metadata.get("annotations", {}), SCHEDULED: text},
            "ownerReferences": [controller_reference(item)],
        },
        "spec": template["spec"],
    }
