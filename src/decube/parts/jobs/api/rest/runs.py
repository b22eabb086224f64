"""Bodies of requests and responses about runs."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec
from litestar import get, post
from litestar.params import RawBody
from litestar.types import ASGIApp, Scope

from decube.kit.errors import Invalid
from decube.model.names import shown
from decube.parts.jobs.runs.history import RunQuery
from decube.parts.jobs.runs.types import Attempt, RunRequest, State
from decube.serving.rest.access import set_object
from decube.serving.rest.bodies import BodyReader
from decube.serving.rest.parameters import read_query
from decube.serving.rest.permissions import needs
from decube.serving.rest.queries import read_count
from decube.serving.rest.responses import json_response

if TYPE_CHECKING:
    from decube.parts.jobs.runs.types import Run
RUNS: Final = "/api/v1/runs"
RUN: Final = f"{RUNS}/{{id:str}}"
LIST_PARAMETERS: Final = ("job", "user", "state", "schedule", "limit", "continue")
WAIT_S_MAX: Final = 60


class RunCreation(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A run to queue. A repeated `idempotency_key` gives the same run again.

    `priority` null means that of the job. `callback_url` gets the result.
    """

    job: str
    arguments: dict[str, str] = {}
    priority: int | None = None
    idempotency_key: str = ""
    callback_url: str = ""

    def request(self) -> RunRequest:
        """Return the request for the service."""
        return RunRequest(
            job=self.job,
            arguments=self.arguments,
            priority=self.priority,
            idempotency_key=self.idempotency_key,
            callback_url=self.callback_url,
        )


class RunBatch(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Runs to queue together: all or, if one is invalid, none."""

    runs: tuple[RunCreation, ...]


class RunView(msgspec.Struct, frozen=True, kw_only=True):
    """A run. Secret arguments are not shown.

    `attempt` is the number of the current start; `attempts` has the earlier ones.
    """

    id: str
    job: str
    state: State
    user: str
    created_at: str
    arguments: dict[str, str]
    priority: int
    attempt: int
    executor: str
    started_at: str
    finished_at: str
    exit_code: int | None
    reason: str
    cancelled_by: str
    schedule: str
    scheduled_at: str
    retry_of: str
    labels: dict[str, str]
    attempts: tuple[Attempt, ...]
    resource_version: str


class RunFound(msgspec.Struct, frozen=True):
    """One run."""

    run: RunView


class RunsQueued(msgspec.Struct, frozen=True):
    """The ids of queued runs, in the order of the request."""

    ids: list[str]


class RunList(msgspec.Struct, frozen=True):
    """Runs, the newest first. `continue` is the token of the next page, or ""."""

    runs: list[RunView]
    count: int
    continue_token: str = msgspec.field(name="continue", default="")


def run_view_of(run: Run) -> RunView:
    """Return the flat form of a run."""
    meta, spec, status = run.metadata, run.spec, run.status
    return RunView(
        id=meta.name,
        job=spec.job,
        state=status.state,
        user=spec.user,
        created_at=meta.creation_timestamp,
        arguments=spec.arguments,
        priority=spec.priority,
        attempt=status.attempt,
        executor=status.executor,
        started_at=status.started_at,
        finished_at=status.finished_at,
        exit_code=status.exit_code,
        reason=status.reason,
        cancelled_by=status.cancelled_by,
        schedule=spec.schedule,
        scheduled_at=spec.scheduled_at,
        retry_of=spec.retry_of,
        labels=meta.labels,
        attempts=status.attempts,
        resource_version=str(meta.resource_version),
    )


# MERGED The routes of runs: `/api/v1/runs`, `/api/v1/runs/{id}`, and below it `cancel` and `retry`.

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from litestar.handlers import HTTPRouteHandler

    from decube.access.users import User
    from decube.parts.jobs.runs.history import RunHistory
    from decube.parts.jobs.runs.service import RunService
    from decube.parts.jobs.runs.types import Run

    UserOf = Callable[[Scope], User]

_OK, _CREATED = 200, 201
_creations = BodyReader(RunCreation)
_batches = BodyReader(RunBatch)


class Waiting(NamedTuple):
    """How a request waits for a run, and a run for an executor.

    `wait` returns when the run has finished, or after some seconds. After that `recheck` raises if
    the user may not read it any more. `with_pending_reason` adds why the run has not started.
    """

    wait: Callable[[str, float], Awaitable[None]]
    recheck: Callable[[Scope], Awaitable[None]]
    with_pending_reason: Callable[[Run], Run]


class RunRoutes:
    """Request handlers. `user_of` returns the user of a request, or refuses it."""

    def __init__(
        self, runs: RunService, history: RunHistory, waiting: Waiting, user_of: UserOf
    ) -> None:
        self._user_of = user_of
        self._runs = runs
        self._history = history
        self._waiting = waiting

    def handlers(self) -> list[HTTPRouteHandler]:
        """Return what the application routes to."""
        one = needs("get", "runs", name="id")
        change = needs("update", "runs", name="id")
        return [
            get(RUNS, opt=needs("list", "runs"))(self.list_runs),
            post(RUNS, opt=needs("create", "runs"))(self.create_run),
            post(f"{RUNS}/batch", opt=needs("create", "runs"))(self.create_runs),
            get(RUN, opt=one)(self.get_run),
            post(f"{RUN}/cancel", status_code=_OK, opt=change)(self.cancel_run),
            post(f"{RUN}/retry", opt=needs("create", "runs"))(self.retry_run),
        ]

    async def list_runs(self, scope: Scope) -> ASGIApp:
        """Read a page of runs."""
        self._user_of(scope)
        parameters = read_query(scope, LIST_PARAMETERS)
        query = RunQuery(
            job=parameters.get("job", ""),
            user=parameters.get("user", ""),
            state=parameters.get("state", "").upper(),
            schedule=parameters.get("schedule", ""),
            limit=read_count(parameters, "limit"),
            before=parameters.get("continue", ""),
        )
        page = await self._history.list(query)
        runs = [run_view_of(self._waiting.with_pending_reason(run)) for run in page.runs]
        return json_response(_OK, RunList(runs, len(runs), page.before))

    async def create_run(self, scope: Scope, body: RawBody) -> ASGIApp:
        """Queue a run."""
        user = self._user_of(scope)
        read_query(scope, ())
        run = await self._runs.queue(user, _creations.read(scope, body).request())
        set_object(scope, run.metadata.name)
        return self._answer(run, _CREATED)

    async def create_runs(self, scope: Scope, body: RawBody) -> ASGIApp:
        """Queue many runs."""
        user = self._user_of(scope)
        read_query(scope, ())
        requests = [run.request() for run in (await _batches.read_large(scope, body)).runs]
        runs = await self._runs.queue_all(user, requests)
        return json_response(_CREATED, RunsQueued([run.metadata.name for run in runs]))

    async def get_run(self, scope: Scope) -> ASGIApp:
        """Read a run; with `wait`, after it has finished or after some seconds."""
        self._user_of(scope)
        parameters = read_query(scope, ("wait",))
        run_id = scope["path_params"]["id"]
        if wait_s := read_count(parameters, "wait"):
            if wait_s > WAIT_S_MAX:
                raise Invalid(
                    f"wait {shown(str(wait_s))} is longer than {WAIT_S_MAX} seconds", field="wait"
                )
            await self._waiting.wait(run_id, wait_s)
            await self._waiting.recheck(scope)
        return self._answer(await self._runs.get(run_id))

    async def cancel_run(self, scope: Scope) -> ASGIApp:
        """Cancel a run."""
        user = self._user_of(scope)
        read_query(scope, ())
        run = await self._runs.cancel(scope["path_params"]["id"], user)
        return self._answer(run)

    async def retry_run(self, scope: Scope) -> ASGIApp:
        """Queue a finished run again."""
        user = self._user_of(scope)
        read_query(scope, ())
        run = await self._runs.retry(scope["path_params"]["id"], user)
        set_object(scope, run.metadata.name)
        return self._answer(run, _CREATED)

    def _answer(self, run: Run, status: int = _OK) -> ASGIApp:
        return json_response(status, RunFound(run_view_of(self._waiting.with_pending_reason(run))))
