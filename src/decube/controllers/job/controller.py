"""The Job controller: runs pods until enough have succeeded or too many have failed.

A second controller removes the tracking finalizer from pods whose Job is finished or gone.
"""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Final, override

from msgspec.structs import replace

from decube.controllers.job.failure_policy import JobBackoffRecord, pod_finish_time
from decube.controllers.job.outcome import (
    COMPLETIONS_REACHED,
    JobOutcome,
    early_termination_outcome,
    outcome_from_conditions,
    seconds_until_active_deadline,
)
from decube.controllers.job.pods import JobPodPlan, plan_job_pod_creates_or_deletes
from decube.controllers.job.tracking import SUCCESS_CRITERIA_MET, JobPodTracker
from decube.controllers.runtime.controller import Controller
from decube.controllers.runtime.plan import (
    DeleteStep,
    EventToRecord,
    ReconcilePlan,
    UpdateStep,
    attach_events_to_api_write,
    plan_finalizer_removal,
    plan_update,
    shortest_requeue_delay_s,
    warning_event,
)
from decube.controllers.runtime.watches import Watch
from decube.controllers.workloads.adoption import (
    plan_adoption_and_release,
    watch_orphans_for_adoption,
)
from decube.controllers.workloads.counts import omit_empty_fields
from decube.controllers.workloads.pods import plan_pod_delete
from decube.kube.api import Job, JobCondition, JobSpec, JobStatus, Pod, UncountedTerminatedPods
from decube.kube.conditions import find_condition, is_condition_true, with_condition
from decube.kube.errors import ignore_status
from decube.kube.kinds import JOBS, PODS
from decube.kube.metadata import (
    ObjectKey,
    controller_of,
    has_finalizer,
    is_terminating,
    key_of,
    namespace_of,
    uid_of,
    without_finalizer,
)
from decube.kube.pods import is_ready, phase_of
from decube.kube.workloads import JOB_COMPLETE, TRACKING_FINALIZER, job_finished_condition

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.controllers.runtime.snapshot import CachedObject, CacheSnapshot
    from decube.registry.service import Registry

_JOB_CONTROLLER_NAME: Final = "kubernetes.io/job-controller"
_DEBOUNCE_S_PER_POD: Final = 0.002
"""Each reconciliation decodes all active pods, so a wide Job batches their changes. With the
runner's shorter pause alone, a trickle of changes takes several times the CPU time."""
_DEBOUNCE_S_MAX: Final = 1.0
"""Upstream's `SyncJobBatchPeriod`, which applies to every Job."""
_SUSPENDED: Final = "Suspended"
_TRACKING_FINALIZER_NAME: Final = TRACKING_FINALIZER.rpartition("/")[2].encode()
"""Without the domain, because JSON may escape the slash."""


class JobController(Controller[Job]):
    """Creates, deletes and counts the pods of a Job, like `syncJob`.

    It also deletes a finished Job after `ttlSecondsAfterFinished`.
    """

    name = "job-controller"
    kind = JOBS
    owns = (PODS,)
    watches = (watch_orphans_for_adoption(PODS, JOBS),)

    def __init__(self) -> None:
        self._backoff_records: dict[ObjectKey, JobBackoffRecord] = {}

    @override
    def drop_state_of_deleted_object(self, key: ObjectKey) -> None:
        self._backoff_records.pop(key, None)

    @override
    def plan(self, job: Job, snapshot: CacheSnapshot) -> ReconcilePlan:
        if finished := job_finished_condition(job):
            self._backoff_records.pop(key_of(job), None)
            return _plan_job_delete_after_ttl(job, finished, snapshot)
        if job["spec"].get("managedBy", _JOB_CONTROLLER_NAME) != _JOB_CONTROLLER_NAME:
            return ReconcilePlan()
        owned, steps = plan_adoption_and_release(job, PODS, snapshot, finalizer=TRACKING_FINALIZER)
        tracker = JobPodTracker(job, _decode_pods_needed_for_job_sync(owned, snapshot))
        outcome = early_termination_outcome(tracker, snapshot.now)
        actions = JobPodPlan()
        if outcome is not None:
            # Without the finalizer, the remaining pods of a successful Job do not count as failed.
            finalizer = TRACKING_FINALIZER if outcome.interim_type == SUCCESS_CRITERIA_MET else ""
            deletes = [plan_pod_delete(pod, finalizer=finalizer) for pod in tracker.active]
            actions = JobPodPlan(deletes, deleted=tracker.active)
        elif not is_terminating(job):
            backoff_s = self._update_backoff_record(tracker).remaining_s(snapshot.now)
            actions = plan_job_pod_creates_or_deletes(tracker, backoff_s, snapshot.now)
            if _has_reached_completions(tracker, actions):
                outcome = COMPLETIONS_REACHED
        steps += actions.steps
        steps += [
            plan_finalizer_removal(pod, TRACKING_FINALIZER)
            for pod in tracker.pods_with_removable_finalizer(is_job_finishing=outcome is not None)
        ]
        if snapshot.last_rejection:  # These writes may be rejected again.
            actions = JobPodPlan(requeue_after_s=actions.requeue_after_s)
        status = _new_job_status(tracker, actions, outcome, snapshot)
        if status != job.get("status"):
            update, event = _plan_status_update(job, status), _job_transition_event(job, status)
            update = replace(update, reports_other_writes=bool(actions.steps))
            steps.append(attach_events_to_api_write(update, on_success=event))
        deadline_s = None if outcome else seconds_until_active_deadline(tracker, snapshot.now)
        requeue_s = shortest_requeue_delay_s([actions.requeue_after_s, deadline_s])
        debounce_s = min(len(tracker.active) * _DEBOUNCE_S_PER_POD, _DEBOUNCE_S_MAX)
        return ReconcilePlan(steps, requeue_s, debounce_s=debounce_s)

    def _update_backoff_record(self, tracker: JobPodTracker) -> JobBackoffRecord:
        key, uid = key_of(tracker.job), uid_of(tracker.job)
        record = self._backoff_records.get(key)
        if record is None or record.job_uid != uid:
            record = self._backoff_records[key] = JobBackoffRecord(uid)
        # The pods that this controller deletes, as for `suspend`, are untracked and no failures.
        pods = (
            pod for pod in tracker.pods if uid_of(pod) in tracker.tracked or not is_terminating(pod)
        )
        succeeded = (pod for pod in tracker.pods if phase_of(pod) == "Succeeded")
        record.add_finished_pods(succeeded, filter(tracker.is_pod_failed, pods))
        return record


def _plan_status_update(job: Job, status: JobStatus) -> UpdateStep[Job]:
    """Replace the status, unless the Job has finished since it was cached: it would run again."""

    def mutate(current: Job) -> Job:
        return current if job_finished_condition(current) else {**current, "status": status}

    return plan_update(job, mutate, "status")


def _job_transition_event(job: Job, status: JobStatus) -> EventToRecord | None:
    """Return the Event for a new status that finishes, suspends or resumes a Job."""
    if finished := job_finished_condition({**job, "status": status}):
        if finished["type"] == JOB_COMPLETE:
            return EventToRecord("Completed", "Job completed")
        return warning_event(finished["reason"], finished["message"])
    is_suspended = is_condition_true(status.get("conditions"), _SUSPENDED)
    if is_suspended == is_condition_true(job.get("status", {}).get("conditions"), _SUSPENDED):
        return None
    reason = "Suspended" if is_suspended else "Resumed"
    return EventToRecord(reason, f"Job {reason.lower()}")


def _decode_pods_needed_for_job_sync(
    owned: list[CachedObject[Pod]], snapshot: CacheSnapshot
) -> list[Pod]:
    """Decode a Job's pods, skipping succeeded ones that its status already counts.

    The last pod that succeeded is always decoded, because it resets the failure backoff.
    """
    times = snapshot.get_or_compute_summaries(_finish_time_if_succeeded_and_counted, owned)
    last = times.index(max(filter(None, times))) if any(times) else None
    return [
        snapshot.decode_full_object(pod)
        for index, pod in enumerate(owned)
        if times[index] is None or index == last
    ]


def _finish_time_if_succeeded_and_counted(cached: CachedObject[Pod]) -> datetime | None:
    if not cached.raw_json_contains(b"Succeeded"):
        return None
    pod = cached.decode()
    is_counted = phase_of(pod) == "Succeeded" and not has_finalizer(pod, TRACKING_FINALIZER)
    return pod_finish_time(pod) if is_counted else None


def _plan_job_delete_after_ttl(
    job: Job, finished: JobCondition, snapshot: CacheSnapshot
) -> ReconcilePlan:
    ttl_s = job["spec"].get("ttlSecondsAfterFinished")
    if ttl_s is None or is_terminating(job) or not finished.get("lastTransitionTime"):
        return ReconcilePlan()
    expiry = datetime.fromisoformat(finished["lastTransitionTime"]) + timedelta(seconds=ttl_s)
    if expiry > snapshot.now:
        return ReconcilePlan(requeue_after_s=(expiry - snapshot.now).total_seconds())
    return ReconcilePlan(
        [DeleteStep(JOBS, *key_of(job), uid_of(job), propagation_policy="Foreground")]
    )


def _has_reached_completions(tracker: JobPodTracker, actions: JobPodPlan) -> bool:
    if tracker.active or actions.created_count:
        return False
    completions = tracker.spec.get("completions")
    return tracker.succeeded >= (1 if completions is None else completions)


def _new_job_status(
    tracker: JobPodTracker,
    actions: JobPodPlan,
    outcome: JobOutcome | None,
    snapshot: CacheSnapshot,
) -> JobStatus:
    """Return the status that a Job has once the planned pods are created and deleted."""
    deleted_uids = {uid_of(pod) for pod in actions.deleted}
    active = [pod for pod in tracker.active if uid_of(pod) not in deleted_uids]
    counters = tracker.status_with_finished_pod_counts()
    conditions = _job_conditions(tracker, outcome, counters["uncountedTerminatedPods"], snapshot)
    optional: JobStatus = {
        **counters,
        "conditions": conditions,
        "active": len(active) + actions.created_count,
        "completedIndexes": str(tracker.completed_indexes),
        "completionTime": find_condition(conditions, JOB_COMPLETE).get("lastTransitionTime")
        or tracker.status.get("completionTime", ""),
    }
    status: JobStatus = {
        **omit_empty_fields(optional),
        "ready": sum(map(is_ready, active)),
        "terminating": len(tracker.terminating) + len(deleted_uids),
        "uncountedTerminatedPods": counters["uncountedTerminatedPods"],
    }
    # The API requires a start of every finished Job, unless it was suspended and needed no pod.
    is_finishing = outcome is not None and tracker.spec.get("completions") != 0
    if is_finishing or not is_condition_true(conditions, _SUSPENDED):
        status["startTime"] = tracker.status.get("startTime") or snapshot.timestamp
    if tracker.has_backoff_limit_per_index:
        status["failedIndexes"] = str(tracker.failed_indexes)
    return status


def _job_conditions(
    tracker: JobPodTracker,
    outcome: JobOutcome | None,
    uncounted: UncountedTerminatedPods,
    snapshot: CacheSnapshot,
) -> list[JobCondition]:
    conditions = list(tracker.status.get("conditions", ()))
    if outcome is None:
        return _with_suspended_condition(tracker.spec, conditions, snapshot)
    if outcome_from_conditions(tracker.status) is None:
        condition_type = outcome.interim_type
    elif tracker.active or tracker.terminating or tracker.tracked or uncounted:
        return conditions
    else:
        condition_type = outcome.terminal_condition_type
    new = _new_job_condition(snapshot, condition_type, "True", outcome.reason, outcome.message)
    return [*conditions, new]


def _with_suspended_condition(
    spec: JobSpec, conditions: list[JobCondition], snapshot: CacheSnapshot
) -> list[JobCondition]:
    was_suspended = is_condition_true(conditions, _SUSPENDED)
    if bool(spec.get("suspend")) == was_suspended:
        return conditions
    if was_suspended:
        new = _new_job_condition(snapshot, _SUSPENDED, "False", "JobResumed", "Job resumed")
    else:
        new = _new_job_condition(snapshot, _SUSPENDED, "True", "JobSuspended", "Job suspended")
    return with_condition(conditions, new)


def _new_job_condition(
    snapshot: CacheSnapshot, condition_type: str, status: str, reason: str, message: str
) -> JobCondition:
    return {
        "type": condition_type,
        "status": status,
        "lastProbeTime": snapshot.timestamp,
        "lastTransitionTime": snapshot.timestamp,
        "reason": reason,
        "message": message,
    }


def _pod_key_if_has_tracking_finalizer(pod: CachedObject[Pod], _: CacheSnapshot) -> list[ObjectKey]:
    """Enqueue a pod with the Job tracking finalizer, unless its controller is not a Job."""
    if not pod.raw_json_contains(_TRACKING_FINALIZER_NAME):
        return []
    owner = pod.controller_reference
    return [pod.key] if owner is None or owner.kind == JOBS.kind else []


def _map_finished_job_to_pods(
    changed: CachedObject[Job], snapshot: CacheSnapshot
) -> Iterator[ObjectKey]:
    job = snapshot.get(JOBS, *changed.key)
    if job is None or job_finished_condition(job):
        for pod in snapshot.list_owned_undecoded_objects(
            PODS, uid_of(snapshot.decode_full_object(changed))
        ):
            yield pod.key


class JobPodFinalizerController(Controller[Pod]):
    """Removes the tracking finalizer from pods that no running Job owns, like `syncOrphanPod`."""

    name = "job-pod-finalizer-controller"
    kind = PODS
    watches = (
        Watch(PODS, _pod_key_if_has_tracking_finalizer),
        Watch(JOBS, _map_finished_job_to_pods),
    )
    runs_on_full_store = True

    @override
    def plan(self, pod: Pod, snapshot: CacheSnapshot) -> ReconcilePlan:
        if not has_finalizer(pod, TRACKING_FINALIZER):
            return ReconcilePlan()
        owner = controller_of(pod)
        if owner is None:
            return ReconcilePlan([plan_update(pod, _without_job_finalizer_if_orphaned)])
        job_key = (namespace_of(pod), owner["name"])

        def is_owner_job_unfinished(job: Job | None) -> bool:
            return (
                job is not None and uid_of(job) == owner["uid"] and not job_finished_condition(job)
            )

        async def is_owner_job_gone_or_finished(registry: Registry) -> bool:
            with ignore_status("NotFound"):
                return not is_owner_job_unfinished(await registry.get(JOBS, *job_key))
            return True

        if is_owner_job_unfinished(snapshot.get(JOBS, *job_key)):
            return ReconcilePlan()
        return ReconcilePlan(
            [plan_finalizer_removal(pod, TRACKING_FINALIZER, is_owner_job_gone_or_finished)]
        )


def _without_job_finalizer_if_orphaned(pod: Pod) -> Pod:
    return pod if controller_of(pod) else without_finalizer(pod, TRACKING_FINALIZER)
