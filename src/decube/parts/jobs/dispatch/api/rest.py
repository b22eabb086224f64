"""The routes of executors; `decube.parts.jobs.protocol` describes them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from litestar import delete, get, post
from litestar.params import RawBody
from litestar.types import ASGIApp, Scope

from decube.kit.errors import Unavailable
from decube.parts.jobs.dispatch.api.shapes import ExecutorList, view_of
from decube.parts.jobs.protocol import Registration, Reports, WorkRequest
from decube.serving.rest.bodies import BodyReader
from decube.serving.rest.connection import is_gone
from decube.serving.rest.direct import IS_DIRECT
from decube.serving.rest.permissions import needs
from decube.serving.rest.queries import read_query
from decube.serving.rest.responses import Deleted, json_response

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from litestar.handlers import HTTPRouteHandler

    from decube.access.users import User
    from decube.parts.jobs.dispatch.dispatcher import Dispatcher

EXECUTORS: Final = "/api/v1/executors"
EXECUTOR: Final = f"{EXECUTORS}/{{name:str}}"
_OK, _CREATED = 200, 201
_registrations = BodyReader(Registration)
_work_requests = BodyReader(WorkRequest)
_reports = BodyReader(Reports)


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
            get(EXECUTORS, opt=needs("list", "executors"))(self.list_executors),
            post(f"{EXECUTOR}/sessions", opt=work)(self.open_session),
            delete(f"{EXECUTOR}/sessions/{{session:str}}", status_code=_OK, opt=work)(
                self.end_session
            ),
            post(f"{EXECUTOR}/work", status_code=_OK, opt=work | IS_DIRECT)(self.get_work),
            post(f"{EXECUTOR}/reports", status_code=_OK, opt=work | IS_DIRECT)(self.report),
        ]

    async def list_executors(self, scope: Scope) -> ASGIApp:
        """Read the executors that are connected."""
        self._user_of(scope)
        read_query(scope, ())
        executors = [view_of(*one) for one in self._dispatcher.executors()]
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
            if is_gone(scope):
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
