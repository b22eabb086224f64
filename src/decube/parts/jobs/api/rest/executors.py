"""The REST routes of executors: `/api/v1/executors`. `jobs.protocol` specifies their messages."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Final

import msgspec

from decube.kit.errors import Unavailable
from decube.parts.jobs.protocol import (
    Registration,
    Reports,
    Runtime,
    Session,
    Verdicts,
    Work,
    WorkRequest,
)
from decube.serving.rest.asgi import Scope
from decube.serving.rest.openapi.schemas import NON_EMPTY_STRING
from decube.serving.rest.parameters import Path
from decube.serving.rest.permissions import needs
from decube.serving.rest.responses import Deleted
from decube.serving.rest.routing import STORE_ERRORS, delete, get, post
from decube.serving.rest.transport.connection import is_disconnected

if TYPE_CHECKING:
    from decube.parts.jobs.runs.dispatch.dispatcher import Dispatcher
    from decube.parts.jobs.runs.dispatch.sessions import Executor
    from decube.serving.rest.routing import RestStreams
EXECUTOR_WORK: Final = needs("update", "executors/work", name="name")
"""The permission of all requests that an executor sends."""
_EXAMPLE_SESSION: Final = "0123456789abcdef01234567"

ExecutorName = Annotated[str, Path("The executor's name.", schema=NON_EMPTY_STRING)]
SessionId = Annotated[str, Path("The id of its session.", schema=NON_EMPTY_STRING)]


class ExecutorView(msgspec.Struct, frozen=True, kw_only=True):
    """A connected executor, which runs at most `capacity` jobs at once."""

    name: str
    labels: dict[str, str]
    capacity: int
    running: int
    runtime: Runtime
    version: str
    connected_at: str


class ExecutorList(msgspec.Struct, frozen=True):
    """The connected executors, sorted by name."""

    executors: list[ExecutorView]
    count: int


def executor_view_of(executor: Executor, running: int) -> ExecutorView:
    """Convert a stored executor to its API representation."""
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


class ExecutorRoutes:
    """The REST handlers through which executors register, poll for runs and report status."""

    def __init__(self, dispatcher: Dispatcher, streams: RestStreams) -> None:
        self._dispatcher = dispatcher
        self._streams = streams

    @get("/api/v1/executors", needs("list", "executors"), errors=STORE_ERRORS)
    async def list_executors(self) -> ExecutorList:
        """List the connected executors."""
        views = [
            executor_view_of(executor, running)
            for executor, running in self._dispatcher.executors()
        ]
        return ExecutorList(views, len(views))

    @post(
        "/api/v1/executors/{name}/sessions",
        EXECUTOR_WORK,
        example={"instance": "6f1c2a", "capacity": 4},
        status=201,
        errors=(409, *STORE_ERRORS),
        ignores_query=True,
    )
    async def open_executor_session(self, name: ExecutorName, body: Registration) -> Session:
        """Register an executor and open its session."""
        return await self._dispatcher.register(name, body)

    @delete(
        "/api/v1/executors/{name}/sessions/{session}",
        EXECUTOR_WORK,
        errors=(409, *STORE_ERRORS),
        ignores_query=True,
    )
    async def end_executor_session(self, name: ExecutorName, session: SessionId) -> Deleted:
        """End the session of an executor."""
        await self._dispatcher.end(name, session)
        return Deleted(deleted=True)

    @post(
        "/api/v1/executors/{name}/work",
        EXECUTOR_WORK,
        example={"session": _EXAMPLE_SESSION, "free": 1, "wait_seconds": 0},
        errors=(409, *STORE_ERRORS),
        ignores_query=True,
    )
    async def get_work(self, scope: Scope, name: ExecutorName, body: WorkRequest) -> Work:
        """Long-poll for attempts to start or to stop."""

        async def recheck() -> None:
            if is_disconnected(scope):
                raise Unavailable(f"executor {name} has disconnected")
            await self._streams.recheck(scope)

        return await self._dispatcher.work(name, body, recheck, self._streams.drain.calls)

    @post(
        "/api/v1/executors/{name}/reports",
        EXECUTOR_WORK,
        example={"session": _EXAMPLE_SESSION, "reports": []},
        errors=(409, *STORE_ERRORS),
        ignores_query=True,
    )
    async def report_attempts(self, name: ExecutorName, body: Reports) -> Verdicts:
        """Report the status of attempts."""
        return await self._dispatcher.report(name, body)
