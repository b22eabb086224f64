"""Counts each pod of a Job once, also if it is deleted or the server restarts.

Pods have a finalizer until they are counted. The status lists those that have ended
(`uncountedTerminatedPods`), then they lose the finalizer, and then the number replaces the list:

    pod ends -> listed in the status -> finalizer removed -> counted in the status
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.controllers.job.failure_policy import Verdict, ended_at, judge
from decube.parts.orchestrator.controllers.job_ends import FAILS, decided
from decube.parts.orchestrator.controllers.job_indexes import index_of
from decube.parts.orchestrator.model.metadata import is_terminating, uid_of
from decube.parts.orchestrator.model.pods import is_active, is_terminal, phase_of
from decube.parts.orchestrator.model.workloads import parse_completion_indexes

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.metadata import Object

FINALIZER: Final = "batch.kubernetes.io/job-tracking"
FAILURES: Final = "batch.kubernetes.io/job-index-failure-count"
IGNORED: Final = "batch.kubernetes.io/job-index-ignored-failure-count"
_LISTED_MAX: Final = 500


class Counts:
    """The pods of a Job, and how many have succeeded and failed so far."""

    def __init__(self, job: Object, pods: list[Object]) -> None:
        self.job, self.pods = job, pods
        self.spec: dict[str, Any] = job["spec"]
        self.status: dict[str, Any] = job.get("status", {})
        self.is_indexed = self.spec.get("completionMode") == "Indexed"
        self.end = decided(self.status)
        self.replaces_late = self.spec.get("podReplacementPolicy") == "Failed"
        self.active = [pod for pod in pods if is_active(pod)]
        self.terminating = [pod for pod in pods if is_terminating(pod) and not is_terminal(pod)]
        listed = self.status.get("uncountedTerminatedPods", {})
        self.listed = {name: set(listed.get(name, ())) for name in ("succeeded", "failed")}
        self.tracked = {
            uid_of(pod): pod for pod in pods if FINALIZER in pod["metadata"].get("finalizers", ())
        }
        known = self.listed["succeeded"] | self.listed["failed"]
        fresh = [pod for uid, pod in self.tracked.items() if uid not in known and self._fits(pod)]
        self.new_succeeded = [pod for pod in fresh if phase_of(pod) == "Succeeded"]
        self.new_failed = [pod for pod in fresh if self.has_failed(pod)]
        self.counted_failed = [pod for pod in self.new_failed if self.judge(pod).counts]
        self.failed: int = (
            self.status.get("failed", 0) + len(self.listed["failed"]) + len(self.counted_failed)
        )
        self.succeeded: int = (
            self.status.get("succeeded", 0)
            + len(self.listed["succeeded"])
            + len(self.new_succeeded)
        )
        if self.is_indexed:
            self._count_indexes()

    def _count_indexes(self) -> None:
        completions = self.spec["completions"]
        self.done_before = parse_completion_indexes(
            self.status.get("completedIndexes", ""), completions
        )
        self.done = self.done_before | {_index(pod) for pod in self.new_succeeded}
        self.succeeded = len(self.done)
        self.failed_indexes: set[int] = set()
        limit = self.spec.get("backoffLimitPerIndex")
        if limit is not None:
            self.failed_indexes = parse_completion_indexes(
                self.status.get("failedIndexes", ""), completions
            )
            for pod in self.new_failed:
                verdict = self.judge(pod)
                if verdict.fails_index or (verdict.counts and failures_of(pod) >= limit):
                    self.failed_indexes.add(_index(pod))

    def _fits(self, pod: Object) -> bool:
        """Return whether a pod has an index that the Job needs."""
        if not self.is_indexed:
            return True
        index = index_of(pod)
        return index is not None and index < self.spec["completions"]

    def has_failed(self, pod: Object) -> bool:
        """Return whether a pod failed. One that is deleted may never report it."""
        phase, fails = phase_of(pod), self.end is not None and self.end.kind == FAILS
        return phase == "Failed" or (
            is_terminating(pod) and phase != "Succeeded" and (fails or not self.replaces_late)
        )

    def judge(self, pod: Object) -> Verdict:
        """Return what the failure of a pod means."""
        return judge(self.spec.get("podFailurePolicy"), pod)

    def awaited(self) -> dict[int, Object]:
        """Return the last failed pod of each index that needs another one.

        It keeps its finalizer until then, because the next pod continues its number of failures.
        """
        if not self.is_indexed or self.spec.get("backoffLimitPerIndex") is None:
            return {}
        over = self.done | self.failed_indexes | {index_of(pod) for pod in self.active}
        found: dict[int, Object] = {}
        for pod in sorted(self.tracked.values(), key=lambda one: (failures_of(one), ended_at(one))):
            if self._fits(pod) and self.has_failed(pod) and _index(pod) not in over:
                found[_index(pod)] = pod
        return found

    def to_release(self, *, is_over: bool) -> list[Object]:
        """Return the pods that can lose their finalizer: the status has them, or need not."""
        if self.job["metadata"].get("deletionTimestamp"):
            return list(self.tracked.values())
        awaited = {} if is_over else {uid_of(pod): pod for pod in self.awaited().values()}
        return [
            pod
            for uid, pod in self.tracked.items()
            if uid not in awaited and self._is_settled(uid, pod)
        ]

    def _is_settled(self, uid: str, pod: Object) -> bool:
        if uid in self.listed["succeeded"] or uid in self.listed["failed"]:
            return True
        if phase_of(pod) == "Succeeded":
            fits = self._fits(pod)
            return self.is_indexed and (not fits or _index(pod) in self.done_before)
        if not self.has_failed(pod):
            return self.end is not None and is_terminating(pod)
        return not (self._fits(pod) and self.judge(pod).counts)

    def numbers(self) -> dict[str, Any]:
        """Return the numbers and the list of a new status."""
        found: dict[str, Any] = {}
        uncounted: dict[str, list[str]] = {}
        new = {
            "succeeded": [] if self.is_indexed else self.new_succeeded,
            "failed": self.counted_failed,
        }
        left = _LISTED_MAX
        for name, uids in self.listed.items():
            kept = sorted(uids & self.tracked.keys())
            fresh = [uid_of(pod) for pod in new[name]][: max(0, left - len(kept))]
            left -= len(kept) + len(fresh)
            if kept or fresh:
                uncounted[name] = [*kept, *fresh]
            found[name] = self.status.get(name, 0) + len(uids - self.tracked.keys())
        if self.is_indexed:
            found["succeeded"] = self.succeeded
        return {**found, "uncountedTerminatedPods": uncounted}


def failures_of(pod: Object) -> int:
    """Return how many pods of the same index failed before, and counted."""
    text = pod["metadata"].get("annotations", {}).get(FAILURES, "")
    return int(text) if text.isascii() and text.isdecimal() else 0


def _index(pod: Object) -> int:
    return index_of(pod) or 0
