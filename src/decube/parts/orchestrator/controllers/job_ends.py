"""Whether a Job has succeeded or failed, and why.

First the status says how it will end (`SuccessCriteriaMet`, `FailureTarget`). When all pods have
ended and are counted, it is `Complete` or `Failed`.
"""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.parts.orchestrator.model import conditions
from decube.parts.orchestrator.model.pods import is_terminal
from decube.parts.orchestrator.model.workloads import parse_completion_indexes

if TYPE_CHECKING:
    from decube.parts.orchestrator.controllers.job.tracking import Counts

MET: Final = "SuccessCriteriaMet"
FAILS: Final = "FailureTarget"
COMPLETE: Final = "Complete"
FAILED: Final = "Failed"
_FINAL: Final = {MET: COMPLETE, FAILS: FAILED}


class End(NamedTuple):
    """How a Job ends. `kind` is MET or FAILS."""

    kind: str
    reason: str
    message: str

    @property
    def final_kind(self) -> str:
        """The condition that a Job has afterwards."""
        return _FINAL[self.kind]


REACHED: Final = End(MET, "CompletionsReached", "Reached expected number of succeeded pods")


def decided(status: dict[str, Any]) -> End | None:
    """Return the end that the status already says."""
    for kind in (MET, FAILS):
        found = conditions.find_condition(status.get("conditions"), kind)
        if found.get("status") == "True":
            return End(kind, found["reason"], found.get("message", ""))
    return None


def early_end(counts: Counts, now: datetime) -> End | None:
    """Return why a Job ends although not all completions are reached."""
    return decided(counts.status) or _failure(counts, now) or _indexes(counts)


def _failure(counts: Counts, now: datetime) -> End | None:
    for pod in counts.pods:
        if counts.has_failed(pod) and (message := counts.judge(pod).job_message):
            return End(FAILS, "PodFailurePolicy", message)
    if counts.failed > counts.spec["backoffLimit"] or _restarts_too_often(counts):
        text = "Job has reached the specified backoff limit"
        return End(FAILS, "BackoffLimitExceeded", text)
    left_s = deadline_s(counts, now)
    if left_s is not None and left_s <= 0:
        text = "Job was active longer than specified deadline"
        return End(FAILS, "DeadlineExceeded", text)
    return None


def _restarts_too_often(counts: Counts) -> bool:
    """Return whether the containers of pods that restart them failed too often."""
    if counts.spec["template"]["spec"].get("restartPolicy") != "OnFailure":
        return False
    restarts = sum(
        one.get("restartCount", 0)
        for pod in counts.pods
        if not is_terminal(pod)
        for name in ("initContainerStatuses", "containerStatuses")
        for one in pod.get("status", {}).get(name, ())
    )
    return bool(restarts >= max(1, counts.spec["backoffLimit"]))


def deadline_s(counts: Counts, now: datetime) -> float | None:
    """Return the time until a Job has run too long; None if it can run forever."""
    deadline, since = counts.spec.get("activeDeadlineSeconds"), counts.status.get("startTime")
    if deadline is None or counts.spec.get("suspend"):
        return None
    started = datetime.fromisoformat(since) if since else now
    return (started + timedelta(seconds=deadline) - now).total_seconds()


def _indexes(counts: Counts) -> End | None:
    """Return the end that the indexes decide."""
    if not counts.is_indexed:
        return None
    failed, most = len(counts.failed_indexes), counts.spec.get("maxFailedIndexes")
    if most is not None and failed > most:
        text = "Job has exceeded the specified maximal number of failed indexes"
        return End(FAILS, "MaxFailedIndexesExceeded", text)
    if failed and failed + counts.succeeded >= counts.spec["completions"]:
        return End(FAILS, "FailedIndexes", "Job has failed indexes")
    for number, rule in enumerate(counts.spec.get("successPolicy", {}).get("rules", ())):
        if counts.done and _is_enough(rule, counts):
            return End(MET, "SuccessPolicy", f"Matched rules at index {number}")
    return None


def _is_enough(rule: dict[str, Any], counts: Counts) -> bool:
    needed, done = rule.get("succeededCount"), counts.done
    if rule.get("succeededIndexes"):
        wanted = parse_completion_indexes(rule["succeededIndexes"], counts.spec["completions"])
        done = done & wanted
        needed = len(wanted) if needed is None else needed
    return needed is not None and len(done) >= needed
