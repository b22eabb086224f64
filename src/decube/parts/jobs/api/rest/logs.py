"""Bodies of the routes of logs."""

from __future__ import annotations

import asyncio
import re
from typing import TYPE_CHECKING, Final, NamedTuple, cast

import msgspec
from litestar import get, post, put
from litestar.params import RawBody
from litestar.types import ASGIApp, Scope

from decube.access.users import EXECUTORS
from decube.kit.errors import DecubeError, Invalid
from decube.model.names import shown
from decube.parts.jobs.api.rest.log_responses import (
    AsgiExchange,
    ByteRange,
    PlainTextSink,
    RangeResponse,
    ServerSentEventSink,
    WebSocketSink,
    parse_range,
    send_log,
)
from decube.parts.jobs.logs.blocks import LogId
from decube.parts.jobs.protocol import LogAppends, LogOutcome, LogOutcomes
from decube.parts.jobs.runs.ids import validate_run_id
from decube.serving.rest.access import user_of
from decube.serving.rest.bodies import BodyReader
from decube.serving.rest.headers import headers_of
from decube.serving.rest.parameters import read_query
from decube.serving.rest.permissions import needs
from decube.serving.rest.queries import read_boolean
from decube.serving.rest.responses import Response, json_response
from decube.serving.rest.websocket import is_websocket

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from litestar.handlers import HTTPRouteHandler
    from litestar.types import Receive, Send

    from decube.parts.jobs.api.rest.log_responses import LogSink
    from decube.parts.jobs.logs.reader import SelectedLog
    from decube.parts.jobs.logs.service import LogService
    from decube.parts.jobs.protocol import LogAppend
    from decube.serving.rest.cors import Cors
    from decube.serving.rest.responses import Header
    from decube.serving.rest.routes import RestStreams
LOG_PATH: Final = "/api/v1/runs/{id:str}/log"
BATCH_PATH: Final = "/api/v1/executors/{name:str}/logs"
READ_PARAMETERS: Final = ("attempt", "offset", "limit", "tail", "follow")
APPEND_PARAMETERS: Final = ("attempt", "offset", "end")
ATTEMPT_MAX: Final = 1_000_000
OFFSET_MAX: Final = 1 << 53
_DIGITS_MAX: Final = 18
_EVENT_ID: Final = re.compile(rb"([0-9]{1,7}):([0-9]{1,16})")
_appends = BodyReader(LogAppends)


class LogAppended(msgspec.Struct, frozen=True):
    """The answer to an append: the offset of the next one."""

    offset: int


# MERGED The routes of logs: `/api/v1/runs/{id}/log`.

_OK, _NO_CONTENT, _PARTIAL, _BEYOND = 200, 204, 206, 416


class _Facts(NamedTuple):
    """The length of a log, whether it is complete, and the headers that say so."""

    size: int
    is_complete: bool
    headers: tuple[Header, ...]


class LogRoutes:
    """Request handlers. `check_user` raises if a request may not use jobs at all."""

    def __init__(
        self,
        logs: LogService,
        streams: RestStreams,
        cors: Cors,
        check_user: Callable[[Scope], object],
    ) -> None:
        self._logs = logs
        self._streams = streams
        self._cors = cors
        self._check_user = check_user

    def handlers(self) -> list[HTTPRouteHandler]:
        """Return what the application routes to."""
        work = needs("update", "executors/work", name="name")
        return [
            get(LOG_PATH, opt=needs("get", "runs/log", name="id"))(self.get_log),
            put(LOG_PATH, opt=needs("update", "runs/log", name="id"))(self.append_log),
            post(BATCH_PATH, status_code=_OK, opt=work)(self.append_logs),
        ]

    async def append_log(self, scope: Scope, body: RawBody) -> ASGIApp:
        """Append the next bytes."""
        self._check_user(scope)
        parameters = read_query(scope, APPEND_PARAMETERS)
        log = LogId(_run(scope), _number(parameters, "attempt", ATTEMPT_MAX, least=1))
        offset = _number(parameters, "offset", OFFSET_MAX)
        is_end = read_boolean(parameters, "end")
        following = await self._logs.writer.append(log, offset, body, is_end=is_end)
        return json_response(_OK, LogAppended(following))

    async def append_logs(self, scope: Scope, body: RawBody) -> ASGIApp:
        """Append to many logs."""
        self._check_user(scope)
        read_query(scope, ())
        appends = _appends.read(scope, body).appends
        # Others were granted the work of all executors.
        is_executor = EXECUTORS in user_of(scope).groups
        executor = scope["path_params"]["name"] if is_executor else ""
        outcomes = await asyncio.gather(*(self._append(one, executor) for one in appends))
        return json_response(_OK, LogOutcomes(tuple(outcomes)))

    async def _append(self, wanted: LogAppend, executor: str) -> LogOutcome:
        """Append to one log; an error does not affect the others."""
        try:
            log = LogId(int(validate_run_id(wanted.run)), wanted.attempt)
            _check_range("attempt", wanted.attempt, 1, ATTEMPT_MAX)
            _check_range("offset", wanted.offset, 0, OFFSET_MAX)
            following = await self._logs.writer.append(
                log, wanted.offset, wanted.content, is_end=wanted.end, executor=executor
            )
        except DecubeError as error:
            offset = error.details.get("offset", wanted.offset)
            return LogOutcome(cast("int", offset), error.code, error.message)
        return LogOutcome(following)

    async def get_log(self, scope: Scope) -> ASGIApp:
        """Read a log, or follow it."""
        self._check_user(scope)
        parameters = read_query(scope, READ_PARAMETERS)
        run = str(_run(scope))
        headers = headers_of(scope)
        attempt = _number(parameters, "attempt", ATTEMPT_MAX)
        offset = _number(parameters, "offset", OFFSET_MAX)
        has_events = b"text/event-stream" in headers.get(b"accept", b"")
        last_event = headers.get(b"last-event-id", b"") if has_events else b""
        if last_event:
            attempt, offset = _read_event_id(last_event)
        selected = await self._logs.reader.select(run, attempt)
        if "tail" in parameters and not last_event:
            if "offset" in parameters:
                raise Invalid("offset cannot be combined with tail", field="tail")
            lines = _number(parameters, "tail", OFFSET_MAX)
            offset = await self._logs.reader.offset_of_tail(selected.id, lines)
        if has_events or is_websocket(scope) or read_boolean(parameters, "follow"):
            if "limit" in parameters:
                raise Invalid("limit cannot be combined with follow", field="limit")
            return await self._following(selected, offset, has_events=has_events)
        facts = await self._facts(selected, offset)
        limit = _number(parameters, "limit", OFFSET_MAX) if "limit" in parameters else facts.size
        part = ByteRange(min(offset, facts.size), min(offset + limit, facts.size))
        if "offset" in parameters or "limit" in parameters or "tail" in parameters:
            return self._answer(selected, part, _OK, facts.headers)
        return self._range(selected, headers.get(b"range", b""), facts)

    def _range(self, selected: SelectedLog, wanted: bytes, facts: _Facts) -> ASGIApp:
        """Return the part that the header `Range` names, or everything."""
        part = parse_range(wanted, facts.size)
        if part is None:
            return self._answer(selected, ByteRange(0, facts.size), _OK, facts.headers)
        if part.start >= part.end:
            return Response(_BEYOND, b"", ((b"content-range", b"bytes */%d" % facts.size),))
        place = b"bytes %d-%d/%d" % (part.start, part.end - 1, facts.size)
        return self._answer(selected, part, _PARTIAL, (*facts.headers, (b"content-range", place)))

    def _answer(
        self, selected: SelectedLog, part: ByteRange, status: int, headers: tuple[Header, ...]
    ) -> ASGIApp:
        chunks = self._logs.reader.chunks(selected.id, *part)
        return RangeResponse(chunks, part, status, headers)

    async def _facts(self, selected: SelectedLog, offset: int) -> _Facts:
        size, is_complete = await self._logs.reader.state(selected.id)
        is_complete = is_complete or selected.is_attempt_over
        return _Facts(
            size,
            is_complete,
            (
                (b"decube-log-attempt", b"%d" % selected.id.attempt),
                (b"decube-log-offset", b"%d" % offset),
                (b"decube-log-size", b"%d" % size),
                (b"decube-log-complete", b"true" if is_complete else b"false"),
                (b"decube-run-over", b"true" if selected.is_run_over else b"false"),
            ),
        )

    async def _following(self, selected: SelectedLog, offset: int, *, has_events: bool) -> ASGIApp:
        """Return a stream, or a 204, which ends the attempts of a browser to connect again."""
        facts = await self._facts(selected, offset)
        if has_events and facts.is_complete and offset >= facts.size:
            return Response(_NO_CONTENT, b"", ())

        async def stream(scope: Scope, receive: Receive, send: Send) -> None:
            sink: LogSink = PlainTextSink(scope, send, facts.headers)
            if is_websocket(scope):
                sink = WebSocketSink(scope, send, self._cors, offset)
            elif has_events:
                sink = ServerSentEventSink(send, selected.id, offset)
            chunks = self._logs.reader.follow(selected.id, offset)
            await send_log(chunks, sink, AsgiExchange(scope, receive, send), self._streams)

        return stream


def _run(scope: Scope) -> int:
    return int(validate_run_id(scope["path_params"]["id"]))


def _number(parameters: Mapping[str, str], name: str, most: int, *, least: int = 0) -> int:
    """Read a number; absent is 0."""
    text = parameters.get(name, "0")
    if not (text.isascii() and text.isdigit() and len(text) < _DIGITS_MAX):
        raise Invalid(f"{name} {shown(text)} is not a number", field=name)
    _check_range(name, int(text), least, most)
    return int(text)


def _check_range(name: str, value: int, least: int, most: int) -> None:
    if not least <= value <= most:
        raise Invalid(f"{name} must be between {least} and {most}", field=name)


def _read_event_id(text: bytes) -> tuple[int, int]:
    """Read the attempt and the offset from the id of an event."""
    found = _EVENT_ID.fullmatch(text)
    if found is None:
        raise Invalid("last-event-id is not one of this stream", field="last-event-id")
    return int(found[1]), int(found[2])
