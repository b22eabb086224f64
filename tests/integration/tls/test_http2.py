"""HTTP/2: its requests look like those of HTTP/1.1, and its streams fail alone."""

from __future__ import annotations

import asyncio
import json
import ssl
from contextlib import asynccontextmanager
from dataclasses import replace
from typing import TYPE_CHECKING

import pytest
from h2 import events
from tests.integration.tls.test_rest import NOW
from tests.support.access.certificates import TestCa, listener_tls
from tests.support.api import ANY_PORT, WAIT_S_MAX
from tests.support.network.http2_client import Http2Connection, http2_connected

from decube.serving.certificate import ServerCertificate
from decube.serving.rest.streams import wait_for_disconnect
from decube.serving.rest.transport.connection import (
    abort_connection,
    allow_pause,
    is_disconnected,
    respond_in_one_write,
)
from decube.serving.rest.transport.listener import ConnectionLimits, HttpListener, ListenerOptions

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from decube.serving.rest.asgi import Receive, Scope, Send

LIMITS = ConnectionLimits(
    timeout_s=10 * WAIT_S_MAX, header_bytes_max=4096, connections_max=10, streamed_suffixes=()
)
HURRIED = replace(LIMITS, timeout_s=1.0)
CHUNK = b"x" * 10_000
GOAWAY_WITHOUT_ERROR = b"\0\0\x08\x07\0\0\0\0\0\x7f\xff\xff\xff\0\0\0\0"


class Application:
    """Responds as the path says."""

    def __init__(self) -> None:
        self.scopes: list[Scope] = []
        self.sent_bytes = 0
        self.disconnected = asyncio.Event()
        self.released = asyncio.Event()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        self.scopes.append(scope)
        match scope["path"]:
            case "/watch" | "/flood" | "/abort":
                await self._stream(scope, receive, send)
            case "/unreachable":
                await self._send_until_released(scope, send)
            case "/upgrade":
                await send({"type": "http.response.start", "status": 101, "headers": []})
                await wait_for_disconnect(receive)
            case "/injection":
                respond_in_one_write(scope, 200, [(b"x", b"a\r\nset-cookie: b")], b"")
            case "/held":
                await self.released.wait()
                respond_in_one_write(scope, 200, [], b"released")
            case _:
                body, message = b"", {"more_body": True}
                while message.get("more_body"):
                    body += (message := await receive()).get("body", b"")  # type: ignore[arg-type]
                respond_in_one_write(scope, 200, [], b"echo " + body)

    async def _stream(self, scope: Scope, receive: Receive, send: Send) -> None:
        headers = [(b"transfer-encoding", b"chunked"), (b"connection", b"keep-alive")]
        if scope["query_string"] == b"pager":
            allow_pause(scope, 600)
        await send({"type": "http.response.start", "status": 200, "headers": headers})
        await send({"type": "http.response.body", "body": b"first", "more_body": True})
        if scope["path"] == "/abort":
            abort_connection(scope)
        while scope["path"] == "/flood" and not is_disconnected(scope):
            await send({"type": "http.response.body", "body": CHUNK, "more_body": True})
            self.sent_bytes += len(CHUNK)
        await wait_for_disconnect(receive)
        self.disconnected.set()

    async def _send_until_released(self, scope: Scope, send: Send) -> None:
        abort_connection(scope)
        asyncio.get_running_loop().call_soon(self.released.set)
        while not self.released.is_set() and self.sent_bytes < 1_000_000:
            await send({"type": "http.response.body", "body": CHUNK, "more_body": True})
            self.sent_bytes += len(CHUNK)
        self.disconnected.set()

    async def wait_until_disconnected(self) -> None:
        async with asyncio.timeout(WAIT_S_MAX):
            await self.disconnected.wait()


Served = tuple[Application, Http2Connection, HttpListener]


@asynccontextmanager
async def serving(
    directory: Path, limits: ConnectionLimits = LIMITS, keep_alive_s: float = 10 * WAIT_S_MAX
) -> AsyncIterator[Served]:
    ca, app = TestCa(directory), Application()
    certificate = ServerCertificate(listener_tls(ca.issue("server")), NOW)
    options = ListenerOptions(
        listen=ANY_PORT, limits=limits, certificate=certificate, keep_alive_s=keep_alive_s
    )
    listener = HttpListener(app, options)
    port = (await listener.start()).port
    try:
        async with http2_connected(port, ssl.create_default_context(cafile=ca.ca_file)) as client:
            yield app, client, listener
    finally:
        app.released.set()
        await listener.stop(WAIT_S_MAX)


@pytest.fixture
async def served(tmp_path: Path) -> AsyncIterator[Served]:
    async with serving(tmp_path) as served:
        yield served


async def test_a_request_has_a_host_and_one_cookie_header(served: Served) -> None:
    app, client, _ = served
    response = await client.get("/a%20b?c=d", ("cookie", "a=1"), ("cookie", "b=2"))
    assert (response.status, response.body) == (200, b"echo ")
    assert b"date" in response.headers
    (scope,) = app.scopes
    assert (scope["http_version"], scope["scheme"]) == ("2", "https")
    assert (scope["path"], scope["raw_path"], scope["query_string"]) == ("/a b", b"/a%20b", b"c=d")
    assert sorted(scope["headers"]) == [(b"cookie", b"a=1; b=2"), (b"host", b"localhost:1")]


async def test_a_target_may_have_characters_that_curl_does_not_encode(served: Served) -> None:
    """The stream was reset, although HTTP/1.1 accepts them."""
    app, client, _ = served
    assert (await client.get('/<a>?filter=size>"1`')).status == 200
    (scope,) = app.scopes
    assert (scope["path"], scope["query_string"]) == ("/<a>", b"filter=size%3E%221%60")


async def test_bodies_can_be_larger_than_windows_and_buffers(served: Served) -> None:
    _, client, _ = served
    stream = client.open("/", ("expect", "100-continue"), method="POST", has_body=True)
    await client.until(lambda: stream.may_continue)
    for _ in range(60):
        await client.until(lambda: client.h2.local_flow_control_window(stream.id) >= len(CHUNK))
        client.h2.send_data(stream.id, CHUNK)
    client.h2.end_stream(stream.id)
    assert (await client.finish(stream)).body == b"echo " + CHUNK * 60


async def test_the_response_to_head_has_no_body(served: Served) -> None:
    response = await served[1].get("/", method="HEAD")
    assert (response.status, response.body, response.is_complete) == (200, b"", True)


@pytest.mark.parametrize("ends_connection", [False, True])
async def test_a_handler_learns_that_its_client_is_gone(
    served: Served, *, ends_connection: bool
) -> None:
    app, client, _ = served
    watch = client.open("/watch")
    await client.until(lambda: watch.body)
    assert watch.headers.keys() == {b":status", b"date"}
    if ends_connection:
        client.writer.transport.abort()
    else:
        client.h2.reset_stream(watch.id)
        client.flush()
    await app.wait_until_disconnected()


async def test_an_abort_resets_only_its_stream_after_its_bytes(served: Served) -> None:
    _, client, _ = served
    watch, aborted = client.open("/watch"), await client.get("/abort")
    assert (aborted.body, aborted.is_reset, aborted.is_complete) == (b"first", True, False)
    assert (await client.get("/")).status == 200
    assert not watch.is_reset


async def test_an_unread_stream_holds_up_only_its_handler(served: Served) -> None:
    app, client, _ = served
    flood = client.open("/flood")
    flood.is_read = False
    await client.until(lambda: len(flood.body) == 65_535)
    for _ in range(20):
        assert (await client.get("/")).status == 200
    assert app.sent_bytes < 400_000
    client.h2.increment_flow_control_window(1_000_000, flood.id)
    await client.until(lambda: len(flood.body) > 1_000_000)


async def test_a_response_without_a_client_lets_other_tasks_run(served: Served) -> None:
    app, client, _ = served
    await client.get("/unreachable")
    await app.wait_until_disconnected()
    assert app.sent_bytes < 100_000


async def test_stalled_streams_time_out_alone(tmp_path: Path) -> None:
    async with serving(tmp_path, HURRIED) as (app, client, _):
        pager = client.open("/flood?pager")
        pager.is_read = False
        await client.until(lambda: len(pager.body) == 65_535)
        watch, flood = client.open("/watch"), client.open("/flood")
        flood.is_read = False
        unfinished = await client.finish(client.open("/", method="POST", has_body=True))
        assert (unfinished.status, json.loads(unfinished.body)["error"]["code"]) == (408, "timeout")
        assert (await client.finish(flood)).is_reset
        await app.wait_until_disconnected()
        assert (await client.get("/")).status == 200
        assert not watch.is_reset
        assert not pager.is_reset


@pytest.mark.parametrize(
    ("path", "status", "code"), [("/" + "x" * 5000, 431, "too_large"), ("/upgrade", 400, "invalid")]
)
async def test_errors_have_the_common_shape(
    served: Served, path: str, status: int, code: str
) -> None:
    response = await served[1].get(path)
    assert (response.status, json.loads(response.body)["error"]["code"]) == (status, code)
    assert len(response.headers[b"x-request-id"]) == 24


async def test_a_value_cannot_add_a_header(served: Served) -> None:
    response = await served[1].get("/injection")
    assert (response.status, b"set-cookie" in response.headers) == (500, False)


async def test_reset_requests_count_until_their_handlers_end(served: Served) -> None:
    app, client, _ = served
    for _ in range(10):
        streams = [client.open("/held") for _ in range(99)]
        await client.get("/")
        for stream in streams:
            client.h2.reset_stream(stream.id)
    held = [client.open("/held") for _ in range(10)]
    assert (await client.get("/")).is_reset
    app.released.set()
    assert (await client.finish(held[-1])).status == 200
    assert (await client.get("/")).status == 200


async def test_a_ping_gets_a_response(served: Served) -> None:
    _, client, _ = served
    client.h2.ping(b"12345678")
    await client.until(lambda: client.has_received(events.PingAckReceived))


async def test_an_idle_connection_is_closed_after_a_goaway(tmp_path: Path) -> None:
    async with serving(tmp_path, keep_alive_s=0.1) as (_, client, _), asyncio.timeout(WAIT_S_MAX):
        client.open("/")
        assert GOAWAY_WITHOUT_ERROR in await client.reader.read()


async def test_a_stop_sends_a_goaway_and_finishes_running_requests(served: Served) -> None:
    app, client, listener = served
    client.open("/held")
    await client.get("/")
    stopping = asyncio.create_task(listener.stop(10 * WAIT_S_MAX))
    # As bytes, because the library rejects all frames after a GOAWAY.
    async with asyncio.timeout(WAIT_S_MAX):
        await client.reader.readuntil(GOAWAY_WITHOUT_ERROR)
        app.released.set()
        assert b"released" in await client.reader.read()
        await stopping
