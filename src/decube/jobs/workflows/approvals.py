"""The decision on an approval: who may make it, and until when. No I/O."""

from __future__ import annotations

from datetime import datetime, timedelta
from types import MappingProxyType
from typing import TYPE_CHECKING, Final, NamedTuple

from msgspec.structs import replace

from decube.access.users import OWNER
from decube.jobs.definitions.arguments import arguments_weight, resolve_arguments
from decube.jobs.runs.requesters import requesters_behind
from decube.jobs.runs.states import is_finished
from decube.jobs.runs.types import StepStatus
from decube.jobs.types import EnvVars, Job, JobSpec
from decube.jobs.workflows.time_limit import TIME_LIMIT_REASON, TimeLimit
from decube.kit.errors import Conflict, Denied, Invalid, NotFound
from decube.model.metadata import ObjectMeta
from decube.model.names import Name, quoted
from decube.model.timestamps import rfc3339_micro

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.access.users import User
    from decube.jobs.runs.types import Run, StepState
    from decube.jobs.types import Approval

COMMENT_LENGTH_MAX: Final = 1000
_VALUES_BYTES_MAX: Final = 4 << 10
"""The run's status has the values of up to 100 approvals."""
_OWNER_HINT: Final = (
    "Other users need access control (`decube access init`); to approve your own runs, publish "
    "the step with `approval: {groups: [system:masters], allow_requester: true}`"
)


class Decision(NamedTuple):
    """A user's approval or rejection of a step. `values` are for the approval's parameters."""

    step: str
    user: User
    is_approved: bool
    comment: str = ""
    values: Mapping[str, str] = MappingProxyType({})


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
    authorize_decision(run, name, user)
    status = next((status for status in run.status.steps if status.name == name), StepStatus(name))
    state: StepState = "SUCCEEDED" if decision.is_approved else "FAILED"
    is_repeated = (status.state, status.decided_by) == (state, user.name)
    if not is_repeated and (reason := _closed_reason(run, approval, status, now)):
        raise Conflict(f"step {name} of run {run.metadata.name} awaits no decision: {reason}")
    values = _values_of(run, approval, status, decision)
    if is_repeated:
        return run
    decided = replace(
        status,
        state=state,
        finished_at=rfc3339_micro(now),
        reason=f"{'approved' if decision.is_approved else 'rejected'} by {user.name}",
        decided_by=user.name,
        comment=decision.comment,
        values=values,
        valid_until=end_of_validity(approval, rfc3339_micro(now)) if decision.is_approved else "",
    )
    steps = tuple(decided if other is status else other for other in run.status.steps)
    # The leader sets the next reason, a moment later.
    reason = "" if run.status.reason == f"step {name} {status.reason}" else run.status.reason
    return replace(run, status=replace(run.status, steps=steps, reason=reason))


def decision_weight(run: Run, decision: Decision) -> int:
    """Estimate the CPU cost of validating a decision's values, to decide on a worker thread."""
    return arguments_weight(_as_job(_approval_of(run, decision.step)), decision.values)


def _values_of(
    run: Run, approval: Approval, status: StepStatus, decision: Decision
) -> dict[str, str] | None:
    """Return the values to record, with their defaults. Raises `Invalid` and `Conflict`."""
    given, names = decision.values, [parameter.name for parameter in approval.parameters]
    if not decision.is_approved:
        if given:
            raise Invalid("a rejection takes no values", field="values")
        return None
    if unknown := [name for name in given if name not in names]:
        raise Invalid(
            f"unknown parameter {quoted(unknown[0])}: step {status.name} asks for "
            f"{', '.join(names) or 'no values'}",
            field=unknown[0],
        )
    if not names:
        return None
    values = resolve_arguments(_as_job(approval), {**(status.values or {}), **given}).plain
    size = sum(len(name) + len(value.encode()) for name, value in values.items())
    if size > _VALUES_BYTES_MAX:
        raise Invalid(
            f"the values have {size} bytes, at most {_VALUES_BYTES_MAX} are allowed", field="values"
        )
    if status.values not in (None, values):
        raise Conflict(
            f"step {status.name} was approved with other values, which steps may have used",
            hint=f"once the run has ended, `decube jobs retry {run.metadata.name} --from-step "
            f"{status.name}` asks for new ones",
        )
    return values


def _as_job(approval: Approval) -> Job:
    spec = JobSpec(env_vars=EnvVars(args=approval.parameters))
    return Job(ObjectMeta(name=Name("approval")), spec)


def _approval_of(run: Run, name: str) -> Approval:
    approvals = {step.name: step.approval for step in run.spec.steps if step.approval is not None}
    if name not in approvals:
        others = f"it has {', '.join(approvals)}" if approvals else "it has none"
        raise NotFound(f"run {run.metadata.name} has no approval {quoted(name)}: {others}")
    return approvals[name]


def authorize_decision(run: Run, step: str, user: User) -> None:
    """Raise `Denied` unless a user is an approver of a step. Raises `NotFound`."""
    approval = _approval_of(run, step)
    groups = ", ".join(approval.groups)
    denial = f"{user.name} may not decide on step {step}"
    is_requester = {user.name, *requesters_behind(user)} & {run.spec.user, *run.spec.earlier_users}
    if is_requester and not approval.allow_requester:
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
    if TimeLimit(run, now).stops(next(step for step in run.spec.steps if step.name == status.name)):
        return TIME_LIMIT_REASON
    deadline = deadline_of(approval, status)
    return "it has timed out" if deadline is not None and now >= deadline else ""
