"""The protocol between executors and servers: JSON over HTTP, always initiated by the executor.

    POST /api/v1/executors/NAME/sessions    Registration -> Session
    POST /api/v1/executors/NAME/work        WorkRequest  -> Work           long poll
    POST /api/v1/executors/NAME/reports     Reports      -> Verdicts
    POST /api/v1/executors/NAME/logs        LogAppends   -> LogOutcomes    chunks of many logs
    PUT  /api/v1/runs/ID/log?attempt=N&offset=N[&end=true]                 a chunk of one log
    GET /api/v1/executors/NAME/runs/ID/files/SHA256/content                an input file
    PUT /api/v1/executors/NAME/runs/ID/files/SHA256/content                a result file
    PUT /api/v1/executors/NAME/runs/ID/artifacts   Artifacts               before the final report
    DELETE /api/v1/executors/NAME/sessions/ID                              after all reports

Every successful request is a heartbeat: it renews the session for `lease_seconds`, counted from
when the executor sent it. Jobs outlast an outage of `ttl_seconds`. In the rest of the lease, the
executor stops them, except jobs with `on_lost: keep`. A request in an expired session gets a 409
with the reason `session_over` in its details; the executor then registers again and lists what it
still runs.

The executor keeps each log until the append with its end has succeeded. After a server crash or a
switch to another server, a `conflict` names a lower offset from which to resend.
"""

from __future__ import annotations

from typing import Final, Literal

import msgspec

from decube.jobs.types import InputFile, StoredFile, Task
from decube.model.servers import ServerInfo

Runtime = Literal["process", "container", "kubernetes", "simulated"]
ReportedState = Literal[
    "PENDING", "RUNNING", "SUCCEEDED", "FAILED", "CANCELLED", "TIMED_OUT", "LOST"
]
Verdict = Literal["accepted", "stale"]

OUTPUTS_FEATURE: Final = "outputs"
FILES_FEATURE: Final = "files"
"""The features of executors that report the values of runs, and that transfer their files."""
SCRIPTS_FEATURE: Final = "scripts"
"""The feature of executors that obey `Assignment.scripts`."""
SECRET_FILES_FEATURE: Final = "secret-files"  # noqa: S105 - a name
"""The feature of executors that obey `Assignment.secret_files`."""
IDENTITY_FEATURE: Final = "service_account"
"""The feature of executors that give a run the kubeconfig of its ServiceAccount."""
IMAGES_FEATURE: Final = "images"
"""That of all runtimes but `process`. The server derives it, so no release has to declare it."""
TOKEN_VARIABLE: Final = "DECUBE_TOKEN"  # noqa: S105 - a name, not a secret
ISOLATION_FEATURE: Final = "isolation"
"""That of executors on which a job cannot read the secrets and files of another namespace."""
EARLIER_ISOLATION_LABEL: Final = "decube.io/earlier-isolation"
"""Marks upgraded executors whose operator has not chosen an `--isolation` yet."""

SESSION_OVER: Final = "session_over"
"""The `reason` of the 409 response to a request in an expired session."""


class Registration(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """An executor's request to open a session, sent at startup and after a session expired.

    `instance` is a random id from the executor's data directory. A process with the same id takes
    over the executor's name; any other gets a 409 while the name is in use. `resumed` lists the
    attempts that still run there or whose end is not reported yet; all its other attempts count as
    lost.

    `results` and `jobs` restore what a rollback of the store has lost: the latest results that a
    server accepted, and the job of each resumed run without such a result ("" if unknown).
    `artifacts` has the latest outputs and lists of files that a server accepted, by run.

    `features` are the optional parts of this protocol that the executor implements.
    """

    instance: str
    labels: dict[str, str] = {}
    capacity: int = 1
    runtime: Runtime = "process"
    version: str = ""
    resumed: tuple[AttemptId, ...] = ()
    results: tuple[Report, ...] = ()
    jobs: dict[str, str] = {}
    artifacts: dict[str, Artifacts] = {}
    features: tuple[str, ...] = ()


class AttemptId(msgspec.Struct, frozen=True):
    """Identifies one attempt of a run: the run's id and the attempt's number, from 1."""

    run: str
    attempt: int


class Session(msgspec.Struct, frozen=True):
    """The response to a registration. The executor must stop the stale attempts in `stop`.

    `takes_reports` tells executors before 0.9.0 to send reports inside a `WorkRequest`.
    `ttl_seconds` is the outage that jobs outlast, which is shorter than the lease.
    """

    session: str
    lease_seconds: int
    stop: tuple[AttemptId, ...] = ()
    takes_reports: bool = False
    ttl_seconds: int = 0


class RunCluster(msgspec.Struct, frozen=True, kw_only=True):
    """The namespace of a run's ServiceAccount, the CA of the Kubernetes API, and its servers."""

    namespace: str
    ca_pem: str
    servers: tuple[ServerInfo, ...]


class Assignment(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """An attempt that the executor must start.

    `environment` holds the parameters, the secrets and the run's metadata; the values of the
    variables in `secret_names` are masked in the log. The server resends an assignment until the
    executor reports on it. `result_bytes_max` limits all result files together. An attempt
    `is_urgent` if other runs wait for its result, which is then not held back for a batch.
    A task with a `service_account` has a `cluster`, and its token is the secret `DECUBE_TOKEN`.

    The job gets the value of each variable in `secret_files` as a private file, and its path in
    the variable. A run with such files must require `SECRET_FILES_FEATURE`.
    `namespace_uid` tells the job's Namespace from earlier ones of that name.

    `scripts` is an archive that is downloaded like an input. The command starts among its files.
    """

    run: str
    attempt: int
    job: str
    task: Task
    environment: dict[str, str] = {}
    secret_names: tuple[str, ...] = ()
    secret_files: tuple[str, ...] = ()
    inputs: tuple[InputFile, ...] = ()
    result_bytes_max: int = 0
    is_urgent: bool = False
    cluster: RunCluster | None = None
    namespace_uid: str = ""
    scripts: StoredFile | None = None


class Artifacts(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The outputs of an attempt, and its result files, which the executor has uploaded.

    `masked_outputs` names those in which it has masked a secret. Older executors do not say.
    """

    attempt: int
    outputs: dict[str, str] = {}
    files: tuple[StoredFile, ...] = ()
    masked_outputs: tuple[str, ...] | None = None


class Stop(msgspec.Struct, frozen=True):
    """An attempt that the executor must stop, because it was cancelled or replaced."""

    run: str
    attempt: int
    reason: Literal["cancelled", "replaced"]


class Report(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """An executor's status update for an attempt. Reports are idempotent.

    PENDING hands back a run that was not started. LOST means that the executor is shutting down and
    has stopped the job; the server applies `on_lost` at once. Timestamps are RFC 3339 with
    microseconds.
    """

    run: str
    attempt: int
    state: ReportedState
    started_at: str = ""
    finished_at: str = ""
    exit_code: int | None = None
    reason: str = ""


class Reports(msgspec.Struct, frozen=True):
    """A batch of status updates from an executor, oldest first."""

    session: str
    reports: tuple[Report, ...]


class Verdicts(msgspec.Struct, frozen=True):
    """One verdict per report. A `stale` report was ignored, and its attempt must be stopped."""

    verdicts: tuple[Verdict, ...]


class WorkRequest(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """An executor's long poll for up to `free` runs, which waits at most `wait_seconds`.

    A newer poll of the same session ends the waiting one, which then gets no runs. `reports` are
    stored before the wait, so an executor of short jobs needs only one request per batch.
    `is_package_replaced` means that the executor's package has changed on disk since its start.
    """

    session: str
    free: int = 0
    wait_seconds: float = 10.0
    reports: tuple[Report, ...] = ()
    is_package_replaced: bool = False


class Work(msgspec.Struct, frozen=True):
    """The response to a long poll: attempts to start, attempts to stop, and report verdicts.

    All three can be empty. A stale report ends the wait at once.
    """

    assignments: tuple[Assignment, ...] = ()
    stop: tuple[Stop, ...] = ()
    verdicts: tuple[Verdict, ...] = ()


class LogAppend(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The next chunk of an attempt's log, base64 in JSON. `end` marks the last chunk."""

    run: str
    attempt: int
    offset: int
    content: bytes = b""
    end: bool = False


class LogAppends(msgspec.Struct, frozen=True):
    """One chunk per log that has grown. A last chunk delays the response by up to a second."""

    appends: tuple[LogAppend, ...]


class LogOutcome(msgspec.Struct, frozen=True, omit_defaults=True):
    """The offset of the next chunk of a log. `code` is an error code such as `conflict`, or ""."""

    offset: int
    code: str = ""
    message: str = ""


class LogOutcomes(msgspec.Struct, frozen=True):
    """One outcome per appended chunk, in the order of the request."""

    outcomes: tuple[LogOutcome, ...]
