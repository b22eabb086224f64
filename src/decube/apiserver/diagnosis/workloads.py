"""Diagnoses workloads, such as Deployments. The first failing pod is reported as the cause."""

from __future__ import annotations

import re
from dataclasses import replace
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Final

from decube.apiserver.diagnosis.databases import diagnose_database
from decube.apiserver.diagnosis.findings import DiagnosedObjectRef, Finding, missing_object_finding
from decube.apiserver.diagnosis.pods import diagnose_first_failing_pod, diagnose_pods_on_lost_nodes
from decube.apiserver.diagnosis.view import STARTUP_S
from decube.kube import kinds
from decube.kube.conditions import find_condition
from decube.kube.databases.replicated import is_replicated_database
from decube.kube.metadata import annotations_of
from decube.kube.pods import REJECTION_PREFIX, is_rejected
from decube.kube.workloads import JOB_COMPLETE, REVISION_ANNOTATION, job_finished_condition
from decube.model.timestamps import rfc3339
from decube.registry.strategies.batch.schedules import CronJobSchedule

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.apiserver.diagnosis.view import UserScopedLister
    from decube.kube import api
    from decube.kube.metadata import AnyObject

_REJECTION_STEPS: Final = {
    "quota": "lower the requests, or raise the quota; see `decube describe quota -n {namespace}`",
    "failed calling webhook": "repair the webhook's server, or delete its configuration",
    "denied": "change the pod template as the message asks",
    "usage per": "change the `resources`; see `decube describe limitranges -n {namespace}`",
    "PriorityClass": "create the class, or use one of `decube get priorityclasses`",
    "RuntimeClass": "create the class, or use one of `decube get runtimeclasses`",
    "PodSecurity": "change the template's securityContext, or the level of the namespace",
}
_REJECTION_AGE_S_MAX: Final = 90
"""Longer than a controller waits before its next attempt."""
_MISSING_ACCOUNT: Final = re.compile(r'serviceaccount "([a-z0-9.-]+)" not found')


def diagnose_deployment(view: UserScopedLister, deployment: api.Deployment) -> Finding | None:
    """Return a finding if a Deployment lacks ready pods, or its rollout is stuck or paused."""
    if is_replicated_database(deployment):
        return diagnose_database(view, deployment)
    subject = DiagnosedObjectRef.from_object(kinds.DEPLOYMENTS, deployment)
    status = deployment.get("status", {})
    desired, ready = deployment["spec"].get("replicas", 1), status.get("readyReplicas", 0)
    updated = status.get("updatedReplicas", 0)
    if ready >= desired and updated == status.get("replicas", 0):
        return None

    def failing_replica_set() -> Finding | None:
        owned = sorted(
            view.list_owned_objects(kinds.REPLICA_SETS, deployment),
            key=_revision_of_replica_set,
            reverse=True,
        )
        return next(
            filter(None, (diagnose_replica_set(view, replica_set) for replica_set in owned)), None
        )

    finding = _unavailable_replicas_finding(subject, ready, desired).with_cause(failing_replica_set)
    has_unknown_cause = finding.stopped and ready < desired
    if (
        _is_rollout_paused_and_incomplete(deployment)
        and not finding.cause
        and not has_unknown_cause
    ):
        message = f"is paused, with {updated} of {desired} pods updated"
        step = f"continue with `decube rollout resume {subject}`"
        return Finding(subject, "Paused", message, step, "warning", stopped=finding.stopped)
    if ready and updated < status.get("replicas", 0):
        step = f"roll back with `decube rollout undo {subject}`"
        finding = replace(finding, reason="RolloutStuck", message="cannot roll out", next_step=step)
    progress = find_condition(status.get("conditions"), "Progressing")
    if progress.get("reason") == "ReplicaSetCreateError":
        return _failed_create_finding(subject, progress.get("message", ""))
    if not finding.cause and not finding.next_step:
        finding = replace(finding, next_step=f"run `decube describe {subject}`")
    is_overdue = progress.get("status") == "False" or has_unknown_cause
    return finding if finding.cause or is_overdue else None


def diagnose_replica_set(view: UserScopedLister, replica_set: api.ReplicaSet) -> Finding | None:
    """Return a finding if a ReplicaSet cannot create pods, or its pods fail."""
    subject = DiagnosedObjectRef.from_object(kinds.REPLICA_SETS, replica_set)
    status = replica_set.get("status", {})
    failure = find_condition(status.get("conditions"), "ReplicaFailure")
    if failure.get("status") == "True":
        return _failed_create_finding(subject, failure.get("message", ""))
    desired = replica_set["spec"].get("replicas", 1)
    return _diagnose_unready_replicas(
        view, subject, replica_set, status.get("readyReplicas", 0), desired
    )


def diagnose_stateful_set(view: UserScopedLister, stateful_set: api.StatefulSet) -> Finding | None:
    """Return a finding if a StatefulSet cannot create pods or PVCs, or its pods fail."""
    subject = DiagnosedObjectRef.from_object(kinds.STATEFUL_SETS, stateful_set)
    ready = stateful_set["status"].get("readyReplicas", 0)
    desired = stateful_set["spec"].get("replicas", 1)
    if ready < desired:
        stuck = _unavailable_replicas_finding(subject, ready, desired).with_cause(
            lambda: diagnose_pods_on_lost_nodes(
                view, view.list_owned_objects(kinds.PODS, stateful_set)
            )
        )
        if stuck.cause:
            return stuck
    return _diagnose_unready_replicas(view, subject, stateful_set, ready, desired) or (
        _diagnose_failed_create_event(view, subject, stateful_set)
        if stateful_set["status"].get("replicas", 0) < desired
        else None
    )


def diagnose_daemon_set(view: UserScopedLister, daemon_set: api.DaemonSet) -> Finding | None:
    """Return a finding if a DaemonSet cannot create pods, or its pods fail."""
    subject = DiagnosedObjectRef.from_object(kinds.DAEMON_SETS, daemon_set)
    status = daemon_set["status"]
    ready, desired = status.get("numberReady", 0), status.get("desiredNumberScheduled", 0)
    return _diagnose_unready_replicas(view, subject, daemon_set, ready, desired) or (
        _diagnose_failed_create_event(view, subject, daemon_set)
        if status.get("currentNumberScheduled", 0) < desired
        else None
    )


def diagnose_job(view: UserScopedLister, job: api.Job) -> Finding | None:
    """Return a finding if a Job has failed or is stuck. Retries within `backoffLimit` are fine."""
    subject, status = DiagnosedObjectRef.from_object(kinds.JOBS, job), job.get("status", {})
    ended = job_finished_condition(job)
    if ended.get("type") == JOB_COMPLETE or job["spec"].get("suspend"):
        return None
    if ended:
        message, step = f"has failed: {ended.get('message')}", f"read `decube logs {subject}`"
        since = ended.get("lastTransitionTime") or ""
        finding = Finding(subject, ended.get("reason", "Failed"), message, step, since=since)
        return finding.with_cause(
            lambda: diagnose_first_failing_pod(view, view.list_owned_objects(kinds.PODS, job))
        )
    if not status.get("active"):
        return _diagnose_failed_create_event(view, subject, job)
    finding = Finding(subject, "Stuck", "makes no progress").with_cause(
        lambda: diagnose_first_failing_pod(view, view.unready_pods_of_owner(job))
    )
    return finding if finding.cause else None


def diagnose_cron_job(view: UserScopedLister, cron_job: api.CronJob) -> Finding | None:
    """Return a finding if a CronJob's latest Job fails, or it has missed a scheduled time."""
    subject, spec = DiagnosedObjectRef.from_object(kinds.CRON_JOBS, cron_job), cron_job["spec"]
    if spec.get("suspend"):
        return None

    def failing_job() -> Finding | None:
        jobs = view.list_owned_objects(kinds.JOBS, cron_job)
        latest = max(jobs, key=lambda job: job["metadata"]["creationTimestamp"], default=None)
        return diagnose_job(view, latest) if latest else None

    status = cron_job.get("status", {})
    last = status.get("lastScheduleTime") or cron_job["metadata"]["creationTimestamp"]
    missed = CronJobSchedule.of_cron_job(cron_job).most_recent_schedule_time(
        datetime.fromisoformat(last), view.now - timedelta(seconds=STARTUP_S)
    )
    if missed is None:
        finding = Finding(subject, "JobFailed", "has a failing Job").with_cause(failing_job)
        return finding if finding.cause else None
    message = f"has missed its schedule at {rfc3339(missed)}"
    step = "check `startingDeadlineSeconds`"
    if status.get("active") and spec.get("concurrencyPolicy") == "Forbid":
        message, step = f"{message}: its last Job still runs", "wait for that Job, or delete it"
    elif rejection := view.last_warning_event_message(cron_job, "FailedCreate"):
        message, step = f"{message}: {rejection}", "correct its Job template"
    return Finding(subject, "MissedSchedule", message, step, "warning").with_cause(failing_job)


def _is_rollout_paused_and_incomplete(deployment: api.Deployment) -> bool:
    """Return whether a Deployment is paused, and has outdated pods or none though it wants some."""
    spec, status = deployment["spec"], deployment.get("status", {})
    is_outdated = status.get("updatedReplicas", 0) < max(1, status.get("replicas", 0))
    return bool(spec.get("paused") and spec.get("replicas", 1)) and is_outdated


def _revision_of_replica_set(replica_set: api.ReplicaSet) -> int:
    text = annotations_of(replica_set).get(REVISION_ANNOTATION, "")
    return int(text) if text.isdecimal() else 0


def _unavailable_replicas_finding(subject: DiagnosedObjectRef, ready: int, desired: int) -> Finding:
    message = f"has {ready} of {desired} pods ready"
    return Finding(subject, "Unavailable", message, severity="warning" if ready else "error")


def _diagnose_unready_replicas(
    view: UserScopedLister, subject: DiagnosedObjectRef, owner: AnyObject, ready: int, desired: int
) -> Finding | None:
    if ready >= desired:
        return None
    finding = _unavailable_replicas_finding(subject, ready, desired).with_cause(
        lambda: (
            diagnose_first_failing_pod(view, view.unready_pods_of_owner(owner))
            or diagnose_first_failing_pod(view, _recently_rejected_pods(view, owner))
        )
    )
    return (
        finding
        if finding.cause or (finding.stopped and not view.is_recently_created(owner))
        else None
    )


def _recently_rejected_pods(view: UserScopedLister, owner: AnyObject) -> Iterator[api.Pod]:
    for pod in view.pods_of_owner_mentioning(owner, REJECTION_PREFIX.encode()):
        age_s = view.seconds_since(pod["metadata"]["creationTimestamp"])
        if is_rejected(pod) and age_s < _REJECTION_AGE_S_MAX:
            yield pod


def _diagnose_failed_create_event(
    view: UserScopedLister, subject: DiagnosedObjectRef, owner: AnyObject
) -> Finding | None:
    error = view.last_warning_event_message(owner, "FailedCreate")
    return _failed_create_finding(subject, error) if error else None


def _failed_create_finding(subject: DiagnosedObjectRef, error: str) -> Finding:
    """Return a `FailedCreate` finding for a workload, with a suggested fix for the API error.

    Needs no read permission: a missing ServiceAccount is inferred from the error's text alone.
    """
    steps = (step for phrase, step in _REJECTION_STEPS.items() if phrase in error)
    step = next(steps, "correct the pod template").format(namespace=subject.namespace)
    cause = None
    if match := _MISSING_ACCOUNT.search(error):
        hint = f"run `kubectl create serviceaccount {match[1]} -n {subject.namespace}`"
        cause = missing_object_finding(
            DiagnosedObjectRef(kinds.SERVICE_ACCOUNTS, subject.namespace, match[1]), hint
        )
    return Finding(subject, "FailedCreate", f"cannot create pods: {error}", step, cause=cause)
