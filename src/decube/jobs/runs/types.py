"""Runs as stored at `/decube/runs/ID` and, once finished, at `/decube/finished-runs/ID`."""

from __future__ import annotations

from typing import Final, Literal

import msgspec

from decube.jobs.types import (
    NO_CHOICE,
    PRIORITY_DEFAULT,
    InputFile,
    MachineChoice,
    Notification,
    Origin,
    ParameterType,
    SecretName,
    Step,
    StepJob,
    StoredFile,
    Task,
)
from decube.model.metadata import Resource

State = Literal[
    "PENDING", "ASSIGNED", "RUNNING", "SUCCEEDED", "FAILED", "CANCELLED", "TIMED_OUT", "LOST"
]
"""ASSIGNED: dispatched to an executor that has not started it yet. LOST: its executor was lost; the
run is finished, or with `on_lost: keep` its job may still be running there."""
StepState = Literal[
    "WAITING",
    "AWAITING_APPROVAL",
    "RUNNING",
    "SUCCEEDED",
    "FAILED",
    "CANCELLED",
    "TIMED_OUT",
    "LOST",
    "SKIPPED",
]
"""WAITING: for the steps that it needs, or for its turn in a fan-out or a loop."""

ATTEMPTS_KEPT_MAX: Final = 20


class Attempt(msgspec.Struct, frozen=True, omit_defaults=True):
    """A finished attempt of a run. Timestamps are RFC 3339 with microseconds."""

    number: int
    state: State
    executor: str = ""
    started_at: str = ""
    finished_at: str = ""
    exit_code: int | None = None
    reason: str = ""


class NestedApprovals(msgspec.Struct, frozen=True, omit_defaults=True):
    """What became of the approvals of a workflow that ran as a step.

    `are_given`: each was given or unnecessary. `is_rejected`: it failed for no other reason, and no
    approved step ran. `is_final`: one guards no step there, so no step has used it yet.
    `valid_until` is when the first of those expires, or else the first of all.
    """

    are_given: bool = False
    is_rejected: bool = False
    is_final: bool = False
    valid_until: str = ""
    approvers: tuple[str, ...] = ()


class StepRun(msgspec.Struct, frozen=True, omit_defaults=True):
    """One execution of a step, as the workflow records it. `id` is its child run, once created.

    `executor` is the machine of a fan-out, or the executor on which the run ended. `outputs` and
    `files` hold only what later steps use. `absent_since` is when the machine was first missed.
    `item` is that of a loop. `shown` has the other outputs, shortened, if an approval follows.
    """

    id: str = ""
    state: StepState = "WAITING"
    executor: str = ""
    attempt: int = 0
    started_at: str = ""
    finished_at: str = ""
    exit_code: int | None = None
    reason: str = ""
    outputs: dict[str, str] = {}
    files: tuple[StoredFile, ...] = ()
    absent_since: str = ""
    approvals: NestedApprovals | None = None
    item: str = ""
    shown: dict[str, str] = {}

    @property
    def key(self) -> str:
        """What tells it from the other runs of its step: its item, or else its machine."""
        return self.item or self.executor

    @property
    def has_started(self) -> bool:
        """Whether it has left the queue. A nested workflow has no attempts."""
        return bool(self.attempt or self.started_at)

    def reset(self) -> StepRun:
        """Return a waiting run for the same item or machine."""
        return StepRun(item=self.item) if self.item else StepRun(executor=self.executor)


class StepStatus(msgspec.Struct, frozen=True, omit_defaults=True):
    """The state of a step, with one entry in `runs` for each machine or item.

    `is_bypassed`: its conditions skipped it, which does not hold up later steps. `is_clean_up`: it
    started after the workflow was cancelled. `reused_from` is the earlier run of the workflow that
    executed it. `decided_by` and `comment` record the decision on an approval, which expires at
    `valid_until`; `renewals` counts how often it has. `waiting_since` is when a fan-out first found
    too few machines. `values` are what the approver gave. `is_interrupted`: the time limit of the
    workflow has stopped it, or kept it from starting. `is_empty_loop`: its list had no items.
    """

    name: str
    state: StepState = "WAITING"
    started_at: str = ""
    finished_at: str = ""
    reason: str = ""
    runs: tuple[StepRun, ...] = ()
    is_bypassed: bool = False
    is_clean_up: bool = False
    reused_from: str = ""
    decided_by: str = ""
    comment: str = ""
    waiting_since: str = ""
    valid_until: str = ""
    renewals: int = 0
    values: dict[str, str] | None = None
    is_interrupted: bool = False
    is_empty_loop: bool = False


class RunSpec(msgspec.Struct, frozen=True, omit_defaults=True):
    """The immutable request of a run: the job's task, its arguments, and who queued it.

    `secret_arguments` is encrypted; see `definitions.secrets`. `limits` maps each concurrency limit
    that applies to its maximum number of active runs. `is_recreated` marks a run that a rollback of
    the store had lost, and that was rebuilt from what its executor knew.

    `job`, `schedule` and `trigger` are qualified names, and the run is in the namespace of `job`.
    `secret_options` declares those of `secret_names` that are files or have a source.
    With `log_groups`, only their members may read its log. `namespace_uid` is that of the
    Namespace, if there is such an object. `origin` is that of the job's definition when the run, or
    its outermost workflow, was queued.

    In the store, `revision` takes the place of a long command and of the steps; see `revisions`.

    Only an executor with all `features` gets the run, and only `executor` if that is set.
    `machines` is what the requester chose. For a workflow, `machine_labels` has the machines that
    matched then, with the labels that its steps require.

    A run that `is_workflow` is never dispatched: `workflows/` executes its `steps`, with the
    definitions in `step_jobs`, and passes on the arguments named in `secret_parameters`. The run of
    a `step` has the id of that run as its `parent`; it `is_inline` unless the step names another
    job. `held_limits` are the concurrency limits that its ancestors hold. `earlier_users` count as
    requesters of a workflow too: those of retried runs, and the authors of a schedule or trigger.
    `parameter_types` has its parameters that are not secret. `outer_deadline` is when the workflow
    around it times out.
    `approvers` gave the approvals before a step, also those in the workflows around it.
    """

    job: str = ""
    task: Task = Task()
    arguments: dict[str, str] = {}
    secret_arguments: str = ""
    secret_names: tuple[str, ...] = ()
    secret_options: tuple[SecretName, ...] = ()
    user: str = ""
    priority: int = PRIORITY_DEFAULT
    limits: dict[str, int] = {}
    idempotency_key: str = ""
    callback_url: str = ""
    schedule: str = ""
    scheduled_at: str = ""
    trigger: str = ""
    retry_of: str = ""
    notify: tuple[Notification, ...] = ()
    is_recreated: bool = False
    inputs: tuple[InputFile, ...] = ()
    features: tuple[str, ...] = ()
    executor: str = ""
    machines: MachineChoice = NO_CHOICE
    machine_labels: dict[str, dict[str, str]] = {}
    is_workflow: bool = False
    steps: tuple[Step, ...] = ()
    step_jobs: dict[str, StepJob] = {}
    secret_parameters: tuple[str, ...] = ()
    parent: str = ""
    step: str = ""
    is_inline: bool = False
    held_limits: tuple[str, ...] = ()
    earlier_users: tuple[str, ...] = ()
    parameter_types: dict[str, ParameterType] = {}
    workflow_timeout_seconds: int = 0
    outer_deadline: str = ""
    approvers: tuple[str, ...] = ()
    revision: str = ""
    log_groups: tuple[str, ...] = ()
    origin: Origin | None = None
    namespace_uid: str = ""

    @property
    def chosen_machines(self) -> MachineChoice:
        """The choice of machines, with the names of those that a workflow has recorded."""
        names = tuple(self.machine_labels) or self.machines.names
        return MachineChoice(self.machines.selector, names)


class RunStatus(msgspec.Struct, frozen=True, omit_defaults=True):
    """The observed state of a run and of its current attempt.

    `attempt` is the number of the current attempt, from 1; reports on any other are stale.
    `session` identifies the executor's process, and `server` is the `node.id` of the server that it
    used last. `losses` counts lost executors. `not_before` delays the next attempt; `is_blocked`
    says that the cause is a missing prerequisite, such as a secret. `attempts` holds recent earlier
    attempts. `slots` are the concurrency slots that the run holds, one per limit. `outputs` and
    `files` are what the current attempt has produced; its executor stores them before its result.
    `masked_outputs` names the outputs in which a secret was masked, if that is known. `lost_at` is
    when a run with `on_lost: keep` last became LOST.

    After a rollback of the store, a run `is_restored` until its executor has registered again. A
    run that `is_in_doubt` may have progressed further than this status says, and is never
    dispatched. `is_notified` says that its notifications were sent before the rollback.

    A workflow has `steps`, in the order of `RunSpec.steps`. It `is_aborted` once it was cancelled
    by force, which also stops its clean-up. Once it `is_retried`, its approvals are spent.
    `retried_as` is the latest retry of a run.
    """

    state: State = "PENDING"
    attempt: int = 0
    executor: str = ""
    session: str = ""
    server: str = ""
    assigned_at: str = ""
    started_at: str = ""
    finished_at: str = ""
    exit_code: int | None = None
    reason: str = ""
    failures: int = 0
    losses: int = 0
    not_before: str = ""
    is_blocked: bool = False
    cancelled_by: str = ""
    slots: tuple[str, ...] = ()
    attempts: tuple[Attempt, ...] = ()
    is_restored: bool = False
    is_in_doubt: bool = False
    is_notified: bool = False
    outputs: dict[str, str] = {}
    files: tuple[StoredFile, ...] = ()
    steps: tuple[StepStatus, ...] = ()
    is_aborted: bool = False
    lost_at: str = ""
    is_retried: bool = False
    retried_as: str = ""
    masked_outputs: tuple[str, ...] | None = None


class Run(Resource, frozen=True, rename="camel", omit_defaults=True):
    """One execution of a job. `metadata.name` is its id; `metadata.labels` are the job's."""

    spec: RunSpec = RunSpec()
    status: RunStatus = RunStatus()


class RunRequest(msgspec.Struct, frozen=True, kw_only=True):
    """A request to queue a run.

    Repeating an `idempotency_key` for the same user and job returns the first run. `priority` None
    means the job's priority. With `is_alone`, the run waits until no other run of its schedule is
    active. `notify` adds receivers to the job's. `earlier_users` may have chosen the arguments, so
    they cannot approve a step.
    """

    job: str
    arguments: dict[str, str] = {}
    machines: MachineChoice = NO_CHOICE
    priority: int | None = None
    idempotency_key: str = ""
    callback_url: str = ""
    schedule: str = ""
    scheduled_at: str = ""
    trigger: str = ""
    is_alone: bool = False
    retry_of: str = ""
    notify: tuple[Notification, ...] = ()
    earlier_users: tuple[str, ...] = ()
