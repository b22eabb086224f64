"""Responses about executors."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec
from litestar import delete, get, post
from litestar.params import RawBody
from litestar.types import ASGIApp, Scope

from decube.kit.errors import Unavailable
from decube.parts.jobs.protocol import Registration, Reports, Runtime, WorkRequest
from decube.serving.rest.app import IS_DIRECT
from decube.serving.rest.bodies import BodyReader
from decube.serving.rest.parameters import read_query
from decube.serving.rest.permissions import needs
from decube.serving.rest.responses import Deleted, json_response
from decube.serving.rest.transport.connection import is_disconnected

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from litestar.handlers import HTTPRouteHandler

    from decube.access.users import User
    from decube.parts.jobs.runs.dispatch.dispatcher import Dispatcher
    from decube.parts.jobs.runs.dispatch.sessions import Executor
EXECUTORS_PATH: Final = "/api/v1/executors"
EXECUTOR_PATH: Final = f"{EXECUTORS_PATH}/{{name:str}}"
_registrations = BodyReader(Registration)
_work_requests = BodyReader(WorkRequest)
_reports = BodyReader(Reports)


class ExecutorView(msgspec.Struct, frozen=True, kw_only=True):
    """An executor that is connected. It runs at most `capacity` jobs at once."""

    name: str
    labels: dict[str, str]
    capacity: int
    running: int
    runtime: Runtime
    version: str
    connected_at: str


class ExecutorList(msgspec.Struct, frozen=True):
    """The executors by name."""

    executors: list[ExecutorView]
    count: int


def executor_view_of(executor: Executor, running: int) -> ExecutorView:
    """Return the flat form of an executor."""
    meta, spec = executor.metadata, executor.spec
    return ExecutorView(
        name=meta.name,
        labels=meta.labels,
        capacity=spec.capacity,
        running=running,
        runtime=spec.runtime,
        version=spec.version,
        connected_at=meta.update_timestamp,
    )


# MERGED The routes of executors; `decube.parts.jobs.protocol` describes them.

_OK, _CREATED = 200, 201


class ExecutorRoutes:
    """Request handlers. `user_of` returns the user of a request, or refuses it.

    `recheck` does the same again, for a request that waited.
    """

    def __init__(
        self,
        dispatcher: Dispatcher,
        user_of: Callable[[Scope], User],
        recheck: Callable[[Scope], Awaitable[None]],
    ) -> None:
        self._recheck = recheck
        self._user_of = user_of
        self._dispatcher = dispatcher

    def handlers(self) -> list[HTTPRouteHandler]:
        """Return what the application routes to."""
        work = needs("update", "executors/work", name="name")
        return [
            get(EXECUTORS_PATH, opt=needs("list", "executors"))(self.list_executors),
            post(f"{EXECUTOR_PATH}/sessions", opt=work)(self.open_session),
            delete(f"{EXECUTOR_PATH}/sessions/{{session:str}}", status_code=_OK, opt=work)(
                self.end_session
            ),
            post(f"{EXECUTOR_PATH}/work", status_code=_OK, opt=work | IS_DIRECT)(self.get_work),
            post(f"{EXECUTOR_PATH}/reports", status_code=_OK, opt=work | IS_DIRECT)(self.report),
        ]

    async def list_executors(self, scope: Scope) -> ASGIApp:
        """Read the executors that are connected."""
        self._user_of(scope)
        read_query(scope, ())
        executors = [executor_view_of(*one) for one in self._dispatcher.executors()]
        return json_response(_OK, ExecutorList(executors, len(executors)))

    async def open_session(self, scope: Scope, body: RawBody) -> ASGIApp:
        """Register a process of an executor."""
        self._user_of(scope)
        registration = _registrations.read(scope, body)
        session = await self._dispatcher.register(scope["path_params"]["name"], registration)
        return json_response(_CREATED, session)

    async def end_session(self, scope: Scope) -> ASGIApp:
        """End a session at once, so that its name is free."""
        self._user_of(scope)
        names = scope["path_params"]
        await self._dispatcher.end(names["name"], names["session"])
        return json_response(_OK, Deleted(deleted=True))

    async def get_work(self, scope: Scope, body: RawBody) -> ASGIApp:
        """Wait for runs to start or to stop."""
        self._user_of(scope)
        request = _work_requests.read(scope, body)
        name = scope["path_params"]["name"]

        async def recheck() -> None:
            if is_disconnected(scope):
                raise Unavailable(f"executor {name} has disconnected")
            await self._recheck(scope)

        return json_response(_OK, await self._dispatcher.work(name, request, recheck))

    async def report(self, scope: Scope, body: RawBody) -> ASGIApp:
        """Take reports about attempts."""
        self._user_of(scope)
        reports = _reports.read(scope, body)
        return json_response(
            _OK, await self._dispatcher.report(scope["path_params"]["name"], reports)
        )
