"""Says why a run waits: no connected executor can take it, or a limit is reached. Pure."""

from __future__ import annotations

from datetime import datetime
from typing import TYPE_CHECKING

from msgspec.structs import replace

from decube.model.timestamps import rfc3339, rfc3339_micro

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping

    from decube.parts.jobs.runs.types import Run


def explained(
    run: Run,
    executors: Iterable[Mapping[str, str]],
    is_full: Callable[[str, int], bool],
    now: datetime,
) -> Run:
    """Return a run with the reason why it waits.

    `executors` are the labels of the connected ones. `is_full` returns whether a limit with this
    name and number has no place left. During a delay, the stored reason counts.
    """
    status = run.status
    if status.state != "PENDING" or status.is_in_doubt:
        return run
    if status.not_before > rfc3339_micro(now):
        moment = rfc3339(datetime.fromisoformat(status.not_before))
        reason = "; ".join(filter(None, (status.reason, f"it tries again at {moment}")))
        return replace(run, status=replace(status, reason=reason))
    reason = _missing_executor(run.spec.task.requires, executors) or next(
        (_full_limit(*limit) for limit in run.spec.limits.items() if is_full(*limit)), ""
    )
    return replace(run, status=replace(status, reason=reason)) if reason else run


def _missing_executor(wanted: Mapping[str, str], executors: Iterable[Mapping[str, str]]) -> str:
    reason = "no executor is connected: start one with `decube executor start`"
    for labels in executors:
        if wanted.items() <= labels.items():
            return ""
        missing = ", ".join(f"{name}={value}" for name, value in sorted(wanted.items()))
        reason = f"no connected executor has the labels {missing}"
    return reason


def _full_limit(limit: str, number: int) -> str:
    kind, _, name = limit.partition("/")
    if kind == "schedule":
        return f"an earlier run of schedule {name} is unfinished"
    if kind == "job":
        return f"job {name} has its max_running of {number} already"
    return f"jobs with the label {name} have their max_running_by_label of {number} already"
