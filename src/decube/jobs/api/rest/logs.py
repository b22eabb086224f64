"""The REST routes of run logs: `/api/v1/runs/{id}/log`, and the batch upload of executors."""

from __future__ import annotations

import asyncio
import re
from functools import partial
from typing import TYPE_CHECKING, Annotated, Final, NamedTuple, cast

import msgspec

from decube.access.users import ADMINISTRATORS
from decube.jobs.api.rest.executors import EXECUTOR_WORK, ExecutorName
from decube.jobs.api.rest.log_responses import (
    PLAIN_TEXT_HEADERS,
    AsgiExchange,
    ByteRange,
    PlainTextSink,
    RangeResponse,
    ServerSentEventSink,
    WebSocketSink,
    range_response,
    send_log,
)
from decube.jobs.api.rest.runs import RUN_ID_SCHEMA
from decube.jobs.logs.blocks import LogId
from decube.jobs.protocol import LogAppend, LogAppends, LogOutcome, LogOutcomes
from decube.jobs.runs.ids import validate_run_id
from decube.kit.errors import DecubeError, Invalid
from decube.model.names import quoted
from decube.serving.rest.access import user_of
from decube.serving.rest.asgi import ASGIApp, Scope
from decube.serving.rest.headers import headers_of
from decube.serving.rest.openapi.schemas import BINARY, STRING
from decube.serving.rest.parameters import Path, Query
from decube.serving.rest.permissions import needs
from decube.serving.rest.responses import Header, Response
from decube.serving.rest.routing import STORE_ERRORS, RestStreams, get, post, put
from decube.serving.rest.websocket import is_websocket

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.access.users import User
    from decube.jobs.api.rest.log_responses import LogSink
    from decube.jobs.logs.reader import SelectedLog
    from decube.jobs.logs.service import LogService
    from decube.serving.rest.asgi import Receive, Send
    from decube.serving.rest.cors import Cors
ATTEMPT_MAX: Final = 1_000_000
OFFSET_MAX: Final = 1 << 53
_DIGITS_MAX: Final = 18
_EVENT_ID: Final = re.compile(rb"([0-9]{1,7}):([0-9]{1,16})")


def _parse_integer(name: str, value: str, *, minimum: int = 0, maximum: int = OFFSET_MAX) -> int:
    if not (value.isascii() and value.removeprefix("-").isdigit() and len(value) < _DIGITS_MAX):
        raise Invalid(f"{name} {quoted(value)} is not a number", field=name)
    _validate_range(name, int(value), minimum, maximum)
    return int(value)


LogRunId = Annotated[str, Path("The run's id.", name="id", schema=RUN_ID_SCHEMA)]
ReadAttempt = Annotated[
    int,
    Query(
        "The attempt, from 1. Without it, the latest one.",
        parse=partial(_parse_integer, maximum=ATTEMPT_MAX),
    ),
]
ReadOffset = Annotated[int, Query("The first byte, from 0.", parse=_parse_integer)]
ReadLimit = Annotated[int, Query("The maximum number of bytes.", parse=_parse_integer)]
TailLines = Annotated[int, Query("Only this number of last lines.", parse=_parse_integer)]
AppendAttempt = Annotated[
    int,
    Query(
        "The attempt, from 1.",
        required=True,
        parse=partial(_parse_integer, minimum=1, maximum=ATTEMPT_MAX),
    ),
]
AppendOffset = Annotated[int, Query("The offset of these bytes in the log.", parse=_parse_integer)]


class LogAppended(msgspec.Struct, frozen=True):
    """The response to a log append: the offset of the next append."""

    offset: int


class _LogInfo(NamedTuple):
    """The length of a log, whether it is complete, and the response headers that describe it."""

    size: int
    is_complete: bool
    headers: tuple[Header, ...]


class LogRoutes:
    """The handlers of the routes that read and append to the logs of runs."""

    def __init__(
        self,
        logs: LogService,
        streams: RestStreams,
        cors: Cors,
        authorize_log: Callable[[User, str], Awaitable[None]],
    ) -> None:
        self._reader = logs.reader
        self._writer = logs.writer
        self._authorize_log = authorize_log
        self._streams = streams
        self._cors = cors

    @get(
        "/api/v1/runs/{id}/log",
        needs("get", "runs/log", name="id"),
        other_statuses=(204, 206),
        response={"text/plain": BINARY, "text/event-stream": STRING},
        errors=(404, 416, *STORE_ERRORS),
    )
    async def get_run_log(
        self,
        scope: Scope,
        run_id: LogRunId,
        *,
        attempt: ReadAttempt = 0,
        offset: ReadOffset | None = None,
        limit: ReadLimit | None = None,
        tail: TailLines | None = None,
        follow: Annotated[bool, Query("Whether to wait for more until the log ends.")] = False,
    ) -> ASGIApp:
        """Read or follow the log of a run.

        The bytes as the job wrote them. The headers `decube-log-attempt`, `decube-log-offset`,
        `decube-log-size`, `decube-log-complete` and `decube-run-over` describe the log;
        `decube-log-missing` tells one that is not stored any more from an empty one. With
        `Accept: text/event-stream` the log is followed as events, whose ids let a browser continue;
        the event `end` is the last one. A WebSocket gets text messages.
        """
        await self._authorize_log(user_of(scope), validate_run_id(run_id))
        headers, start = headers_of(scope), offset or 0
        has_events = b"text/event-stream" in headers.get(b"accept", b"")
        last_event = headers.get(b"last-event-id", b"") if has_events else b""
        if last_event:
            attempt, start = _parse_event_id(last_event)
        log = await self._reader.select(run_id, attempt)
        if tail is not None and not last_event:
            if offset is not None:
                raise Invalid("offset cannot be combined with tail", field="tail")
            start = await self._reader.offset_of_tail(log.id, tail)
        if has_events or is_websocket(scope) or follow:
            if limit is not None:
                raise Invalid("limit cannot be combined with follow", field="limit")
            return await self._stream_log(log, start, has_events=has_events)
        info = await self._read_log_info(log, start)
        read, described = partial(self._reader.chunks, log.id), (*PLAIN_TEXT_HEADERS, *info.headers)
        if offset is None and limit is None and tail is None:
            return range_response(read, info.size, headers.get(b"range", b""), described)
        end = info.size if limit is None else min(start + limit, info.size)
        byte_range = ByteRange(min(start, info.size), end)
        return RangeResponse(read(*byte_range), byte_range, 200, described)

    @put(
        "/api/v1/runs/{id}/log",
        needs("update", "runs/log", name="id"),
        binary_body=True,
        errors=(404, 409, 413, *STORE_ERRORS),
    )
    async def append_run_log(
        self,
        run_id: LogRunId,
        body: bytes,
        *,
        attempt: AppendAttempt = 0,
        offset: AppendOffset = 0,
        end: Annotated[bool, Query("Whether the log ends with these bytes.")] = False,
    ) -> LogAppended:
        """Append to the log of a run, as its executor.

        Bytes before the end of the log are ignored, so that an append can be repeated. After a gap,
        a 409 has the `offset` at which to continue in its details; it can be lower than before, if
        the server has crashed or is another one. So keep the log until an append with `end=true`
        has succeeded: only that waits until everything is saved.
        """
        log_id = _parse_log_id(run_id, attempt)
        return LogAppended(await self._writer.append(log_id, offset, body, is_end=end))

    @post(
        "/api/v1/executors/{name}/logs", EXECUTOR_WORK, example={"appends": []}, errors=STORE_ERRORS
    )
    async def append_run_logs(
        self, scope: Scope, name: ExecutorName, body: LogAppends
    ) -> LogOutcomes:
        """Append to the logs of many runs, as their executor.

        As `appendRunLog`, with at most one append for each log. Each has its own outcome.
        """
        # The permission can be for one name. Administrators may write any log.
        executor = "" if ADMINISTRATORS in user_of(scope).groups else name
        outcomes = await asyncio.gather(*(self._append(chunk, executor) for chunk in body.appends))
        return LogOutcomes(tuple(outcomes))

    async def _append(self, chunk: LogAppend, executor: str) -> LogOutcome:
        """Append one log chunk of a batch. An error is returned, and affects no other chunk."""
        try:
            log_id = _parse_log_id(chunk.run, chunk.attempt)
            _validate_range("offset", chunk.offset, 0, OFFSET_MAX)
            next_offset = await self._writer.append(
                log_id, chunk.offset, chunk.content, is_end=chunk.end, executor=executor
            )
        except DecubeError as error:
            offset = error.details.get("offset", chunk.offset)
            return LogOutcome(cast("int", offset), error.code, error.message)
        return LogOutcome(next_offset)

    async def _read_log_info(self, log: SelectedLog, offset: int) -> _LogInfo:
        is_missing = await self._reader.is_missing(log)
        size, has_end = await self._reader.state(log.id)
        is_complete = has_end or not log.may_grow
        headers = (
            (b"decube-log-attempt", b"%d" % log.id.attempt),
            (b"decube-log-offset", b"%d" % offset),
            (b"decube-log-size", b"%d" % size),
            (b"decube-log-complete", b"true" if is_complete else b"false"),
            (b"decube-log-missing", b"true" if is_missing else b"false"),
            (b"decube-run-over", b"true" if log.is_run_over else b"false"),
        )
        return _LogInfo(size, is_complete, headers)

    async def _stream_log(self, log: SelectedLog, offset: int, *, has_events: bool) -> ASGIApp:
        """Return a response that follows a log, or a 204 that stops a browser from reconnecting."""
        info = await self._read_log_info(log, offset)
        if has_events and info.is_complete and offset >= info.size:
            return Response(204, b"", ())

        async def stream(scope: Scope, receive: Receive, send: Send) -> None:
            sink: LogSink = PlainTextSink(scope, send, info.headers)
            if is_websocket(scope):
                sink = WebSocketSink(scope, send, self._cors, offset)
            elif has_events:
                sink = ServerSentEventSink(send, log.id, offset)
            chunks = self._reader.follow(log, offset)
            await send_log(chunks, sink, AsgiExchange(scope, receive, send), self._streams)

        return stream


def _parse_log_id(run_id: str, attempt: int) -> LogId:
    run = int(validate_run_id(run_id))
    _validate_range("attempt", attempt, 1, ATTEMPT_MAX)
    return LogId(run, attempt)


def _validate_range(name: str, value: int, minimum: int, maximum: int) -> None:
    if not minimum <= value <= maximum:
        raise Invalid(f"{name} must be between {minimum} and {maximum}", field=name)


def _parse_event_id(event_id: bytes) -> tuple[int, int]:
    """Parse the attempt and the offset from a `Last-Event-ID` header."""
    match = _EVENT_ID.fullmatch(event_id)
    if match is None:
        raise Invalid("last-event-id is not one of this stream", field="last-event-id")
    return int(match[1]), int(match[2])
