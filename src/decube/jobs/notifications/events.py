"""What a notification announces: a step that awaits approval, or else its run's end or loss."""

from __future__ import annotations

from datetime import datetime
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from decube.jobs.runs.types import Run
    from decube.jobs.types import Approval


class AwaitedApproval(NamedTuple):
    """A step that awaits approval."""

    step: str
    approval: Approval
    started_at: str
    renewals: int = 0


def awaited_approval(run: Run, name: str) -> AwaitedApproval | None:
    """Return the approval of a step, or None if nobody can decide on it now."""
    if run.status.finished_at or run.status.cancelled_by or run.status.is_in_doubt:
        return None
    for step, status in zip(run.spec.steps, run.status.steps, strict=False):
        if (status.name, status.state) == (name, "AWAITING_APPROVAL") and step.approval is not None:
            return AwaitedApproval(name, step.approval, status.started_at, status.renewals)
    return None


def event_time(run: Run, awaited: AwaitedApproval | None) -> datetime:
    """Return when an approval began to wait, or else when the run ended or was kept as LOST."""
    if awaited is not None:
        return datetime.fromisoformat(awaited.started_at)
    return datetime.fromisoformat(run.status.finished_at or run.status.lost_at)
