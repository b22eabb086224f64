"""The steps of a workflow's run as the APIs return them: definition and progress together."""

from __future__ import annotations

from typing import TYPE_CHECKING, Literal

import msgspec

from decube.jobs.definitions.step_validation import ASKED_FIELDS
from decube.jobs.runs.approval_subjects import ApprovalSubject, ShownOutput
from decube.jobs.runs.states import is_finished
from decube.jobs.runs.types import State, StepState, StepStatus
from decube.jobs.types import ParameterType
from decube.jobs.workflows.approvals import deadline_of
from decube.model.timestamps import rfc3339_micro

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.jobs.runs.types import Run, StepRun
    from decube.jobs.types import Approval, Step

StepKind = Literal["command", "job", "workflow", "approval"]


class StepRunView(msgspec.Struct, frozen=True, kw_only=True):
    """One execution of a step. `id` is a run with its own log, or "" if none was created.

    `item` is that of a loop.
    """

    id: str
    state: State | StepState
    executor: str
    attempt: int
    started_at: str
    finished_at: str
    exit_code: int | None
    reason: str
    item: str


class AskedParameter(msgspec.Struct, frozen=True, kw_only=True):
    """A value that an approval asks for, with the rules of a job's parameter."""

    name: str
    description: str
    required: bool
    type: ParameterType
    choices: tuple[str, ...]
    pattern: str
    default: str | None


class ApprovalView(msgspec.Struct, frozen=True, kw_only=True):
    """Who may decide on a step until when, and who did. `expires_at` is "" without a deadline.

    An approval that was given is requested again if no step has used it by `valid_until`.

    The approver decides on the run's `arguments` and the `outputs` of the earlier steps, of which
    long ones are shortened. `message` has the values that it names. The approver gives `values` for
    the `parameters`. If an approval that was requested again has values, they cannot change.
    `machines` are those that the requester chose, if any.
    """

    groups: tuple[str, ...]
    message: str
    allow_requester: bool
    expires_at: str
    decided_by: str
    comment: str
    valid_until: str
    arguments: dict[str, str]
    outputs: list[ShownOutput]
    has_all_outputs: bool
    parameters: list[AskedParameter]
    values: dict[str, str]
    machines: list[str]


class StepView(msgspec.Struct, frozen=True, kw_only=True):
    """A step of a run. A fan-out has one entry in `runs` for each machine, a loop for each item.

    `job` is the job that the step names. The run of a step of the kind `workflow` has steps itself.
    `reused_from` is the earlier run that executed the step, after a retry from the failed step.
    """

    name: str
    description: str
    kind: StepKind
    job: str
    needs: tuple[str, ...]
    when: str
    allow_failure: bool
    is_fan_out: bool
    is_loop: bool
    state: StepState
    started_at: str
    finished_at: str
    reason: str
    reused_from: str
    approval: ApprovalView | None
    runs: tuple[StepRunView, ...]


def step_views_of(run: Run, active: Mapping[str, Run]) -> list[StepView]:
    """Return the steps of a run, each after those that it needs. `active` has child runs by id."""
    recorded = {status.name: status for status in run.status.steps}
    views = []
    for step in run.spec.steps:
        status = recorded.get(step.name) or StepStatus(step.name)
        state, reason = status.state, status.reason
        if is_finished(run) and not status.finished_at:
            state = "CANCELLED" if state == "WAITING" else "LOST"
        elif state == "AWAITING_APPROVAL" and run.status.is_in_doubt:
            state, reason = "WAITING", "cannot be approved: the run is in doubt"
        views.append(
            StepView(
                name=step.name,
                description=step.description,
                kind=_kind_of(run, step),
                job=step.job,
                needs=step.needs,
                when=step.when,
                allow_failure=step.allow_failure,
                is_fan_out=step.fan_out is not None,
                is_loop=step.for_each is not None,
                state=state,
                started_at=status.started_at,
                finished_at=status.finished_at,
                reason=reason,
                reused_from=status.reused_from,
                approval=_approval_view(run, step.approval, status) if step.approval else None,
                runs=tuple(_run_view(entry, active.get(entry.id)) for entry in status.runs),
            )
        )
    return views


def _kind_of(run: Run, step: Step) -> StepKind:
    if step.approval is not None:
        return "approval"
    if not step.job:
        return "command"
    return "workflow" if run.spec.step_jobs[step.job].spec.steps else "job"


def _approval_view(run: Run, approval: Approval, status: StepStatus) -> ApprovalView:
    subject = ApprovalSubject(run, status.name)
    deadline = deadline_of(approval, status)
    return ApprovalView(
        groups=approval.groups,
        message=subject.message(approval.message),
        allow_requester=approval.allow_requester,
        expires_at="" if deadline is None else rfc3339_micro(deadline),
        decided_by=status.decided_by,
        comment=status.comment,
        valid_until=status.valid_until,
        arguments=run.spec.arguments,
        machines=list(run.spec.machine_labels),
        outputs=subject.outputs,
        has_all_outputs=subject.has_all_outputs,
        parameters=[
            AskedParameter(**{name: getattr(parameter, name) for name in ASKED_FIELDS})
            for parameter in approval.parameters
        ],
        values=status.values or {},
    )


def _run_view(entry: StepRun, child: Run | None) -> StepRunView:
    latest = entry if child is None else child.status
    return StepRunView(
        id=entry.id,
        state=latest.state,
        executor=latest.executor or entry.executor,
        attempt=latest.attempt,
        started_at=latest.started_at,
        finished_at=latest.finished_at,
        exit_code=latest.exit_code,
        reason=latest.reason,
        item=entry.item,
    )
