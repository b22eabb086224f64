"""The body of a watch: JSON lines until the client disconnects or the server stops.

    {"type":"ADDED","resource_version":"7","pod":{...}}       also MODIFIED, DELETED
    {"type":"BOOKMARK","resource_version":"9"}                resume from 9
    {"type":"ERROR","error":{"code":"compacted",...}}         the last line

A watch without `resource_version` starts with the existing pods as ADDED and one BOOKMARK. It can
be resumed only after that. Each chunk contains complete revisions. An idle watch gets a BOOKMARK
every `bookmark_interval_s`, so that proxies do not close the connection.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, Literal

import msgspec
import structlog

from decube.api.pods.bodies import BookmarkLine, PodChangeLine
from decube.api.pods.types import Pod, view_of
from decube.kit.errors import DecubeError, Internal
from decube.kit.tasks import cancel_and_wait
from decube.serving.rest.errors import ErrorDetail, error_detail
from decube.serving.rest.responses import NDJSON, STREAMED
from decube.serving.rest.streams import wait_for_disconnect

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from contextlib import AbstractAsyncContextManager

    from decube.objects.watch import ObjectEvent, ObjectEventBatch
    from decube.serving.rest.asgi import Receive, Scope, Send
    from decube.serving.rest.routing import RestStreams

_log = structlog.get_logger("decube.api.rest")
_encode_lines = msgspec.json.Encoder(enc_hook=str).encode_lines
_HEADERS = (NDJSON, (b"cache-control", b"no-store"), STREAMED)
_OK = 200
_INTERNAL_ERROR = Internal("internal error: see the server's log")


class ErrorLine(msgspec.Struct, frozen=True):
    """The last line of a watch that fails."""

    type: Literal["ERROR"]
    error: ErrorDetail


class WatchStream:
    """The response to a watch. An error before it starts is raised; a later one is an ERROR line.

    `start_version` is the resource version after which the watch starts, or None.
    """

    def __init__(
        self,
        watch: AbstractAsyncContextManager[AsyncIterator[ObjectEventBatch[Pod]]],
        start_version: str | None,
        streams: RestStreams,
    ) -> None:
        self._watch = watch
        self._streams = streams
        self._interval_s = streams.bookmark_interval_s
        self._sent_version = start_version
        self._last_write_s = 0.0

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Open the watch and send its lines."""
        async with self._watch as changes:
            await send({"type": "http.response.start", "status": _OK, "headers": _HEADERS})
            drain = self._streams.drain
            interrupts: set[asyncio.Future[Any]] = {
                asyncio.create_task(wait_for_disconnect(receive), name="watch-client-gone"),
                asyncio.create_task(drain.wait_until_begun(), name="watch-drain"),
                self._streams.revocation_of(scope),
            }
            try:
                await self._stream_events(changes, interrupts, send)
            except DecubeError as error:
                await self._write_lines(send, [ErrorLine("ERROR", error_detail(error))])
            except Exception:  # noqa: BLE001 - the status was already sent
                _log.exception("watch failed")
                await self._write_lines(send, [ErrorLine("ERROR", error_detail(_INTERNAL_ERROR))])
            finally:
                await cancel_and_wait(*interrupts)
            await send({"type": "http.response.body", "body": b"", "more_body": False})

    async def _stream_events(
        self,
        changes: AsyncIterator[ObjectEventBatch[Pod]],
        interrupts: set[asyncio.Future[Any]],
        send: Send,
    ) -> None:
        """Send lines until one of `interrupts` is done.

        A bookmark never cancels the pending read.
        """
        self._last_write_s = _now_s()
        next_batch = asyncio.ensure_future(anext(changes, None))
        try:
            while True:
                done, _ = await asyncio.wait(
                    {next_batch, *interrupts},
                    timeout=self._interval_s,
                    return_when=asyncio.FIRST_COMPLETED,
                )
                if done & interrupts:
                    # Raises the reason if the user may not read any more.
                    await self._write_lines(send, [])
                    return
                if next_batch in done:
                    batch = next_batch.result()
                    if batch is None:
                        return
                    lines = self._encode_event_lines(batch)
                    next_batch = asyncio.ensure_future(anext(changes, None))
                else:
                    lines = self._bookmark_if_due()
                if lines:
                    await self._write_lines(send, lines)
        finally:
            await cancel_and_wait(next_batch)

    def _encode_event_lines(self, batch: ObjectEventBatch[Pod]) -> list[msgspec.Struct]:
        lines: list[msgspec.Struct] = [_encode_json_line(change) for change in batch.changes]
        if batch.resource_version is None:
            return lines
        ends_initial_list = self._sent_version is None
        self._sent_version = str(batch.resource_version)
        if ends_initial_list:
            return [*lines, BookmarkLine("BOOKMARK", self._sent_version)]
        return lines or self._bookmark_if_due()

    def _bookmark_if_due(self) -> list[msgspec.Struct]:
        if self._sent_version is None or _now_s() - self._last_write_s < self._interval_s:
            return []
        return [BookmarkLine("BOOKMARK", self._sent_version)]

    async def _write_lines(self, send: Send, lines: list[msgspec.Struct]) -> None:
        self._last_write_s = _now_s()
        body = _encode_lines(lines)
        await send({"type": "http.response.body", "body": body, "more_body": True})


def _encode_json_line(change: ObjectEvent[Pod]) -> PodChangeLine:
    view = view_of(change.item)
    return PodChangeLine(change.type.value, view.resource_version, view)


def _now_s() -> float:
    return asyncio.get_running_loop().time()
