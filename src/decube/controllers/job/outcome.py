"""Decides whether a Job has succeeded or failed, and for which reason.

The Job first gets an interim condition, `SuccessCriteriaMet` or `FailureTarget`. It becomes
`Complete` or `Failed` when all its pods have terminated and are counted.
"""

from __future__ import annotations

from datetime import datetime
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.controllers.job.failure_policy import regular_and_init_container_statuses
from decube.controllers.job.tracking import FAILURE_TARGET, SUCCESS_CRITERIA_MET, JobPodTracker
from decube.kube.completion_indexes import CompletionIndexes
from decube.kube.conditions import find_condition
from decube.kube.pods import is_terminal
from decube.kube.workloads import JOB_COMPLETE, JOB_FAILED

if TYPE_CHECKING:
    from decube.kube.api import JobStatus, SuccessPolicyRule


class JobOutcome(NamedTuple):
    """The type, reason and message of a Job's `SuccessCriteriaMet` or `FailureTarget` condition."""

    interim_type: str
    reason: str
    message: str

    @property
    def terminal_condition_type(self) -> str:
        """The type of the terminal condition: `Complete` or `Failed`."""
        return JOB_COMPLETE if self.interim_type == SUCCESS_CRITERIA_MET else JOB_FAILED


COMPLETIONS_REACHED: Final = JobOutcome(
    SUCCESS_CRITERIA_MET, "CompletionsReached", "Reached expected number of succeeded pods"
)


def outcome_from_conditions(status: JobStatus) -> JobOutcome | None:
    """Return the outcome in a Job's `SuccessCriteriaMet` or `FailureTarget` condition, if any."""
    for condition_type in (SUCCESS_CRITERIA_MET, FAILURE_TARGET):
        condition = find_condition(status.get("conditions"), condition_type)
        if condition.get("status") == "True":
            return JobOutcome(condition_type, condition["reason"], condition.get("message", ""))
    return None


def early_termination_outcome(tracker: JobPodTracker, now: datetime) -> JobOutcome | None:
    """Return why a Job must end early, such as its `backoffLimit`, or None if it may continue."""
    return (
        outcome_from_conditions(tracker.status)
        or _job_failure_outcome(tracker, now)
        or _indexed_job_outcome(tracker)
    )


def seconds_until_active_deadline(tracker: JobPodTracker, now: datetime) -> float | None:
    """Return the seconds until a Job's `activeDeadlineSeconds`, or None if no deadline applies."""
    timeout_s = tracker.spec.get("activeDeadlineSeconds")
    if timeout_s is None or tracker.spec.get("suspend"):
        return None
    start_time = tracker.status.get("startTime")
    started = datetime.fromisoformat(start_time) if start_time else now
    return timeout_s - (now - started).total_seconds()


def _job_failure_outcome(tracker: JobPodTracker, now: datetime) -> JobOutcome | None:
    for pod in filter(tracker.is_pod_failed, tracker.pods):
        if message := tracker.pod_failure_policy_action(pod).fail_job_message:
            return JobOutcome(FAILURE_TARGET, "PodFailurePolicy", message)
    if tracker.failed > tracker.spec["backoffLimit"] or _have_restarts_reached_backoff_limit(
        tracker
    ):
        message = "Job has reached the specified backoff limit"
        return JobOutcome(FAILURE_TARGET, "BackoffLimitExceeded", message)
    deadline_s = seconds_until_active_deadline(tracker, now)
    if deadline_s is not None and deadline_s <= 0:
        message = "Job was active longer than specified deadline"
        return JobOutcome(FAILURE_TARGET, "DeadlineExceeded", message)
    return None


def _have_restarts_reached_backoff_limit(tracker: JobPodTracker) -> bool:
    """Return whether container restarts under `restartPolicy: OnFailure` reached `backoffLimit`."""
    if tracker.spec["template"]["spec"].get("restartPolicy") != "OnFailure":
        return False
    restarts = sum(
        status.get("restartCount", 0)
        for pod in tracker.pods
        if not is_terminal(pod)
        for status in regular_and_init_container_statuses(pod)
    )
    return restarts >= max(1, tracker.spec["backoffLimit"])


def _indexed_job_outcome(tracker: JobPodTracker) -> JobOutcome | None:
    """Evaluate `maxFailedIndexes`, the failed indexes and `successPolicy` of an Indexed Job."""
    if not tracker.is_indexed:
        return None
    failed, max_failed = len(tracker.failed_indexes), tracker.spec.get("maxFailedIndexes")
    if max_failed is not None and failed > max_failed:
        message = "Job has exceeded the specified maximal number of failed indexes"
        return JobOutcome(FAILURE_TARGET, "MaxFailedIndexesExceeded", message)
    if failed and failed + tracker.succeeded >= tracker.spec["completions"]:
        return JobOutcome(FAILURE_TARGET, "FailedIndexes", "Job has failed indexes")
    for position, rule in enumerate(tracker.spec.get("successPolicy", {}).get("rules", ())):
        if tracker.completed_indexes and _matches_success_policy_rule(rule, tracker):
            message = f"Matched rules at index {position}"
            return JobOutcome(SUCCESS_CRITERIA_MET, "SuccessPolicy", message)
    return None


def _matches_success_policy_rule(rule: SuccessPolicyRule, tracker: JobPodTracker) -> bool:
    required_count, count = rule.get("succeededCount"), len(tracker.completed_indexes)
    if indexes := rule.get("succeededIndexes"):
        required = CompletionIndexes.parse(indexes, tracker.spec["completions"])
        count = tracker.completed_indexes.intersection_size(required)
        required_count = len(required) if required_count is None else required_count
    return required_count is not None and count >= required_count
