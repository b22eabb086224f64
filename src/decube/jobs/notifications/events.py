"""What a notification announces: a step that awaits approval, or else its run's end or loss."""

from __future__ import annotations

from datetime import datetime
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from decube.jobs.runs.approval_subjects import ApprovalSubject
from decube.jobs.runs.states import awaited_approvals

if TYPE_CHECKING:
    from decube.jobs.runs.types import Run
    from decube.jobs.types import Approval


class AwaitedApproval(NamedTuple):
    """A step that awaits approval. Its message has the values that it names."""

    step: str
    approval: Approval
    started_at: str
    renewals: int = 0


def awaited_approval(run: Run, name: str) -> AwaitedApproval | None:
    """Return the approval of a step, or None if nobody can decide on it now."""
    if name not in awaited_approvals(run):
        return None
    for step, status in zip(run.spec.steps, run.status.steps, strict=False):
        if status.name == name and step.approval is not None:
            message = ApprovalSubject(run, name).message(step.approval.message)
            approval = replace(step.approval, message=message)
            return AwaitedApproval(name, approval, status.started_at, status.renewals)
    return None


def event_time(run: Run, awaited: AwaitedApproval | None) -> datetime:
    """Return when an approval began to wait, or else when the run ended or was kept as LOST."""
    if awaited is not None:
        return datetime.fromisoformat(awaited.started_at)
    return datetime.fromisoformat(run.status.finished_at or run.status.lost_at)
