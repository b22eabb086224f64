"""The stream of a page: JSON lines until it is closed, or the server stops.

{"type":"CHANGED","resources":["leases"]}
{"type":"STATE","time":"...","state":{...}}
"""

from __future__ import annotations

from contextlib import aclosing
from typing import TYPE_CHECKING, Final

import msgspec
import structlog

from decube.kit.errors import DecubeError
from decube.parts.web.live import ChangedLine, LiveUpdates, StateLine
from decube.serving.rest.asgi import ASGIApp, Scope
from decube.serving.rest.permissions import needs
from decube.serving.rest.responses import NDJSON, STREAMED
from decube.serving.rest.routing import RestStreams, get
from decube.serving.rest.streams import until_stream_ends

if TYPE_CHECKING:
    from decube.serving.rest.asgi import Receive, Send


_HEADERS: Final = (NDJSON, (b"cache-control", b"no-store"), STREAMED)
_encode_lines = msgspec.json.Encoder().encode_lines
_log = structlog.get_logger("decube.api.rest")


class LiveRoutes:
    """The handler of the stream that keeps the web page up to date."""

    def __init__(self, live: LiveUpdates, streams: RestStreams) -> None:
        self._live = live
        self._streams = streams

    @get(
        "/api/v1/live",
        needs("get", "nodeinfo"),
        response={"application/x-ndjson": {"anyOf": [StateLine, ChangedLine]}},
    )
    async def follow_server(self) -> ASGIApp:
        """Follow the state of the server, and which lists changed.

        An endless stream of JSON lines: `STATE` at most once a second, and `CHANGED` with the names
        of the lists to read again.
        """
        return self._stream

    async def _stream(self, scope: Scope, receive: Receive, send: Send) -> None:  # noqa: ARG002
        await send({"type": "http.response.start", "status": 200, "headers": _HEADERS})
        revocation = self._streams.revocation_of(scope)
        try:
            with until_stream_ends(scope, self._streams.drain, revocation):
                async with aclosing(self._live.lines()) as lines:
                    async for line in lines:
                        body = _encode_lines([line])
                        await send({"type": "http.response.body", "body": body, "more_body": True})
        except DecubeError:
            # The user may not read any more. The page reconnects and gets the error.
            pass
        except Exception:  # noqa: BLE001 - the status was already sent
            _log.exception("a stream for the web page failed")
        finally:
            revocation.cancel()
        await send({"type": "http.response.body", "body": b"", "more_body": False})
