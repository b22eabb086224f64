"""An endless response of JSON lines."""

from __future__ import annotations

from contextlib import aclosing
from typing import TYPE_CHECKING, Final

import msgspec
import structlog

from decube.kit.errors import DecubeError
from decube.serving.rest.responses import NDJSON, STREAMED
from decube.serving.rest.streams import until_stream_ends

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator

    from decube.serving.rest.asgi import ASGIApp, Receive, Scope, Send
    from decube.serving.rest.routing import RestStreams

_HEADERS: Final = (NDJSON, (b"cache-control", b"no-store"), STREAMED)
_log = structlog.get_logger("decube.api.rest")


def json_lines_response(streams: RestStreams, lines: AsyncGenerator[object]) -> ASGIApp:
    """Stream `lines` until the client disconnects or loses its access, or the server stops."""

    async def respond(scope: Scope, _: Receive, send: Send) -> None:
        await send({"type": "http.response.start", "status": 200, "headers": _HEADERS})
        revocation = streams.revocation_of(scope)
        try:
            with until_stream_ends(scope, streams.drain, revocation):
                async with aclosing(lines):
                    async for line in lines:
                        body = msgspec.json.encode(line) + b"\n"
                        await send({"type": "http.response.body", "body": body, "more_body": True})
        except DecubeError:
            pass  # A user who has lost access gets the error on the next request.
        except Exception:  # noqa: BLE001 - the status was already sent
            _log.exception("a stream failed", path=scope["path"])
        finally:
            revocation.cancel()
        await send({"type": "http.response.body", "body": b"", "more_body": False})

    return respond
