"""Handles failed pods: `podFailurePolicy`, and the exponential backoff before a replacement."""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kube.metadata import is_terminating, key_of, uid_of
from decube.kube.pods import ready_condition

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.kube.api import (
        ContainerStateTerminated,
        ContainerStatus,
        Pod,
        PodFailurePolicy,
        PodFailurePolicyRule,
    )

_BACKOFF_INITIAL_S: Final = 10.0
_BACKOFF_S_MAX: Final = 600.0
_DOUBLINGS_MAX: Final = 10


class PodFailureAction(NamedTuple):
    """The effect of a pod failure on its Job.

    `is_counted`: it counts towards `backoffLimit`. `fails_index`: its index is not retried.
    `fail_job_message` is set if the whole Job fails.
    """

    is_counted: bool = True
    fails_index: bool = False
    fail_job_message: str = ""


def match_pod_failure_policy(policy: PodFailurePolicy | None, pod: Pod) -> PodFailureAction:
    """Return the action of the first `podFailurePolicy` rule that matches a failed pod.

    Like `matchPodFailurePolicy`.
    """
    for position, rule in enumerate((policy or {}).get("rules", ())):
        if match := _failure_policy_match_message(rule, pod):
            action = rule["action"]
            if action == "FailJob":
                message = f"{match} matching {action} rule at index {position}"
                return PodFailureAction(fail_job_message=message)
            return PodFailureAction(
                is_counted=action != "Ignore", fails_index=action == "FailIndex"
            )
    return PodFailureAction()


def _failure_policy_match_message(rule: PodFailurePolicyRule, pod: Pod) -> str:
    """Return a message on how a pod matches a `podFailurePolicy` rule, or "" if it does not."""
    pod_name = "/".join(key_of(pod))
    if (on_exit_codes := rule.get("onExitCodes")) is not None:
        for status in regular_and_init_container_statuses(pod):
            name, code = status["name"], _container_terminated_state(status).get("exitCode", 0)
            if not code or on_exit_codes.get("containerName") not in (None, name):
                continue
            if (code in on_exit_codes["values"]) == (on_exit_codes["operator"] == "In"):
                return f"Container {name} for pod {pod_name} failed with exit code {code}"
        return ""
    patterns = {(pattern["type"], pattern["status"]) for pattern in rule.get("onPodConditions", ())}
    for condition in pod.get("status", {}).get("conditions", ()):
        if (condition["type"], condition["status"]) in patterns:
            return f"Pod {pod_name} has condition {condition['type']}"
    return ""


def regular_and_init_container_statuses(pod: Pod) -> list[ContainerStatus]:
    """Return the `containerStatuses` of a pod, followed by its `initContainerStatuses`."""
    status = pod.get("status", {})
    return [*status.get("containerStatuses", ()), *status.get("initContainerStatuses", ())]


def _container_terminated_state(status: ContainerStatus) -> ContainerStateTerminated:
    return status.get("state", {}).get("terminated", {})


def pod_finish_time(pod: Pod) -> datetime:
    """Return the best available estimate of when a pod finished, like `getFinishedTime`."""
    metadata = pod["metadata"]
    finish_times = [
        _container_terminated_state(status).get("finishedAt") or ""
        for status in pod.get("status", {}).get("containerStatuses", ())
    ]
    if finish_times and all(finish_times):
        return max(map(datetime.fromisoformat, finish_times))
    ready = ready_condition(pod)
    if ready.get("status") == "False" and ready.get("lastTransitionTime"):
        return datetime.fromisoformat(ready["lastTransitionTime"])
    if is_terminating(pod):
        grace_period = timedelta(seconds=metadata.get("deletionGracePeriodSeconds", 0))
        return datetime.fromisoformat(metadata["deletionTimestamp"]) - grace_period
    return datetime.fromisoformat(metadata["creationTimestamp"])


class JobBackoffRecord:
    """The times of a Job's pod failures since its last success, like `backoffRecord`.

    It outlives the pods, because an evicted or preempted pod is gone before its backoff ends.
    """

    def __init__(self, job_uid: str) -> None:
        self.job_uid = job_uid
        self._failure_times: dict[str, datetime] = {}

    def add_finished_pods(self, succeeded: Iterable[Pod], failed: Iterable[Pod]) -> None:
        """Record the failures, and forget those before the last success."""
        times = {uid_of(pod): pod_finish_time(pod) for pod in failed} | self._failure_times
        last_success = max(map(pod_finish_time, succeeded), default=None) if times else None
        self._failure_times = {
            uid: times[uid]
            for uid in sorted(times, key=times.__getitem__)[-_DOUBLINGS_MAX:]
            if last_success is None or times[uid] > last_success
        }

    def remaining_s(self, now: datetime) -> float:
        """Return the seconds until the Job may create pods again."""
        times = self._failure_times.values()
        return remaining_failure_backoff_s(len(times), max(times, default=now), now)


def remaining_failure_backoff_s(failure_count: int, last_failure: datetime, now: datetime) -> float:
    """Return the seconds until a failed pod may be replaced: 10 s, doubled per further failure."""
    if not failure_count:
        return 0.0
    factor: int = 2 ** min(failure_count - 1, _DOUBLINGS_MAX)
    backoff_s = min(_BACKOFF_INITIAL_S * factor, _BACKOFF_S_MAX)
    return max(0.0, backoff_s - (now - last_failure).total_seconds())
