"""The decision on an approval: who may make it, and until when. No I/O."""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Final, NamedTuple

from msgspec.structs import replace

from decube.access.users import OWNER
from decube.jobs.runs.states import is_finished
from decube.jobs.runs.types import StepStatus
from decube.kit.errors import Conflict, Denied, Invalid, NotFound
from decube.model.names import quoted
from decube.model.timestamps import rfc3339_micro

if TYPE_CHECKING:
    from decube.access.users import User
    from decube.jobs.runs.types import Run, StepState
    from decube.jobs.types import Approval

COMMENT_LENGTH_MAX: Final = 1000
_OWNER_HINT: Final = (
    "Other users need access control (`decube access init`); to approve your own runs, publish "
    "the step with `approval: {groups: [system:masters], allow_requester: true}`"
)


class Decision(NamedTuple):
    """A user's approval or rejection of a step."""

    step: str
    user: User
    is_approved: bool
    comment: str = ""


def deadline_of(approval: Approval, status: StepStatus) -> datetime | None:
    """Return when an approval times out; None if it has no limit or has not started."""
    if not status.started_at or not approval.timeout_seconds:
        return None
    return datetime.fromisoformat(status.started_at) + timedelta(seconds=approval.timeout_seconds)


def end_of_validity(approval: Approval, given_at: str) -> str:
    """Return when an approval expires, or "" if it does not."""
    end = datetime.fromisoformat(given_at) + timedelta(seconds=approval.valid_seconds)
    return rfc3339_micro(end) if approval.valid_seconds else ""


def decide(run: Run, decision: Decision, now: datetime) -> Run:
    """Record a decision; repeating it changes nothing.

    Raises `Invalid`, `NotFound`, `Denied`, and `Conflict` if the step does not await one.
    """
    name, user = decision.step, decision.user
    if len(decision.comment) > COMMENT_LENGTH_MAX or not decision.comment.isprintable():
        raise Invalid(
            f"comment must be one line of at most {COMMENT_LENGTH_MAX} characters", field="comment"
        )
    approval = _approval_of(run, name)
    _authorize(run, approval, decision)
    status = next((status for status in run.status.steps if status.name == name), StepStatus(name))
    state: StepState = "SUCCEEDED" if decision.is_approved else "FAILED"
    if (status.state, status.decided_by) == (state, user.name):
        return run
    if reason := _closed_reason(run, approval, status, now):
        raise Conflict(f"step {name} of run {run.metadata.name} awaits no decision: {reason}")
    decided = replace(
        status,
        state=state,
        finished_at=rfc3339_micro(now),
        reason=f"{'approved' if decision.is_approved else 'rejected'} by {user.name}",
        decided_by=user.name,
        comment=decision.comment,
        valid_until=end_of_validity(approval, rfc3339_micro(now)) if decision.is_approved else "",
    )
    steps = tuple(decided if other is status else other for other in run.status.steps)
    # The leader sets the next reason, a moment later.
    reason = "" if run.status.reason == f"step {name} {status.reason}" else run.status.reason
    return replace(run, status=replace(run.status, steps=steps, reason=reason))


def _approval_of(run: Run, name: str) -> Approval:
    approvals = {step.name: step.approval for step in run.spec.steps if step.approval is not None}
    if name not in approvals:
        others = f"it has {', '.join(approvals)}" if approvals else "it has none"
        raise NotFound(f"run {run.metadata.name} has no approval {quoted(name)}: {others}")
    return approvals[name]


def _authorize(run: Run, approval: Approval, decision: Decision) -> None:
    user, groups = decision.user, ", ".join(approval.groups)
    denial = f"{user.name} may not decide on step {decision.step}"
    if not approval.allow_requester and user.name in (run.spec.user, *run.spec.earlier_users):
        hint = f"`decube jobs cancel {run.metadata.name}` withdraws the request"
        raise Denied(
            f"{denial}: it needs a member of {groups} who did not request the run",
            user=user.name,
            hint=f"{hint}. {_OWNER_HINT}" if user.name == OWNER.name else hint,
        )
    if set(approval.groups).isdisjoint(user.groups):
        raise Denied(f"{denial}: only members of {groups} may", user=user.name)


def _closed_reason(run: Run, approval: Approval, status: StepStatus, now: datetime) -> str:
    """Return why an approval cannot be decided now, or "" if it can."""
    if status.finished_at:
        return f"it is {status.state} ({status.reason})"
    if is_finished(run) or run.status.cancelled_by:
        return "the run was cancelled" if run.status.cancelled_by else "the run has ended"
    if run.status.is_in_doubt:
        return "the store went back in time, so retry or cancel the run"
    if status.state == "WAITING":
        return "the steps before it have not ended yet"
    deadline = deadline_of(approval, status)
    return "it has timed out" if deadline is not None and now >= deadline else ""
