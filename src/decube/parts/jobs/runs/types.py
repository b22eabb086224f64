"""Runs as stored at `/decube/runs/ID` and, once finished, at `/decube/finished-runs/ID`."""

from __future__ import annotations

from typing import Final, Literal

import msgspec

from decube.model.metadata import Resource
from decube.parts.jobs.types import PRIORITY_DEFAULT, InputFile, Notification, StoredFile, Task

State = Literal[
    "PENDING", "ASSIGNED", "RUNNING", "SUCCEEDED", "FAILED", "CANCELLED", "TIMED_OUT", "LOST"
]
"""ASSIGNED: dispatched to an executor that has not started it yet. LOST: its executor was lost; the
run is finished, or with `on_lost: keep` its job may still be running there."""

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


class RunSpec(msgspec.Struct, frozen=True, omit_defaults=True):
    """The immutable request of a run: the job's task, its arguments, and who queued it.

    `secret_arguments` is encrypted; see `definitions.secrets`. `limits` maps each concurrency limit
    that applies to its maximum number of active runs. `is_recreated` marks a run that a rollback of
    the store had lost, and that was rebuilt from what its executor knew.
    """

    job: str = ""
    task: Task = Task()
    arguments: dict[str, str] = {}
    secret_arguments: str = ""
    secret_names: tuple[str, ...] = ()
    user: str = ""
    priority: int = PRIORITY_DEFAULT
    limits: dict[str, int] = {}
    idempotency_key: str = ""
    callback_url: str = ""
    schedule: str = ""
    scheduled_at: str = ""
    retry_of: str = ""
    notify: tuple[Notification, ...] = ()
    is_recreated: bool = False
    inputs: tuple[InputFile, ...] = ()


class RunStatus(msgspec.Struct, frozen=True, omit_defaults=True):
    """The observed state of a run and of its current attempt.

    `attempt` is the number of the current attempt, from 1; reports on any other are stale.
    `session` identifies the executor's process, and `server` is the `node.id` of the server that it
    used last. `losses` counts lost executors. `not_before` delays the next attempt; `is_blocked`
    says that the cause is a missing prerequisite, such as a secret. `attempts` holds recent earlier
    attempts. `slots` are the concurrency slots that the run holds, one per limit. `outputs` and
    `files` are what the current attempt has produced; its executor stores them before its result.

    After a rollback of the store, a run `is_restored` until its executor has registered again. A
    run that `is_in_doubt` may have progressed further than this status says, and is never
    dispatched. `is_notified` says that its notifications were sent before the rollback.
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


class Run(Resource, frozen=True, rename="camel", omit_defaults=True):
    """One execution of a job. `metadata.name` is its id; `metadata.labels` are the job's."""

    spec: RunSpec = RunSpec()
    status: RunStatus = RunStatus()


class RunRequest(msgspec.Struct, frozen=True, kw_only=True):
    """A request to queue a run.

    Repeating an `idempotency_key` for the same user and job returns the first run. `priority` None
    means the job's priority. With `is_alone`, the run waits until no other run of its schedule is
    active. `notify` adds receivers to the job's.
    """

    job: str
    arguments: dict[str, str] = {}
    priority: int | None = None
    idempotency_key: str = ""
    callback_url: str = ""
    schedule: str = ""
    scheduled_at: str = ""
    is_alone: bool = False
    retry_of: str = ""
    notify: tuple[Notification, ...] = ()
