"""Explains why a run is still pending: no matching executor, or a full concurrency limit."""

from __future__ import annotations

from datetime import datetime
from typing import TYPE_CHECKING

from msgspec.structs import replace

from decube.jobs.runs.dispatch.matching import labels_required_by
from decube.model.namespace_content import ACTIVE_RUNS, JOB_BYTES
from decube.model.timestamps import rfc3339, rfc3339_micro

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from decube.jobs.runs.types import Run


def with_pending_reason(
    run: Run,
    no_executor_reason: Callable[[Mapping[str, str]], str],
    full_limit: tuple[str, int] | None,
    now: datetime,
) -> Run:
    """Return a pending run with `status.reason` saying why it is not dispatched.

    `no_executor_reason` takes the required labels. `full_limit` is the name and size of a limit of
    the run that is reached. A run in backoff keeps its stored reason.
    """
    status = run.status
    if status.state != "PENDING" or status.is_in_doubt:
        return run
    if status.not_before > rfc3339_micro(now):
        retry_at = rfc3339(datetime.fromisoformat(status.not_before))
        reason = "; ".join(filter(None, (status.reason, f"it tries again at {retry_at}")))
        return replace(run, status=replace(status, reason=reason))
    spec = run.spec
    required = labels_required_by(spec)
    reason = "" if spec.is_workflow else no_executor_reason(required)
    reason = reason or (_full_limit_reason(*full_limit) if full_limit else "")
    return replace(run, status=replace(status, reason=reason)) if reason else run


def _full_limit_reason(limit: str, size: int) -> str:
    kind, _, name = limit.partition("/")
    reasons = {
        "schedule": f"an earlier run of schedule {name} is unfinished",
        "workflow": "another step of its workflow holds the same concurrency limit",
        "nesting": f"an earlier run of job {name} is unfinished: max_running can allow several",
        "quota": (
            f"the namespace {name} has the {size} active runs of its quota {ACTIVE_RUNS} already"
        ),
        "storage": f"the namespace {name} has used up its quota {JOB_BYTES}",
        "job": f"job {name} has its max_running of {size} already",
    }
    of_label = f"jobs with the label {name} have their max_running_by_label of {size} already"
    return reasons.get(kind, of_label)
