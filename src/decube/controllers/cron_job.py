"""The CronJob controller: creates a Job for each scheduled time, and prunes finished Jobs.

The name of a Job contains its scheduled time, so no time runs twice. Of several missed times only
the latest is started, and only within `startingDeadlineSeconds`. Times before a change of the
schedule are not missed, but only the controller that saw the change knows it.
"""

from __future__ import annotations

from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Final, NamedTuple, override
from zoneinfo import ZoneInfo

from decube.controllers.runtime.controller import Controller
from decube.controllers.runtime.plan import (
    CreateStep,
    EventToRecord,
    ReconcilePlan,
    Step,
    attach_events_to_api_write,
    plan_delete,
    plan_status_update,
    warning_event,
)
from decube.controllers.workloads.counts import omit_empty_fields
from decube.kube.api import CronJob, CronJobStatus, Job
from decube.kube.kinds import CRON_JOBS, JOBS
from decube.kube.metadata import (
    ObjectKey,
    annotations_of,
    is_terminating,
    key_of,
    name_of,
    namespace_of,
    new_controller_reference,
    object_reference,
    uid_of,
)
from decube.kube.schema.json_values import deep_copy
from decube.kube.workloads import JOB_COMPLETE, JOB_FAILED, job_finished_condition
from decube.model.timestamps import rfc3339
from decube.registry.strategies.batch.schedules import CronJobSchedule
from decube.registry.upgrade_marks import DEBIAN_CRON

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.controllers.runtime.snapshot import CacheSnapshot

SCHEDULED_TIMESTAMP: Final = "batch.kubernetes.io/cronjob-scheduled-timestamp"
_CREATED: Final = EventToRecord("SuccessfulCreate", "Created job {name}")
_DELETED: Final = EventToRecord("SuccessfulDelete", "Deleted job {name}")
_CREATE_FAILED: Final = warning_event("FailedCreate", "Error creating job: {error}")
_DELETE_FAILED: Final = warning_event("FailedDelete", "Error deleting job: {error}")
_ALREADY_ACTIVE: Final = EventToRecord(
    "JobAlreadyActive",
    "Not starting job because prior execution is running and concurrency policy is Forbid",
)
_TOO_MANY_MISSED: Final = warning_event(
    "TooManyMissedTimes",
    "too many missed start times. Set or decrease .spec.startingDeadlineSeconds or check clock "
    "skew",
)
_MISSED_TIMES_MAX: Final = 100


class _ScheduleWithChangeTime(NamedTuple):
    expression_zone_and_rules: tuple[str, str, bool]
    since: datetime


class CronJobController(Controller[CronJob]):
    """Creates a CronJob's Jobs on schedule and updates its status, like `syncCronJob`."""

    name = "cronjob-controller"
    kind = CRON_JOBS
    owns = (JOBS,)

    def __init__(self) -> None:
        self._schedules: dict[ObjectKey, _ScheduleWithChangeTime] = {}

    @override
    def drop_state_of_deleted_object(self, key: ObjectKey) -> None:
        self._schedules.pop(key, None)

    @override
    def plan(self, cron_job: CronJob, snapshot: CacheSnapshot) -> ReconcilePlan:
        spec, now = cron_job["spec"], snapshot.now
        observed = self._track_schedule_change(cron_job, now)
        jobs = snapshot.list_owned_objects(JOBS, cron_job)
        status = _new_cron_job_status(cron_job, jobs)
        if status != cron_job.get("status", {}):
            # The status must record the times of Jobs before those Jobs can be pruned.
            events = list(_finished_or_missing_job_events(cron_job, status, jobs))
            return ReconcilePlan([plan_status_update(cron_job, status)], 0.0, events)
        if is_terminating(cron_job):
            return ReconcilePlan()
        steps = [
            *_plan_job_history_cleanup(jobs, JOB_COMPLETE, spec.get("successfulJobsHistoryLimit")),
            *_plan_job_history_cleanup(jobs, JOB_FAILED, spec.get("failedJobsHistoryLimit")),
        ]
        events = list(_unexpected_job_events(jobs))
        if spec.get("suspend"):
            return ReconcilePlan(steps, events=events)
        schedule = CronJobSchedule.of_cron_job(cron_job)
        last_time = datetime.fromisoformat(
            status.get("lastScheduleTime") or cron_job["metadata"]["creationTimestamp"]
        )
        window_start = max(last_time, observed.since)
        deadline_s = spec.get("startingDeadlineSeconds")
        if deadline_s is not None and deadline_s < (now - window_start).total_seconds():
            window_start = now - timedelta(seconds=deadline_s)
        scheduled_time = schedule.most_recent_schedule_time(last_time, now)
        if scheduled_time is not None and scheduled_time > window_start:
            if _has_too_many_missed_schedules(schedule, window_start, now):
                events.append(_TOO_MANY_MISSED)
            if spec.get("concurrencyPolicy") == "Forbid" and status.get("active"):
                events.append(_ALREADY_ACTIVE)
            else:
                steps += _plan_scheduled_job_create(cron_job, jobs, scheduled_time, snapshot)
        next_time = schedule.next_schedule_time(last_time, now)
        if next_time is None:
            message = f"invalid schedule: {spec['schedule']} : it matches no date"
            return ReconcilePlan(steps, events=[*events, warning_event("InvalidSchedule", message)])
        return ReconcilePlan(steps, (next_time - now).total_seconds(), events)

    def _track_schedule_change(self, cron_job: CronJob, now: datetime) -> _ScheduleWithChangeTime:
        """Return a CronJob's schedule, and when this controller saw it change."""
        key, spec = key_of(cron_job), cron_job["spec"]
        current = (
            spec["schedule"],
            spec.get("timeZone", ""),
            DEBIAN_CRON in annotations_of(cron_job),
        )
        if key not in self._schedules:
            self._schedules[key] = _ScheduleWithChangeTime(
                current, datetime.min.replace(tzinfo=UTC)
            )
        elif self._schedules[key].expression_zone_and_rules != current:
            self._schedules[key] = _ScheduleWithChangeTime(current, now)
        return self._schedules[key]


def _scheduled_time_of(job: Job) -> str:
    """Return the UTC time for which a CronJob created a Job, or "" if a user created it.

    The name must match the annotation, which a manual Job can have copied from a scheduled one.
    """
    with suppress(ValueError):
        time = datetime.fromisoformat(annotations_of(job).get(SCHEDULED_TIMESTAMP, ""))
        if name_of(job).endswith(_job_name_suffix(time)):
            return rfc3339(time.astimezone(UTC))
    return ""


def _job_name_suffix(scheduled_time: datetime) -> str:
    return f"-{int(scheduled_time.timestamp()) // 60}"


def _active_scheduled_jobs(jobs: list[Job]) -> list[Job]:
    return [job for job in jobs if not job_finished_condition(job) and _scheduled_time_of(job)]


def _unexpected_job_events(jobs: list[Job]) -> Iterator[EventToRecord]:
    for job in jobs:
        if not job_finished_condition(job) and not _scheduled_time_of(job):
            message = f"Saw a job that the controller did not create or forgot: {name_of(job)}"
            yield warning_event("UnexpectedJob", message)


def _has_too_many_missed_schedules(
    schedule: CronJobSchedule, after: datetime, now: datetime
) -> bool:
    """Return whether too many runs were missed, estimated from the first interval as upstream."""
    first = schedule.next_schedule_time(after, after)
    second = first and schedule.next_schedule_time(after, first)
    return bool(first and second and (now - first) // (second - first) >= _MISSED_TIMES_MAX)


def _new_cron_job_status(cron_job: CronJob, jobs: list[Job]) -> CronJobStatus:
    old = cron_job.get("status", {})
    success_times = [
        job["status"].get("completionTime", "")
        for job in jobs
        if job_finished_condition(job).get("type") == JOB_COMPLETE
    ]
    status: CronJobStatus = {
        "active": [
            {**object_reference(job), "apiVersion": job["apiVersion"]}
            for job in _active_scheduled_jobs(jobs)
        ],
        "lastScheduleTime": max([*map(_scheduled_time_of, jobs), old.get("lastScheduleTime", "")]),
        "lastSuccessfulTime": max([*success_times, old.get("lastSuccessfulTime", "")]),
    }
    return omit_empty_fields(status)


def _finished_or_missing_job_events(
    cron_job: CronJob, status: CronJobStatus, jobs: list[Job]
) -> Iterator[EventToRecord]:
    """Yield an event for each Job in `status.active` that has finished or was deleted by others."""
    old, jobs_by_uid = cron_job.get("status", {}), {uid_of(job): job for job in jobs}
    has_new_job = status.get("lastScheduleTime") != old.get("lastScheduleTime")
    is_replaced = has_new_job and cron_job["spec"].get("concurrencyPolicy") == "Replace"
    for reference in old.get("active", ()):
        job, name = jobs_by_uid.get(reference.get("uid", "")), reference.get("name", "")
        if job is None and not is_replaced:
            yield EventToRecord("MissingJob", f"Active job went missing: {name}")
        elif job is not None and (finished := job_finished_condition(job)):
            message = f"Saw completed job: {name}, condition: {finished['type']}"
            yield EventToRecord("SawCompletedJob", message)


def _plan_job_history_cleanup(
    jobs: list[Job], condition_type: str, history_limit: int | None
) -> list[Step]:
    """Plan deleting the oldest finished Jobs beyond a history limit, like `removeOldestJobs`."""
    if history_limit is None:
        return []
    finished = [job for job in jobs if job_finished_condition(job).get("type") == condition_type]
    finished.sort(key=lambda job: (job["status"].get("startTime", "~"), name_of(job)))
    excess = finished[: max(0, len(finished) - history_limit)]
    return [_plan_job_delete(job) for job in excess if not is_terminating(job)]


def _plan_job_delete(job: Job) -> Step:
    return attach_events_to_api_write(
        plan_delete(job), on_success=_DELETED, on_failure=_DELETE_FAILED
    )


def _plan_scheduled_job_create(
    cron_job: CronJob, jobs: list[Job], scheduled_time: datetime, snapshot: CacheSnapshot
) -> list[Step]:
    """Plan creating a CronJob's Job for a scheduled time, and deleting those that it replaces."""
    job = _job_from_template(cron_job, scheduled_time)
    if snapshot.get(JOBS, *key_of(job)) is not None:
        return []
    is_replacing = cron_job["spec"].get("concurrencyPolicy") == "Replace"
    replaced = _active_scheduled_jobs(jobs) if is_replacing else []
    names = frozenset(map(name_of, replaced))
    create = CreateStep(JOBS, job, depends_on=names, on_success=_CREATED, on_failure=_CREATE_FAILED)
    return [*map(_plan_job_delete, replaced), create]


def _job_from_template(cron_job: CronJob, scheduled_time: datetime) -> Job:
    template = deep_copy(cron_job["spec"]["jobTemplate"])
    metadata = template.get("metadata", {})
    local_time = scheduled_time.astimezone(ZoneInfo(cron_job["spec"].get("timeZone") or "UTC"))
    timestamp = local_time.isoformat(timespec="seconds").replace("+00:00", "Z")
    return {
        "metadata": {
            "name": name_of(cron_job) + _job_name_suffix(scheduled_time),
            "namespace": namespace_of(cron_job),
            "labels": metadata.get("labels", {}),
            "annotations": {**metadata.get("annotations", {}), SCHEDULED_TIMESTAMP: timestamp},
            "ownerReferences": [new_controller_reference(cron_job)],
        },
        "spec": template["spec"],
    }
