"""Counts each pod of a Job exactly once, even if the pod is deleted or the server restarts.

A pod keeps the tracking finalizer until it is accounted for, as in upstream's
`trackJobStatusAndRemoveFinalizers`:

    pod terminates -> uid in `uncountedTerminatedPods` -> finalizer removed -> `succeeded`/`failed`
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.controllers.job.failure_policy import (
    PodFailureAction,
    match_pod_failure_policy,
    pod_finish_time,
)
from decube.controllers.workloads.counts import omit_empty_fields, parse_non_negative_int
from decube.kube.completion_indexes import CompletionIndexes
from decube.kube.conditions import is_condition_true
from decube.kube.metadata import annotations_of, has_finalizer, is_terminating, uid_of
from decube.kube.pods import is_active, is_terminal, phase_of
from decube.kube.workloads import TRACKING_FINALIZER

if TYPE_CHECKING:
    from decube.kube.api import Job, JobStatus, Pod, UncountedTerminatedPods

COMPLETION_INDEX: Final = "batch.kubernetes.io/job-completion-index"
INDEX_FAILURE_COUNT: Final = "batch.kubernetes.io/job-index-failure-count"
INDEX_IGNORED_FAILURE_COUNT: Final = "batch.kubernetes.io/job-index-ignored-failure-count"
SUCCESS_CRITERIA_MET: Final = "SuccessCriteriaMet"
FAILURE_TARGET: Final = "FailureTarget"
_UNCOUNTED_PODS_MAX: Final = 500


class JobPodTracker:
    """The pods of a Job by state, and the totals of succeeded and failed pods.

    `tracked` has the pods with the tracking finalizer by uid. `succeeded` and `failed` include pods
    that the status does not count yet. For an Indexed Job, `succeeded` counts completed indexes.
    """

    def __init__(self, job: Job, pods: list[Pod]) -> None:
        self.job, self.pods = job, pods
        self.spec, self.status = job["spec"], job.get("status", {})
        self.is_indexed = self.spec.get("completionMode") == "Indexed"
        self.has_backoff_limit_per_index = (
            self.is_indexed and self.spec.get("backoffLimitPerIndex") is not None
        )
        self.replaces_only_failed = self.spec.get("podReplacementPolicy") == "Failed"
        self.active = [pod for pod in pods if is_active(pod)]
        self.terminating = [pod for pod in pods if is_terminating(pod) and not is_terminal(pod)]
        self.tracked = {uid_of(pod): pod for pod in pods if has_finalizer(pod, TRACKING_FINALIZER)}
        conditions = self.status.get("conditions")
        self._is_succeeding = is_condition_true(conditions, SUCCESS_CRITERIA_MET)
        self._is_failing = not self._is_succeeding and is_condition_true(conditions, FAILURE_TARGET)

        uncounted = self.status.get("uncountedTerminatedPods", {})
        self._uncounted_succeeded = set(uncounted.get("succeeded", ()))
        self._uncounted_failed = set(uncounted.get("failed", ()))
        self._uncounted = self._uncounted_succeeded | self._uncounted_failed
        unrecorded = [
            pod
            for uid, pod in self.tracked.items()
            if uid not in self._uncounted and self._has_valid_completion_index(pod)
        ]
        newly_failed = [pod for pod in unrecorded if self.is_pod_failed(pod)]
        self._new_successes = [pod for pod in unrecorded if phase_of(pod) == "Succeeded"]
        self._new_failures = [
            pod for pod in newly_failed if self.pod_failure_policy_action(pod).is_counted
        ]
        self.succeeded = (
            self.status.get("succeeded", 0)
            + len(self._uncounted_succeeded)
            + len(self._new_successes)
        )
        self.failed = (
            self.status.get("failed", 0) + len(self._uncounted_failed) + len(self._new_failures)
        )
        self.completed_indexes = self.failed_indexes = CompletionIndexes()
        if self.is_indexed:
            self._set_completed_and_failed_indexes(newly_failed)

    def _set_completed_and_failed_indexes(self, newly_failed: list[Pod]) -> None:
        completions = self.spec["completions"]
        self._recorded_indexes = CompletionIndexes.parse(
            self.status.get("completedIndexes", ""), completions
        )
        self.completed_indexes = self._recorded_indexes | CompletionIndexes.from_indexes(
            map(_completion_index_or_zero, self._new_successes)
        )
        self.succeeded = len(self.completed_indexes)
        if not self.has_backoff_limit_per_index:
            return
        self.failed_indexes = CompletionIndexes.parse(
            self.status.get("failedIndexes", ""), completions
        )
        if not self._is_failing:  # Otherwise the Job itself stops the remaining pods.
            final = filter(self._is_completion_index_failed, newly_failed)
            self.failed_indexes |= CompletionIndexes.from_indexes(
                map(_completion_index_or_zero, final)
            )

    def _is_completion_index_failed(self, failed_pod: Pod) -> bool:
        """Return whether a pod's completion index gets no further attempt, like `isIndexFailed`."""
        action = self.pod_failure_policy_action(failed_pod)
        failures = completion_index_failure_count(failed_pod)
        is_last_attempt = failures >= self.spec["backoffLimitPerIndex"]
        return action.fails_index or (action.is_counted and is_last_attempt)

    def _has_valid_completion_index(self, pod: Pod) -> bool:
        """Return whether a pod's completion index is in range. Always true for NonIndexed Jobs."""
        if not self.is_indexed:
            return True
        index = completion_index_of(pod)
        return index is not None and index < self.spec["completions"]

    def is_pod_failed(self, pod: Pod) -> bool:
        """Return whether a Job's pod counts as failed, like `isPodFailed`.

        A terminating pod counts as failed, unless `podReplacementPolicy` is Failed and the Job is
        still running.
        """
        phase = phase_of(pod)
        counts_terminating = self._is_failing or not self.replaces_only_failed
        return phase == "Failed" or (
            counts_terminating and is_terminating(pod) and phase != "Succeeded"
        )

    def pod_failure_policy_action(self, pod: Pod) -> PodFailureAction:
        """Match a failed pod against the Job's `podFailurePolicy`."""
        return match_pod_failure_policy(self.spec.get("podFailurePolicy"), pod)

    def finished_or_running_indexes(self, running: list[Pod]) -> CompletionIndexes:
        """Return the completion indexes that need no new pod while these pods run."""
        indexes = (index for index in map(completion_index_of, running) if index is not None)
        return (
            self.completed_indexes | self.failed_indexes | CompletionIndexes.from_indexes(indexes)
        )

    def pods_awaiting_replacement_by_index(self) -> dict[int, Pod]:
        """Return the last failed pod of each index that will be retried, by index.

        With `backoffLimitPerIndex`, such a pod keeps its finalizer until it is replaced, because
        the replacement continues its failure count. Like `getPodsWithDelayedDeletionPerIndex`.
        """
        if not self.has_backoff_limit_per_index:
            return {}
        not_retried = self.finished_or_running_indexes(self.active)
        in_order = sorted(
            self.tracked.values(),
            key=lambda pod: (completion_index_failure_count(pod), pod_finish_time(pod)),
        )
        return {
            _completion_index_or_zero(pod): pod
            for pod in in_order
            if self._has_valid_completion_index(pod)
            and self.is_pod_failed(pod)
            and _completion_index_or_zero(pod) not in not_retried
        }

    def pods_with_removable_finalizer(self, *, is_job_finishing: bool) -> list[Pod]:
        """Return the pods whose tracking finalizer can be removed."""
        if is_terminating(self.job):
            return list(self.tracked.values())
        delayed = () if is_job_finishing else self.pods_awaiting_replacement_by_index().values()
        delayed_uids = {uid_of(pod) for pod in delayed}
        return [
            pod
            for uid, pod in self.tracked.items()
            if uid not in delayed_uids and self._is_pod_accounted_for_in_status(pod)
        ]

    def _is_pod_accounted_for_in_status(self, pod: Pod) -> bool:
        """Return whether the Job's stored status already counts a pod, or will never count it."""
        if uid_of(pod) in self._uncounted:
            return True
        if phase_of(pod) == "Succeeded":
            return self.is_indexed and (
                not self._has_valid_completion_index(pod)
                or _completion_index_or_zero(pod) in self._recorded_indexes
            )
        if not self.is_pod_failed(pod):
            return (self._is_succeeding or self._is_failing) and is_terminating(pod)
        return not (
            self._has_valid_completion_index(pod) and self.pod_failure_policy_action(pod).is_counted
        )

    def status_with_finished_pod_counts(self) -> JobStatus:
        """Return `succeeded`, `failed` and `uncountedTerminatedPods` for the Job's new status."""
        new_successes = [] if self.is_indexed else self._new_successes
        succeeded = self._uncounted_pod_uids(
            self._uncounted_succeeded, new_successes, _UNCOUNTED_PODS_MAX
        )
        failed = self._uncounted_pod_uids(
            self._uncounted_failed, self._new_failures, _UNCOUNTED_PODS_MAX - len(succeeded)
        )
        uncounted: UncountedTerminatedPods = {"succeeded": succeeded, "failed": failed}
        released_successes = len(self._uncounted_succeeded - self.tracked.keys())
        released_failures = len(self._uncounted_failed - self.tracked.keys())
        return {
            "succeeded": self.succeeded
            if self.is_indexed
            else self.status.get("succeeded", 0) + released_successes,
            "failed": self.status.get("failed", 0) + released_failures,
            "uncountedTerminatedPods": omit_empty_fields(uncounted),
        }

    def _uncounted_pod_uids(self, listed: set[str], new_pods: list[Pod], limit: int) -> list[str]:
        """Return the pod uids for a Job's `status.uncountedTerminatedPods`."""
        uids = sorted(listed & self.tracked.keys())
        return uids + [uid_of(pod) for pod in new_pods[: max(0, limit - len(uids))]]


def completion_index_of(pod: Pod) -> int | None:
    """Return the completion index of an Indexed Job's pod, or None if it has none."""
    return parse_non_negative_int(annotations_of(pod).get(COMPLETION_INDEX))


def completion_index_failure_count(pod: Pod, annotation: str = INDEX_FAILURE_COUNT) -> int:
    """Return how many earlier pods with the same completion index have failed."""
    return parse_non_negative_int(annotations_of(pod).get(annotation)) or 0


def _completion_index_or_zero(pod: Pod) -> int:
    return completion_index_of(pod) or 0
