"""Runs as they are stored, at `/decube/runs/ID` and, once finished, `/decube/finished-runs/ID`."""

from __future__ import annotations

from typing import Final, Literal

import msgspec

from decube.model.metadata import Resource
from decube.parts.jobs.types import PRIORITY_DEFAULT, Notification, Task

State = Literal[
    "PENDING", "ASSIGNED", "RUNNING", "SUCCEEDED", "FAILED", "CANCELLED", "TIMED_OUT", "LOST"
]
"""ASSIGNED: an executor was given the run, but has not started it. LOST: its executor was lost; the
run is finished, or its job may still run there (`on_lost: keep`)."""

ATTEMPTS_KEPT_MAX: Final = 20


class Attempt(msgspec.Struct, frozen=True, omit_defaults=True):
    """One start of a run, after its end. Times are RFC 3339 with microseconds."""

    number: int
    state: State
    executor: str = ""
    started_at: str = ""
    finished_at: str = ""
    exit_code: int | None = None
    reason: str = ""


class RunSpec(msgspec.Struct, frozen=True, omit_defaults=True):
    """What was requested. `secret_arguments` is encrypted, see `parts.jobs.secrets`.

    `limits` are names of limits with the number of runs that may exist below each. A run that
    `is_recreated` was lost with a rollback of the store, and only its executor knew it.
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


class RunStatus(msgspec.Struct, frozen=True, omit_defaults=True):
    """What happened so far.

    `attempt` is the number of the current start, from 1; reports about another one are refused.
    `session` identifies the executor's process, and `server` is the `node.id` of the server that it
    used last. `losses` counts the executors that were lost with it. `not_before` delays the next
    attempt; while `is_blocked`, that is because something is missing, such as a secret. `attempts`
    has the latest earlier ones. `slots` are the places that the run takes below limits.

    After a rollback of the store, a run `is_restored` until its executor has registered again. One
    that `is_in_doubt` may have gone further than this status says, and never starts by itself. If
    it `is_notified`, its end was announced before the rollback.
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


class Run(Resource, frozen=True, rename="camel", omit_defaults=True):
    """A run as it is stored. `metadata.name` is its id, and `metadata.labels` are the job's."""

    spec: RunSpec = RunSpec()
    status: RunStatus = RunStatus()


# MERGED Requests for runs.


class RunRequest(msgspec.Struct, frozen=True, kw_only=True):
    """A run to queue. A repeated `idempotency_key` of the same user and job gives the same run.

    `priority` None means that of the job. With `is_alone` it waits until no other run of the
    schedule exists. `notify` are receivers in addition to those of the job.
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
