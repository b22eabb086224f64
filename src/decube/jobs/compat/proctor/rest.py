"""Proctor's routes for executions, logs, job metadata and secrets, in API versions 1 and 2."""

from __future__ import annotations

import codecs
from functools import partial
from typing import TYPE_CHECKING, Final

from decube.jobs.api.rest.log_responses import AsgiExchange, send_log
from decube.jobs.compat.proctor.messages import (
    BAD_REQUEST,
    CREATED,
    NOT_FOUND,
    OK,
    ExecutionRequest,
    ProctorMetadata,
    SecretsRequest,
    decode_body,
    execution_of,
    json_response,
    metadata_of,
    text_response,
    with_text_errors,
)
from decube.jobs.definitions.validation import may_run
from decube.jobs.namespaces import GLOBAL, qualify
from decube.jobs.runs.types import Run, RunRequest
from decube.jobs.types import JobSpec
from decube.kit.errors import DecubeError, Invalid, NotFound
from decube.model.runs import missing_log_error
from decube.serving.rest.asgi import ASGIApp, Scope
from decube.serving.rest.permissions import PUBLIC_ROUTE, needs
from decube.serving.rest.routing import RestStreams, delete, get, post
from decube.serving.rest.websocket import (
    GOING_AWAY,
    INTERNAL_ERROR,
    NORMAL,
    WebSocket,
    is_websocket,
)

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.jobs.api.services import JobServices
    from decube.jobs.logs.reader import SelectedLog
    from decube.serving.rest.asgi import Receive, Send
    from decube.serving.rest.cors import Cors

NOT_A_NUMBER: Final = "Failed to translate path parameter to uint64"


proctor_get: Final = partial(get, documented=False, ignores_query=True)
proctor_post: Final = partial(post, documented=False, ignores_query=True)
proctor_delete: Final = partial(delete, documented=False, ignores_query=True)


class ProctorRoutes:
    """The HTTP handlers for Proctor's executions, logs, metadata and secrets."""

    def __init__(self, services: JobServices, streams: RestStreams, cors: Cors) -> None:
        self._services = services
        self._user_of = services.access.user_of
        self._streams = streams
        self._cors = cors

    @proctor_get("/ping", PUBLIC_ROUTE)
    async def ping(self) -> ASGIApp:
        """Respond to Proctor's health check."""
        return text_response(OK, "pong")

    @proctor_post("/execution", needs("create", "runs"))
    async def execute(self, scope: Scope, body: bytes) -> ASGIApp:
        """Queue a run."""
        return await with_text_errors(self._queue_run(scope, body, execution_of))

    @proctor_post("/jobs/execute", needs("create", "runs"))
    async def execute_v1(self, scope: Scope, body: bytes) -> ASGIApp:
        """Queue a run for a version 1 client, which identifies it by `name`."""
        return await with_text_errors(
            self._queue_run(scope, body, lambda run: {"name": run.metadata.name})
        )

    async def _queue_run(self, scope: Scope, body: bytes, view: Callable[[Run], object]) -> ASGIApp:
        user = self._user_of(scope)
        execution = decode_body(ExecutionRequest, body, "Failed to parse request body from CLI")
        request = RunRequest(
            job=qualify(GLOBAL, execution.name),
            arguments=execution.args,
            callback_url=execution.callback_url,
        )
        return json_response(CREATED, view(await self._services.runs.queue(user, request)))

    @proctor_get("/execution/{id}/status", needs("get", "runs", name="id"))
    async def status(self, scope: Scope) -> ASGIApp:
        """Read a run."""
        self._user_of(scope)
        run_id = scope["path_params"]["id"]
        if not (run_id.isascii() and run_id.isdigit()):
            return text_response(BAD_REQUEST, NOT_A_NUMBER)
        try:
            return json_response(OK, execution_of(await self._services.runs.get(run_id)))
        except Invalid, NotFound:
            return text_response(NOT_FOUND, "Execution context not Found")

    @proctor_get("/jobs/execute/{id}/status", needs("get", "runs", name="id"))
    async def status_v1(self, scope: Scope) -> ASGIApp:
        """Read the state of a run for a version 1 client."""
        self._user_of(scope)
        try:
            run = await self._services.runs.get(scope["path_params"]["id"])
        except Invalid, NotFound:
            return text_response(NOT_FOUND)
        status = execution_of(run).status
        return text_response(OK, status if status in ("SUCCEEDED", "FAILED") else "WAITING")

    @proctor_get("/execution/logs", needs("get", "runs/log"))
    @proctor_get("/jobs/logs", needs("get", "runs/log"))
    async def logs(self, scope: Scope) -> ASGIApp:
        """Stream the log of a run over a WebSocket."""
        user = self._user_of(scope)
        if not is_websocket(scope):
            return text_response(BAD_REQUEST, "WebSocket Initializer Error")
        # `context_id`, in version 1 `job_name`.
        _, _, run_id = scope["query_string"].decode("latin-1").partition("=")
        if not (run_id.isascii() and run_id.isdigit()):
            return self._close_socket("No valid execution context id provided when fetching logs")
        try:
            await self._services.authorization.authorize_log(user, run_id)
            selected = await self._services.logs.reader.select(run_id)
        except Invalid, NotFound:
            return self._close_socket(f"No execution context found with id {run_id[:20]}")
        if await self._services.logs.reader.is_missing(selected):
            return self._close_socket(missing_log_error(run_id).message)
        return self._stream_log(selected)

    def _close_socket(self, reason: str) -> ASGIApp:
        """Return a handler that accepts a WebSocket and closes it at once with a reason."""

        async def stream(scope: Scope, _receive: Receive, send: Send) -> None:
            socket = await WebSocket.open(scope, send, self._cors)
            await socket.close(NORMAL, reason)

        return stream

    def _stream_log(self, selected: SelectedLog) -> ASGIApp:
        async def stream(scope: Scope, receive: Receive, send: Send) -> None:
            chunks = self._services.logs.reader.follow(selected, 0)
            sink = LineSink(scope, send, self._cors)
            await send_log(chunks, sink, AsgiExchange(scope, receive, send), self._streams)

        return stream

    @proctor_get("/metadata", needs("list", "jobs"))
    @proctor_get("/jobs/metadata", needs("list", "jobs"))
    async def list_metadata(self, scope: Scope) -> ASGIApp:
        """Read the jobs that the user may run."""
        user = self._user_of(scope)
        jobs = [metadata_of(job) async for job in self._services.jobs.scan() if may_run(job, user)]
        return json_response(OK, jobs)

    @proctor_post("/metadata", needs("update", "jobs"))
    @proctor_post("/jobs/metadata", needs("update", "jobs"))
    async def save_metadata(self, scope: Scope, body: bytes) -> ASGIApp:
        """Create or update job definitions."""
        return await with_text_errors(self._save_metadata(scope, body))

    async def _save_metadata(self, scope: Scope, body: bytes) -> ASGIApp:
        user, jobs = self._user_of(scope), self._services.jobs
        for metadata in decode_body(tuple[ProctorMetadata, ...], body, "malformed request"):
            try:
                job = await jobs.get(qualify(GLOBAL, metadata.name))
            except NotFound:
                await jobs.create(metadata.name, metadata.applied_to(JobSpec()), {})
            else:
                spec = metadata.applied_to(job.spec)
                await jobs.update(metadata.name, spec, job.metadata.labels, author=user)
        return text_response(CREATED)

    @proctor_post("/secret", needs("update", "jobs/secrets"))
    @proctor_post("/jobs/secrets", needs("update", "jobs/secrets"))
    async def save_secrets(self, scope: Scope, body: bytes) -> ASGIApp:
        """Replace the secrets of a job."""
        return await with_text_errors(self._save_secrets(scope, body))

    async def _save_secrets(self, scope: Scope, body: bytes) -> ASGIApp:
        user = self._user_of(scope)
        request = decode_body(SecretsRequest, body, "malformed request")
        values, secrets = request.secrets, self._services.secrets
        job = await self._services.jobs.get(qualify(GLOBAL, request.job_name))
        self._services.jobs.accounts.authorize_replacement(user, job.metadata.name, job.spec)
        for name, value in values.items():
            await secrets.set(job, name, value)
        for name in await secrets.names(job.metadata.name):
            if name not in values:
                await secrets.remove(job.metadata.name, name)
        await self._services.dispatcher.unblock(job.metadata.name)
        return text_response(CREATED)


class LineSink:
    """A `LogSink` in Proctor's format: one WebSocket message per line."""

    def __init__(self, scope: Scope, send: Send, cors: Cors) -> None:
        self._scope = scope
        self._send = send
        self._cors = cors
        self._decoder = codecs.getincrementaldecoder("utf-8")("replace")
        self._partial_line = ""
        self._socket: WebSocket | None = None

    async def open(self) -> None:
        """Complete the WebSocket handshake."""
        self._socket = await WebSocket.open(self._scope, self._send, self._cors)

    async def write(self, chunk: bytes) -> None:
        """Send the complete lines, or a ping if there is none."""
        if self._socket is None:
            return
        *lines, self._partial_line = (self._partial_line + self._decoder.decode(chunk)).split("\n")
        for line in lines:
            await self._socket.send_text(line)
        if not lines:
            await self._socket.ping()

    async def end(self, reason: DecubeError | None, *, is_complete: bool) -> None:
        """Send the last partial line, and close the WebSocket."""
        if self._socket is None:
            return
        if reason is not None:
            await self._socket.close(INTERNAL_ERROR, reason.message)
            return
        if self._partial_line:
            await self._socket.send_text(self._partial_line)
        if is_complete:
            await self._socket.close(NORMAL, "Finished Streaming log from pod")
        else:
            await self._socket.close(GOING_AWAY, "the server stops")
