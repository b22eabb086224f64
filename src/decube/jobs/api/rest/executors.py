"""The REST routes of executors: `/api/v1/executors`. `jobs.protocol` specifies their messages."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Final

import msgspec

from decube.access.executor_labels import read_reserved_labels, release_label
from decube.access.users import EXECUTOR_PREFIX
from decube.jobs.protocol import (
    Registration,
    Reports,
    Runtime,
    Session,
    Verdicts,
    Work,
    WorkRequest,
)
from decube.kit.errors import Invalid, Unavailable
from decube.model.names import quoted
from decube.model.namespace_grants import served_namespaces, without_grants
from decube.serving.rest.access import set_object, user_of
from decube.serving.rest.asgi import Scope
from decube.serving.rest.openapi.schemas import NON_EMPTY_STRING
from decube.serving.rest.parameters import Path, Query
from decube.serving.rest.permissions import needs
from decube.serving.rest.responses import Deleted
from decube.serving.rest.routing import STORE_ERRORS, delete, get, post
from decube.serving.rest.transport.connection import is_disconnected

if TYPE_CHECKING:
    from decube.jobs.runs.dispatch.dispatcher import Dispatcher
    from decube.jobs.runs.dispatch.sessions import Executor
    from decube.serving.rest.routing import RestStreams
    from decube.store.protocol import Store
EXECUTOR_WORK: Final = needs("update", "executors/work", name="name")
"""The permission of all requests that an executor sends."""
_EXAMPLE_SESSION: Final = "0123456789abcdef01234567"

ExecutorName = Annotated[str, Path("The executor's name.", schema=NON_EMPTY_STRING)]
Absent = Annotated[bool, Query("List those that are known, but not connected, instead.")]
SessionId = Annotated[str, Path("The id of its session.", schema=NON_EMPTY_STRING)]


class ExecutorView(msgspec.Struct, frozen=True, kw_only=True):
    """A connected executor, which runs at most `capacity` jobs at once.

    Among the `namespaces` that it serves, `GLOBAL` stands for global jobs, and `ALL` for all jobs.
    """

    name: str
    labels: dict[str, str]
    capacity: int
    running: int
    runtime: Runtime
    version: str
    connected_at: str
    namespaces: list[str]


class ExecutorList(msgspec.Struct, frozen=True):
    """The connected executors, sorted by name."""

    executors: list[ExecutorView]
    count: int


class ReservedLabel(msgspec.Struct, frozen=True):
    """A label, as `KEY=VALUE`, that only tokens can grant, and the executors that have one."""

    label: str
    executors: list[str]


class ReservedLabelList(msgspec.Struct, frozen=True):
    """The reserved labels, sorted."""

    labels: list[ReservedLabel]
    count: int


def executor_view_of(executor: Executor, running: int) -> ExecutorView:
    """Convert a stored executor to its API representation."""
    meta, spec = executor.metadata, executor.spec
    return ExecutorView(
        name=meta.name,
        labels=without_grants(meta.labels),
        namespaces=served_namespaces(meta.labels),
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
    async def list_executors(self, *, absent: Absent = False) -> ExecutorList:
        """List the connected executors."""
        if absent:
            executors = [(executor, 0) for executor in self._dispatcher.known.absent()]
        else:
            executors = self._dispatcher.executors()
        views = [executor_view_of(executor, running) for executor, running in executors]
        return ExecutorList(views, len(views))

    @delete(
        "/api/v1/executors/{name}",
        needs("delete", "executors", name="name"),
        errors=(409, *STORE_ERRORS),
    )
    async def remove_executor(self, name: ExecutorName) -> Deleted:
        """Forget an executor that is gone, so that fan-outs no longer wait for it.

        409 while it is connected. `deleted` is false if it was not known.
        """
        return Deleted(await self._dispatcher.known.remove(name))

    @post(
        "/api/v1/executors/{name}/sessions",
        EXECUTOR_WORK,
        example={"instance": "6f1c2a", "capacity": 4},
        status=201,
        errors=(409, *STORE_ERRORS),
        ignores_query=True,
    )
    async def open_executor_session(
        self, scope: Scope, name: ExecutorName, body: Registration
    ) -> Session:
        """Register an executor and open its session.

        It gets the labels that its token grants. A reserved label cannot be claimed otherwise.
        """
        return await self._dispatcher.register(name, body, granted=user_of(scope).executor_labels)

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

        granted = user_of(scope).executor_labels
        return await self._dispatcher.work(name, body, recheck, self._streams.drain.calls, granted)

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


class ExecutorLabelRoutes:
    """The REST handlers that list and release the labels that only tokens can grant."""

    def __init__(self, store: Store) -> None:
        self._store = store

    @get("/api/v1/executor-labels", needs("list", "executors"), errors=STORE_ERRORS)
    async def list_reserved_labels(self) -> ReservedLabelList:
        """List the reserved labels of executors.

        A label is reserved when a token grants it, and stays so without any token.
        """
        labels = [
            ReservedLabel(
                label, sorted({token.spec.user.removeprefix(EXECUTOR_PREFIX) for token in tokens})
            )
            for label, tokens in (await read_reserved_labels(self._store)).items()
        ]
        return ReservedLabelList(labels, len(labels))

    @delete("/api/v1/executor-labels", needs("delete", "executors"), errors=(409, *STORE_ERRORS))
    async def release_reserved_label(
        self,
        scope: Scope,
        label: Annotated[str, Query("`KEY=VALUE`.", required=True, example="zone=a")] = "",
    ) -> Deleted:
        """Let every executor claim a label again.

        409 while a token grants it. `deleted` is false if it was not reserved.
        """
        key, equals, value = label.partition("=")
        if not equals:
            raise Invalid(f"label {quoted(label)} is not KEY=VALUE", field="label")
        is_released = await release_label(self._store, key, value)
        set_object(scope, label)
        return Deleted(is_released)
