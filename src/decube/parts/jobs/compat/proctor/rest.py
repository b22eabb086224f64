"""Proctor's routes about executions, metadata and secrets."""

from __future__ import annotations

import codecs
from typing import TYPE_CHECKING, Final

from litestar import get, post
from litestar.params import RawBody
from litestar.types import ASGIApp, Scope

from decube.kit.errors import Invalid, NotFound
from decube.parts.jobs.api.rest.log_responses import Exchange, send_log
from decube.parts.jobs.compat.proctor.messages import (
    BAD_REQUEST,
    CREATED,
    NOT_FOUND,
    OK,
    ExecutionRequest,
    Metadata,
    SecretsRequest,
    answered,
    decoded,
    execution_of,
    json,
    metadata_of,
    text,
)
from decube.parts.jobs.definitions.validation import may_run
from decube.parts.jobs.runs.types import RunRequest
from decube.parts.jobs.types import JobSpec
from decube.serving.rest.permissions import PUBLIC_ROUTE, needs
from decube.serving.rest.websocket import (
    GOING_AWAY,
    INTERNAL_ERROR,
    NORMAL,
    WebSocket,
    is_websocket,
)

if TYPE_CHECKING:
    from collections.abc import Callable

    from litestar.handlers import HTTPRouteHandler
    from litestar.types import Receive, Send

    from decube.kit.errors import DecubeError
    from decube.parts.jobs.api.services import JobServices
    from decube.parts.jobs.logs.reader import Chosen
    from decube.parts.jobs.runs.types import Run
    from decube.serving.rest.cors import Cors
    from decube.serving.rest.routes import RestStreams

NO_NUMBER: Final = "Failed to translate path parameter to uint64"


class ProctorRoutes:
    """Request handlers."""

    def __init__(self, services: JobServices, streams: RestStreams, cors: Cors) -> None:
        self._services = services
        self._user_of = services.access.user_of
        self._streams = streams
        self._cors = cors

    def handlers(self) -> list[HTTPRouteHandler]:
        """Return what the application routes to."""
        return [
            get("/ping", opt=PUBLIC_ROUTE)(self.ping),
            post("/execution", opt=needs("create", "runs"))(self.execute),
            get("/execution/{id:str}/status", opt=needs("get", "runs", name="id"))(self.status),
            get("/execution/logs", opt=needs("get", "runs/log"))(self.logs),
            get(["/metadata", "/jobs/metadata"], opt=needs("list", "jobs"))(self.list_metadata),
            post(["/metadata", "/jobs/metadata"], opt=needs("update", "jobs"))(self.save_metadata),
            post(["/secret", "/jobs/secrets"], opt=needs("update", "jobs/secrets"))(
                self.save_secrets
            ),
            post("/jobs/execute", opt=needs("create", "runs"))(self.execute_first),
            get("/jobs/execute/{id:str}/status", opt=needs("get", "runs", name="id"))(
                self.status_first
            ),
            get("/jobs/logs", opt=needs("get", "runs/log"))(self.logs),
        ]

    async def ping(self) -> ASGIApp:
        """Say that the server is there."""
        return text(OK, "pong")

    async def execute(self, scope: Scope, body: RawBody) -> ASGIApp:
        """Queue a run."""
        return await answered(self._execute(scope, body, execution_of))

    async def execute_first(self, scope: Scope, body: RawBody) -> ASGIApp:
        """Queue a run, for clients of version 1. There, its name is what identifies it."""
        return await answered(self._execute(scope, body, lambda run: {"name": run.metadata.name}))

    async def _execute(self, scope: Scope, body: bytes, view: Callable[[Run], object]) -> ASGIApp:
        user = self._user_of(scope)
        wanted = decoded(ExecutionRequest, body, "Failed to parse request body from CLI")
        request = RunRequest(
            job=wanted.name, arguments=wanted.args, callback_url=wanted.callback_url
        )
        return json(CREATED, view(await self._services.runs.queue(user, request)))

    async def status(self, scope: Scope) -> ASGIApp:
        """Read a run."""
        self._user_of(scope)
        run_id = scope["path_params"]["id"]
        if not (run_id.isascii() and run_id.isdigit()):
            return text(BAD_REQUEST, NO_NUMBER)
        try:
            return json(OK, execution_of(await self._services.runs.get(run_id)))
        except (Invalid, NotFound):
            return text(NOT_FOUND, "Execution context not Found")

    async def status_first(self, scope: Scope) -> ASGIApp:
        """Read the state of a run, for clients of version 1."""
        self._user_of(scope)
        try:
            run = await self._services.runs.get(scope["path_params"]["id"])
        except (Invalid, NotFound):
            return text(NOT_FOUND)
        status = execution_of(run).status
        return text(OK, status if status in ("SUCCEEDED", "FAILED") else "WAITING")

    async def logs(self, scope: Scope) -> ASGIApp:
        """Follow a log."""
        self._user_of(scope)
        if not is_websocket(scope):
            return text(BAD_REQUEST, "WebSocket Initializer Error")
        # `context_id`, in version 1 `job_name`.
        _, _, run_id = scope["query_string"].decode("latin-1").partition("=")
        if not (run_id.isascii() and run_id.isdigit()):
            return self._closed("No valid execution context id provided when fetching logs")
        try:
            chosen = await self._services.logs.reading.choose(run_id)
        except (Invalid, NotFound):
            return self._closed(f"No execution context found with id {run_id[:20]}")
        return self._following(chosen)

    def _closed(self, reason: str) -> ASGIApp:
        """Return a WebSocket that only has the reason why it is closed."""

        async def stream(scope: Scope, _receive: Receive, send: Send) -> None:
            socket = await WebSocket.open(scope, send, self._cors)
            await socket.close(NORMAL, reason)

        return stream

    def _following(self, chosen: Chosen) -> ASGIApp:
        async def stream(scope: Scope, receive: Receive, send: Send) -> None:
            pieces = self._services.logs.reading.follow(chosen.id, 0)
            sink = LineSink(scope, send, self._cors)
            await send_log(pieces, sink, Exchange(scope, receive, send), self._streams)

        return stream

    async def list_metadata(self, scope: Scope) -> ASGIApp:
        """Read the jobs that the user may run."""
        user = self._user_of(scope)
        found: list[Metadata] = []
        token = ""
        while True:
            page = await self._services.jobs.list(continue_token=token)
            found += [metadata_of(job) for job in page.items if may_run(job, user)]
            token = page.continue_token
            if not token:
                return json(OK, found)

    async def save_metadata(self, scope: Scope, body: RawBody) -> ASGIApp:
        """Publish jobs, or change them."""
        return await answered(self._save_metadata(scope, body))

    async def _save_metadata(self, scope: Scope, body: bytes) -> ASGIApp:
        self._user_of(scope)
        jobs = self._services.jobs
        for metadata in decoded(tuple[Metadata, ...], body, "malformed request"):
            try:
                job = await jobs.get(metadata.name)
            except NotFound:
                await jobs.create(metadata.name, metadata.applied_to(JobSpec()), {})
            else:
                spec = metadata.applied_to(job.spec)
                await jobs.update(metadata.name, spec, job.metadata.labels)
        return text(CREATED)

    async def save_secrets(self, scope: Scope, body: RawBody) -> ASGIApp:
        """Replace the secrets of a job."""
        return await answered(self._save_secrets(scope, body))

    async def _save_secrets(self, scope: Scope, body: bytes) -> ASGIApp:
        self._user_of(scope)
        wanted = decoded(SecretsRequest, body, "malformed request")
        values, secrets = wanted.secrets, self._services.secrets
        job = await self._services.jobs.get(wanted.job_name)
        for name, value in values.items():
            await secrets.set(job, name, value)
        for name in await secrets.names(job.metadata.name):
            if name not in values:
                await secrets.remove(job.metadata.name, name)
        await self._services.dispatcher.unblock(job.metadata.name)
        return text(CREATED)


# MERGED Sends a log as Proctor does: a WebSocket with one message for each line.


class LineSink:
    """A `logs.api.sinks.Sink`."""

    def __init__(self, scope: Scope, send: Send, cors: Cors) -> None:
        self._scope = scope
        self._send = send
        self._cors = cors
        self._decoder = codecs.getincrementaldecoder("utf-8")("replace")
        self._rest = ""
        self._socket: WebSocket | None = None

    async def open(self) -> None:
        """Answer the handshake."""
        self._socket = await WebSocket.open(self._scope, self._send, self._cors)

    async def write(self, piece: bytes) -> None:
        """Send the lines that are complete, or a ping."""
        if self._socket is None:
            return
        *lines, self._rest = (self._rest + self._decoder.decode(piece)).split("\n")
        for line in lines:
            await self._socket.send_text(line)
        if not lines:
            await self._socket.ping()

    async def end(self, reason: DecubeError | None, *, is_complete: bool) -> None:
        """Send the rest, and close the connection."""
        if self._socket is None:
            return
        if reason is not None:
            await self._socket.close(INTERNAL_ERROR, reason.message)
            return
        if self._rest:
            await self._socket.send_text(self._rest)
        if is_complete:
            await self._socket.close(NORMAL, "Finished Streaming log from pod")
        else:
            await self._socket.close(GOING_AWAY, "the server stops")
