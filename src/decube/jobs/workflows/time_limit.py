"""The time limit of a whole workflow, and the steps that it stops. No I/O.

It counts from the start of the run, so approvals count and the wait for a concurrency limit does
not. Steps that clean up are exempt: a rollback that is cut short is worse than a late end.
"""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Final

from decube.jobs.definitions.steps import clean_up_steps
from decube.model.timestamps import rfc3339_micro

if TYPE_CHECKING:
    from decube.jobs.runs.types import Run, StepStatus
    from decube.jobs.types import Step

TIME_LIMIT_REASON: Final = "the workflow reached its time limit"


def deadline_of_run(run: Run, now: datetime | None = None) -> str:
    """Return when a run, or one around it, times out; "" if never. A pending one starts `now`."""
    spec, started_at = run.spec, run.status.started_at
    start, own = datetime.fromisoformat(started_at) if started_at else now, ""
    if start is not None and spec.workflow_timeout_seconds:
        own = rfc3339_micro(start + timedelta(seconds=spec.workflow_timeout_seconds))
    return min(filter(None, (own, spec.outer_deadline)), default="")


def has_hit_time_limit(status: StepStatus) -> bool:
    """Return whether a step has failed because of the time limit of its workflow."""
    return status.is_interrupted and status.state == "TIMED_OUT"


class TimeLimit:
    """The time limit of a run at one moment. `left_s` is None unless it is still ahead."""

    def __init__(self, run: Run, now: datetime) -> None:
        status = run.status
        self._deadline = deadline = deadline_of_run(run, now)
        left_s = (datetime.fromisoformat(deadline) - now).total_seconds() if deadline else None
        self.left_s = left_s if left_s is not None and left_s > 0 else None
        # The clock of the next leader may be behind.
        is_over = bool(deadline) and (
            self.left_s is None or any(step.is_interrupted for step in status.steps)
        )
        # A cancellation has its own rules, and a run in doubt could not clean up.
        self._applies = is_over and not status.cancelled_by and not status.is_in_doubt
        self._exempt = clean_up_steps(run.spec.steps) if deadline else set()

    def stops(self, step: Step) -> bool:
        """Return whether a step may no longer start or run."""
        return self._applies and step.name not in self._exempt

    def deadline_for(self, step: Step) -> str:
        """Return when a step will be stopped, or ""."""
        return "" if step.name in self._exempt else self._deadline
