"""The routes of runs: `/api/v1/runs`, `/api/v1/runs/{id}`, and below it `cancel` and `retry`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from litestar import get, post
from litestar.params import RawBody
from litestar.types import ASGIApp, Scope

from decube.kit.errors import Invalid
from decube.model.names import shown
from decube.parts.jobs.runs.api.shapes import (
    RunBatch,
    RunCreation,
    RunFound,
    RunList,
    RunsQueued,
    view_of,
)
from decube.parts.jobs.runs.history import RunQuery
from decube.serving.rest.access import set_object
from decube.serving.rest.bodies import BodyReader
from decube.serving.rest.permissions import needs
from decube.serving.rest.queries import read_count, read_query
from decube.serving.rest.responses import json_response

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from litestar.handlers import HTTPRouteHandler

    from decube.access.users import User
    from decube.parts.jobs.runs.history import History
    from decube.parts.jobs.runs.service import Runs
    from decube.parts.jobs.runs.types import Run

    UserOf = Callable[[Scope], User]

RUNS: Final = "/api/v1/runs"
RUN: Final = f"{RUNS}/{{id:str}}"
LIST_PARAMETERS: Final = ("job", "user", "state", "schedule", "limit", "continue")
WAIT_S_MAX: Final = 60
_OK, _CREATED = 200, 201
_creations = BodyReader(RunCreation)
_batches = BodyReader(RunBatch)


class Waiting(NamedTuple):
    """How a request waits for a run, and a run for an executor.

    `wait` returns when the run has finished, or after some seconds. After that `recheck` raises if
    the user may not read it any more. `explained` adds why the run has not started.
    """

    wait: Callable[[str, float], Awaitable[None]]
    recheck: Callable[[Scope], Awaitable[None]]
    explained: Callable[[Run], Run]


class RunRoutes:
    """Request handlers. `user_of` returns the user of a request, or refuses it."""

    def __init__(self, runs: Runs, history: History, waiting: Waiting, user_of: UserOf) -> None:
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
        runs = [view_of(self._waiting.explained(run)) for run in page.runs]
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
        return json_response(status, RunFound(view_of(self._waiting.explained(run))))
