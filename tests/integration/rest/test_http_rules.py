"""Rules of RFC 9110 and RFC 9112 that only requests written by hand can test."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from tests.integration.rest.test_pods import PODS, create
from tests.support.network.http1 import connected

if TYPE_CHECKING:
    from tests.support.api import RestApi

HOST = b"Host: localhost\r\n"
JSON = b"Content-Type: application/json\r\n"
HEALTH = b"GET /health HTTP/1.1\r\n" + HOST
POST = b"POST /api/v1/pods HTTP/1.1\r\n" + HOST
LAST = HEALTH + b"Connection: close\r\n\r\n"


async def test_http_1_1_needs_exactly_one_host(api: RestApi) -> None:
    """A request without `Host`, or with two, got a response."""
    for hosts in (b"", HOST * 2, b"Host: localhost, localhost\r\n", b"Host: a@localhost\r\n"):
        async with connected(api) as client:
            await client.send(b"GET /health HTTP/1.1\r\n" + hosts + b"\r\n")
            status, error = await client.error()
            assert (status, error["code"]) == (400, "invalid")
            assert "host" in error["message"]
    async with connected(api) as client:
        await client.send(b"GET /health HTTP/1.0\r\n\r\n")
        assert (await client.response())[0] == 200


async def test_an_absolute_target_replaces_the_host(api: RestApi) -> None:
    """The host of `http://host/path` was ignored, also by the check of foreign names."""
    for target, status in (
        (b"http://localhost/health", 200),
        (b"HTTP://localhost:8080", 200),
        (b"http://localhost?x=1", 400),
        (b"http://evil.example/health", 421),
    ):
        async with connected(api) as client:
            await client.send(b"GET " + target + b" HTTP/1.1\r\n" + HOST + b"\r\n")
            assert (await client.response())[0] == status


async def test_a_target_may_have_characters_that_curl_does_not_encode(api: RestApi) -> None:
    """They got a 400 for a malformed request, which earlier releases did not send."""
    body = b'{"value": "<>' + b"x" * 20_000 + b'"}'
    head = HOST + b"Content-Type: application/json\r\nContent-Length: %d\r\n\r\n" % len(body)
    async with connected(api) as client:
        await client.send(b'PUT /api/v1/key?key=<"a`> HTTP/1.1\r\n' + head + body)
        assert (await client.response())[0] < 300
        await client.send(b'GET /api/v1/keys?prefix=<" HTTP/1.1\r\n' + HOST + b"\r\n")
        status, _, listed = await client.response()
    assert status == 200
    assert b'"<\\"a`>"' in listed


async def test_a_watch_of_http_1_0_is_not_chunked(api: RestApi) -> None:
    """HTTP/1.0 has no chunks: the client saw their lengths between the JSON lines."""
    await create(api, "a")
    async with connected(api) as client:
        await client.send(b"GET /api/v1/pods?watch=true HTTP/1.0\r\n\r\n")
        head = await client.reader.readuntil(b"\r\n\r\n")
        assert b"transfer-encoding" not in head
        assert b"connection: close" in head
        lines = [json.loads(await client.reader.readline()) for _ in range(2)]
        assert [line["type"] for line in lines] == ["ADDED", "BOOKMARK"]
        await api.server.stop()
        assert await client.rest() == b""


async def test_a_body_that_cannot_be_accepted_is_rejected_before_it_is_sent(api: RestApi) -> None:
    """The server asked for the body although its headers were already wrong."""
    for headers, status in (
        (b"Content-Type: text/plain\r\nContent-Length: 10\r\n", 415),
        (JSON + b"Content-Length: 99999999\r\n", 413),
    ):
        async with connected(api) as client:
            await client.send(POST + headers + b"Expect: 100-continue\r\n\r\n")
            actual_status, fields, _ = await client.response()
            assert (actual_status, fields["connection"]) == (status, "close")
            assert await client.is_closed()


async def test_a_client_that_expects_100_continue_gets_it(api: RestApi) -> None:
    async with connected(api) as client:
        await client.send(POST + JSON + b"Content-Length: 12\r\nExpect: 100-continue\r\n\r\n")
        assert (await client.response())[0] == 100
        await client.send(b'{"name":"a"}')
        assert (await client.response())[0] == 201
        await client.send(HEALTH + b"\r\n")
        assert (await client.response())[0] == 200


async def test_unsupported_framing_is_rejected(api: RestApi) -> None:
    """A gzip transfer coding was ignored, and chunks were accepted from HTTP/1.0."""
    for sent, status in (
        (POST + JSON + b"Transfer-Encoding: gzip, chunked\r\n\r\n0\r\n\r\n", 501),
        (
            POST.replace(b"1.1", b"1.0") + JSON + b"Transfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
            400,
        ),
        (HEALTH.replace(b"1.1", b"2.0") + b"\r\n", 505),
        (b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", 505),
    ):
        async with connected(api) as client:
            await client.send(sent)
            actual_status, fields, _ = await client.response()
            assert actual_status == status
            assert "date" in fields
            assert await client.is_closed()


async def test_a_malformed_request_is_rejected_with_the_cause(api: RestApi) -> None:
    for sent, reason in (
        (HEALTH + b"X: a\r\n b\r\n\r\n", "invalid HTTP header"),
        (POST + b"Content-Length: 2\r\nContent-Length: 3\r\n\r\n{}", "content-length"),
        (POST + b"Transfer-Encoding: gzip\r\n\r\n", "transfer-encoding"),
    ):
        async with connected(api) as client:
            await client.send(sent)
            status, error = await client.error()
            assert status == 400
            assert reason in error["message"]


async def test_a_request_with_two_framings_is_the_last_of_its_connection(api: RestApi) -> None:
    """A proxy may have used the length, so what follows the chunks is not a request."""
    framings = b"Content-Length: 90\r\nTransfer-Encoding: chunked\r\n\r\n"
    async with connected(api) as client:
        await client.send(POST + JSON + framings + b'c\r\n{"name":"a"}\r\n0\r\n\r\n' + LAST)
        status, fields, _ = await client.response()
        assert (status, fields["connection"]) == (201, "close")
        assert await client.rest() == b""


async def test_an_upgrade_is_ignored(api: RestApi) -> None:
    """Java's client asks for HTTP/2 first. The request after that was lost."""
    upgrade = b"Connection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\nHTTP2-Settings: AAMAAAB\r\n"
    body = JSON + b"Content-Length: 12\r\n\r\n" + b'{"name":"a"}'
    async with connected(api) as client:
        await client.send(HEALTH + upgrade + b"\r\n" + POST + upgrade + body + LAST)
        assert [(await client.response())[0] for _ in range(3)] == [200, 201, 200]


async def test_an_error_does_not_overtake_earlier_responses(api: RestApi) -> None:
    """The 400 for a malformed request was sent first, as if it belonged to the one before."""
    async with connected(api) as client:
        await client.send(HEALTH + b"\r\n" + b"garbage\r\n\r\n")
        assert [(await client.response())[0] for _ in range(2)] == [200, 400]
        assert await client.is_closed()


async def test_repeated_header_lines_are_one_list(api: RestApi) -> None:
    """Only the first line of `If-Match` counted."""
    version = (await create(api, "a"))["resource_version"].encode()
    path = f"DELETE {PODS}/a HTTP/1.1\r\n".encode()
    async with connected(api) as client:
        await client.send(path + HOST + b'If-Match: "999"\r\nIf-Match: "' + version + b'"\r\n\r\n')
        assert (await client.response())[0] == 200
        await client.send(POST + JSON * 2 + b"Content-Length: 2\r\n\r\n{}")
        status, error = await client.error()
        assert (status, error["details"]["field"]) == (400, "content-type")


async def test_options_of_the_server_names_all_methods(api: RestApi) -> None:
    async with connected(api) as client:
        await client.send(b"OPTIONS * HTTP/1.1\r\n" + HOST + b"\r\n")
        status, fields, _ = await client.response()
        assert (status, fields["allow"]) == (204, "GET, HEAD, POST, PUT, DELETE, OPTIONS")
