"""A complete response leaves with one write, and is the one that uvicorn would send."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, cast

import pytest
import uvicorn
from uvicorn.server import ServerState

from decube.serving.rest.transport.connection import respond_in_one_write
from decube.serving.rest.transport.protocol import BoundedHttpProtocol, ConnectionLimits

if TYPE_CHECKING:
    from decube.serving.rest.asgi import Scope

BODY = b'{"kind":"Status"}'
BOUNDS = ConnectionLimits(
    timeout_s=60.0,
    header_bytes_max=1024,
    connections_max=10,
    new_request_id=lambda: "1",
    streamed_suffixes=(),
)


class Written(asyncio.Transport):
    """A connection whose client accepts everything."""

    def __init__(self) -> None:
        super().__init__()
        self.pieces: list[bytes] = []
        self.is_closed = False

    def write(self, data: bytes | bytearray | memoryview) -> None:
        self.pieces.append(bytes(data))

    def get_write_buffer_size(self) -> int:
        return 0

    def is_closing(self) -> bool:
        return self.is_closed

    def close(self) -> None:
        self.is_closed = True

    def pause_reading(self) -> None: ...

    def resume_reading(self) -> None: ...


async def respond_to(request: bytes, *, at_once: bool, value: bytes = b"text") -> list[bytes]:
    """Return what the server writes for a request."""
    is_over = asyncio.Event()

    async def app(scope: dict[str, Any], _receive: object, send: Any) -> None:  # noqa: ANN401
        headers = [(b"content-length", b"%d" % len(BODY)), (b"x-value", value)]
        try:
            if not at_once or not respond_in_one_write(cast("Scope", scope), 201, headers, BODY):
                await send({"type": "http.response.start", "status": 201, "headers": headers})
                await send({"type": "http.response.body", "body": BODY})
        finally:
            is_over.set()

    config = uvicorn.Config(cast("Any", app), lifespan="off", log_config=None, access_log=False)
    config.load()
    transport = Written()
    protocol = BoundedHttpProtocol(BOUNDS, config, ServerState(), {})
    protocol.connection_made(transport)
    protocol.data_received(request)
    await is_over.wait()
    await asyncio.gather(*protocol.tasks)
    protocol.connection_lost(None)
    return transport.pieces


GET = b"GET / HTTP/1.1\r\nhost: a\r\n\r\n"


async def test_a_complete_response_is_written_at_once() -> None:
    (whole,) = await respond_to(GET, at_once=True)
    assert whole == b"".join(await respond_to(GET, at_once=False))


@pytest.mark.parametrize(
    "request_",
    [
        b"HEAD / HTTP/1.1\r\nhost: a\r\n\r\n",
        b"GET / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n",
        b"GET / HTTP/1.0\r\n\r\n",
    ],
)
async def test_uvicorn_sends_what_ends_differently(request_: bytes) -> None:
    assert await respond_to(request_, at_once=True) == await respond_to(request_, at_once=False)


async def test_a_value_cannot_add_a_header() -> None:
    written = b"".join(await respond_to(GET, at_once=True, value=b"a\r\nset-cookie: b"))
    assert b"set-cookie" not in written
