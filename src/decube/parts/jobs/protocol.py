"""What executors and servers say to each other, as JSON over HTTP.

    POST /api/v1/executors/NAME/sessions    Registration -> Session
    POST /api/v1/executors/NAME/work        WorkRequest  -> Work       waits until there is some
    POST /api/v1/executors/NAME/reports     Reports      -> Verdicts
    POST /api/v1/executors/NAME/logs        LogAppends   -> LogOutcomes    pieces of many logs
    PUT  /api/v1/runs/ID/log?attempt=N&offset=N[&end=true]             the next bytes of one log
    DELETE /api/v1/executors/NAME/sessions/ID                          after all reports

Each successful request renews the session for `lease_seconds`, counted from when the executor sent
it. Without one, the executor stops its jobs before that time is over, except those with `keep`.
A request of a session that is over gets a 409 with the reason `session_over` in its details: the
executor registers again, with what still runs.

The executor keeps each log until an append with its end has succeeded. After a crash of a server,
or when it uses another one, a `conflict` names a lower offset at which to continue.
"""

from __future__ import annotations

from typing import Literal

import msgspec

from decube.parts.jobs.types import Task

Runtime = Literal["process", "container", "kubernetes", "simulated"]
ReportedState = Literal[
    "PENDING", "RUNNING", "SUCCEEDED", "FAILED", "CANCELLED", "TIMED_OUT", "LOST"
]
Verdict = Literal["accepted", "stale"]


class Registration(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A new process of an executor, or one whose session is over.

    `instance` is a random text in the executor's data directory. A process with the same one takes
    over the name; another gets a 409 as long as the name is in use. `resumed` are the attempts that
    still run here, or whose end was not reported; all others of this executor count as lost.

    `results` are the latest ones that a server has accepted, and `jobs` has the job of each resumed
    run without one, "" if it is not known. A store that went back in time has lost these facts.
    """

    instance: str
    labels: dict[str, str] = {}
    capacity: int = 1
    runtime: Runtime = "process"
    version: str = ""
    resumed: tuple[AttemptId, ...] = ()
    results: tuple[Report, ...] = ()
    jobs: dict[str, str] = {}


class AttemptId(msgspec.Struct, frozen=True):
    """One start of a run."""

    run: str
    attempt: int


class Session(msgspec.Struct, frozen=True):
    """The server's answer. Attempts in `stop` belong to others now.

    With `takes_reports`, requests for work may have reports.
    """

    session: str
    lease_seconds: int
    stop: tuple[AttemptId, ...] = ()
    takes_reports: bool = False


class Assignment(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A run to start. `environment` has parameters, secrets and facts of the run.

    If the executor reports nothing, because the answer was lost, it gets the same one again.
    The values of the variables in `secret_names` are masked in the log.
    """

    run: str
    attempt: int
    job: str
    task: Task
    environment: dict[str, str] = {}
    secret_names: tuple[str, ...] = ()


class Stop(msgspec.Struct, frozen=True):
    """A run to stop: somebody cancelled it, or it belongs to another attempt."""

    run: str
    attempt: int
    reason: Literal["cancelled", "replaced"]


class Report(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The state of an attempt. PENDING hands back a run that was not started.

    LOST: the executor stops, and has stopped the job. The server applies `on_lost` at once.
    Times are RFC 3339 with microseconds. A report may be repeated.
    """

    run: str
    attempt: int
    state: ReportedState
    started_at: str = ""
    finished_at: str = ""
    exit_code: int | None = None
    reason: str = ""


class Reports(msgspec.Struct, frozen=True):
    """Reports in the order of their events."""

    session: str
    reports: tuple[Report, ...]


class Verdicts(msgspec.Struct, frozen=True):
    """One verdict for each report. A stale one changed nothing: stop that attempt."""

    verdicts: tuple[Verdict, ...]


class WorkRequest(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Asks for up to `free` runs, and waits at most `wait_seconds` for the first one.

    A newer request ends the one that waits, which then gets no runs. `reports` are stored before
    the wait, so that an executor of short jobs needs one request for each batch.
    """

    session: str
    free: int = 0
    wait_seconds: float = 10.0
    reports: tuple[Report, ...] = ()


class Work(msgspec.Struct, frozen=True):
    """New runs, those to stop, and the verdicts about the reports. All can be empty.

    A stale report ends the wait.
    """

    assignments: tuple[Assignment, ...] = ()
    stop: tuple[Stop, ...] = ()
    verdicts: tuple[Verdict, ...] = ()


class LogAppend(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The next bytes of a log, in JSON as base64. `end` says that they are the last ones."""

    run: str
    attempt: int
    offset: int
    content: bytes = b""
    end: bool = False


class LogAppends(msgspec.Struct, frozen=True):
    """One append for each log that has new bytes. An answer to an end takes up to a second."""

    appends: tuple[LogAppend, ...]


class LogOutcome(msgspec.Struct, frozen=True, omit_defaults=True):
    """Where to continue a log. `code` is that of an error, such as `conflict`, or empty."""

    offset: int
    code: str = ""
    message: str = ""


class LogOutcomes(msgspec.Struct, frozen=True):
    """One outcome for each append."""

    outcomes: tuple[LogOutcome, ...]
