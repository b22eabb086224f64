"""Validation of a Job's status and of its changes, like `ValidateJobStatusUpdate`."""

from __future__ import annotations

from datetime import datetime
from itertools import pairwise
from typing import TYPE_CHECKING, Final, cast

from decube.kube.completion_indexes import CompletionIndexes
from decube.kube.conditions import find_condition
from decube.kube.field_errors import IMMUTABLE, OMITTED, FieldErrorList
from decube.kube.workloads import true_job_conditions_by_type
from decube.registry.strategies.batch.job_policies import completion_indexes_error

if TYPE_CHECKING:
    from decube.kube.api import Job, JobSpec, JobStatus
    from decube.kube.metadata import Object

_CONDITIONS: Final = "status.conditions"
_TERMINAL: Final = ("Failed", "Complete", "FailureTarget")
_CONTRADICTIONS: Final = (
    ("Complete", "Failed"),
    ("Complete", "FailureTarget"),
    ("SuccessCriteriaMet", "Failed"),
    ("SuccessCriteriaMet", "FailureTarget"),
)
_PREREQUISITES: Final = {"Failed": "FailureTarget", "Complete": "SuccessCriteriaMet"}


def validate_job_status_transition(job: Job, old: Job, errors: FieldErrorList) -> None:
    """Validate that a Job's new status is consistent, and that a finished Job stays finished."""
    spec, status, old_status = job["spec"], job["status"], old.get("status", {})
    _validate_job_conditions(status, old_status, errors)
    _validate_start_and_completion_time(spec, status, old_status, errors)
    _validate_pod_counts(spec, status, old_status, errors)
    _validate_uncounted_terminated_pods(status, errors)
    _validate_job_status_indexes(spec, status, errors)


def _is_job_finished(status: JobStatus) -> bool:
    return not set(true_job_conditions_by_type(status)).isdisjoint(_PREREQUISITES)


def _validate_job_conditions(
    status: JobStatus, old_status: JobStatus, errors: FieldErrorList
) -> None:
    def add_conditions_error(detail: str) -> None:
        errors.invalid(_CONDITIONS, OMITTED, detail)

    types, old_types = (
        set(true_job_conditions_by_type(status)),
        set(true_job_conditions_by_type(old_status)),
    )
    for first, second in _CONTRADICTIONS:
        if {first, second} <= types:
            add_conditions_error(f"cannot set {first}=True and {second}=true conditions")
    for name, prerequisite in _PREREQUISITES.items():
        if name in types and prerequisite not in types:
            add_conditions_error(
                f"cannot set {name}=True condition without the {prerequisite}=true condition"
            )
    for name in _TERMINAL:
        if name in old_types - types:
            add_conditions_error(f"cannot disable the terminal {name}=True condition")
    if "SuccessCriteriaMet" in old_types - types:
        add_conditions_error("cannot disable the SuccessCriteriaMet=True condition")
    if "Complete" in old_types and "SuccessCriteriaMet" in types - old_types:
        add_conditions_error(
            "cannot set SuccessCriteriaMet=True for Job already has Complete=true conditions"
        )


def _validate_start_and_completion_time(
    spec: JobSpec, status: JobStatus, old_status: JobStatus, errors: FieldErrorList
) -> None:
    start, end, path = (
        status.get("startTime"),
        status.get("completionTime"),
        "status.completionTime",
    )
    is_complete = "Complete" in set(true_job_conditions_by_type(status))
    if end and not is_complete:
        errors.invalid(
            path, end, "cannot set completionTime when there is no Complete=True condition"
        )
    if is_complete and not end:
        errors.required(path, "completionTime is required for Complete jobs")
    if start and end and datetime.fromisoformat(end) < datetime.fromisoformat(start):
        errors.invalid(path, end, "must be equal to or after `startTime`")
    if end and old_status.get("completionTime") not in (None, end):
        errors.invalid(path, end, IMMUTABLE)
    is_suspended = spec.get("suspend")
    if (
        _is_job_finished(status)
        and not start
        and not (is_suspended and spec.get("completions") == 0)
    ):
        errors.required("status.startTime", "startTime is required for finished job")
    is_resuming = (
        "Suspended" in set(true_job_conditions_by_type(old_status))
        and find_condition(status.get("conditions"), "Suspended").get("status") == "False"
    )
    if old_status.get("startTime") not in (None, start) and not is_suspended and not is_resuming:
        errors.invalid("status.startTime", start, f"{IMMUTABLE} for unsuspended job once set")


def _validate_pod_counts(
    spec: JobSpec, status: JobStatus, old_status: JobStatus, errors: FieldErrorList
) -> None:
    counts, old_counts = cast("Object", status), cast("Object", old_status)
    for name in ("active", "terminating") if _is_job_finished(status) else ():
        if counts.get(name, 0) > 0:
            errors.invalid(f"status.{name}", counts[name], f"{name}>0 is invalid for finished job")
    if "ready" in status and status["ready"] > status.get("active", 0):
        errors.invalid("status.ready", status["ready"], "cannot set more ready pods than active")
    is_elastic = spec.get("completionMode") == "Indexed" and (
        spec.get("completions") == spec.get("parallelism")
    )
    for name in ("failed",) if is_elastic else ("failed", "succeeded"):
        if (count := counts.get(name, 0)) < old_counts.get(name, 0):
            errors.invalid(f"status.{name}", count, f"cannot decrease the {name} counter")


def _validate_uncounted_terminated_pods(status: JobStatus, errors: FieldErrorList) -> None:
    uncounted = cast("Object", status.get("uncountedTerminatedPods", {}))
    path = "status.uncountedTerminatedPods"
    seen: set[str] = set()
    for name in ("succeeded", "failed"):
        for index, uid in enumerate(uncounted.get(name, ())):
            if not uid:
                errors.invalid(f"{path}.{name}[{index}]", uid, "must not be empty")
            elif uid in seen:
                errors.duplicate(f"{path}.{name}[{index}]", uid)
            seen.add(uid)
    if seen and _is_job_finished(status):
        errors.invalid(path, uncounted, "must be empty for finished job")


def _validate_job_status_indexes(spec: JobSpec, status: JobStatus, errors: FieldErrorList) -> None:
    completed, failed = status.get("completedIndexes", ""), status.get("failedIndexes", "")
    if completed and spec.get("completionMode") != "Indexed":
        detail = "cannot set non-empty completedIndexes when non-indexed completion mode"
        errors.invalid("status.completedIndexes", completed, detail)
    if "failedIndexes" in status and "backoffLimitPerIndex" not in spec:
        detail = "cannot set non-null failedIndexes when backoffLimitPerIndex is null"
        errors.invalid("status.failedIndexes", failed, detail)
    if "completions" not in spec:
        return
    intervals: list[range] = []
    for name, indexes in (("completedIndexes", completed), ("failedIndexes", failed)):
        if problem := completion_indexes_error(indexes, spec["completions"]):
            errors.invalid(f"status.{name}", indexes, f"error parsing {name}: {problem}")
        else:
            intervals += CompletionIndexes.parse(indexes, spec["completions"]).intervals
    for earlier, later in pairwise(sorted(intervals, key=lambda interval: interval.start)):
        if later.start in earlier:
            detail = f"failedIndexes and completedIndexes overlap at index: {later.start}"
            errors.invalid("status.failedIndexes", failed, detail)
            return
