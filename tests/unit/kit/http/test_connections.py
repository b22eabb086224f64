"""The blocking connection, against the standard library's server and against raw bytes."""

from __future__ import annotations

import socket
import ssl
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from typing import TYPE_CHECKING

import pytest
from tests.support.access.certificates import TestCa
from tests.support.network.http_server import responding
from tests.support.waiting import WAIT_S_MAX

from decube.client.tls import insecure_tls_context
from decube.kit.http.connections import BlockingConnection
from decube.kit.http.messages import HEAD_BYTES_MAX, MalformedMessage
from decube.kit.net.addresses import parse_address

if TYPE_CHECKING:
    from collections.abc import Iterator
    from http.server import BaseHTTPRequestHandler
    from pathlib import Path

CHUNKED = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"


@contextmanager
def connected() -> Iterator[tuple[BlockingConnection, socket.socket]]:
    """Yield a connection and the server's end of it."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        connection = BlockingConnection(*listener.getsockname(), timeout_s=WAIT_S_MAX)
        connection.connect()
        with closing(connection), listener.accept()[0] as server:
            yield connection, server


def chunk(content: bytes) -> bytes:
    return b"%x\r\n%s\r\n" % (len(content), content)


def test_another_implementation_understands_the_request() -> None:
    def echo(request: BaseHTTPRequestHandler) -> None:
        body = request.rfile.read(int(request.headers["Content-Length"]))
        request.send_response(201)
        request.send_header("X-Seen", f"{request.path} {request.headers['Host']}")
        request.end_headers()
        request.wfile.write(body)

    body = bytes(range(256)) * 1000
    with responding(echo) as url:
        address = parse_address(url.removeprefix("http://"))
        with closing(BlockingConnection(address.host, address.port, timeout_s=WAIT_S_MAX)) as sent:
            response = sent.request("POST", "/a?b=c", body)
            assert (response.status, response.headers["x-seen"]) == (201, f"/a?b=c {address}")
            assert response.read() == body


def test_a_line_is_returned_before_the_next_one_is_complete() -> None:
    with connected() as (connection, server):
        server.sendall(CHUNKED + chunk(b"first\n\nsec"))
        lines = connection.request("GET", "/").lines()
        assert next(lines) == b"first"
        server.sendall(chunk(b"ond\nlast") + chunk(b""))
        assert list(lines) == [b"second", b"last"]


def test_interim_responses_are_skipped_and_204_has_no_body() -> None:
    with connected() as (connection, server):
        server.sendall(b"HTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.1 204 No Content\r\n\r\n")
        response = connection.request("DELETE", "/")
        assert (response.status, response.read()) == (204, b"")


def test_a_limited_read_does_not_wait_for_the_rest() -> None:
    with connected() as (connection, server):
        server.sendall(CHUNKED + chunk(b"abcdef"))
        assert connection.request("GET", "/").read(4) == b"abcd"


def test_the_response_to_a_body_that_the_server_did_not_read_is_returned() -> None:
    with connected() as (connection, server):

        def pieces() -> Iterator[bytes]:
            server.sendall(b"HTTP/1.1 413 Too Large\r\nContent-Length: 3\r\n\r\nwhy")
            server.close()
            yield from [bytes(1 << 20)] * 100

        response = connection.request("PUT", "/", pieces(), {"Content-Length": str(100 << 20)})
        assert (response.status, response.read()) == (413, b"why")


def test_the_response_to_an_unread_body_is_returned_with_tls_too(tmp_path: Path) -> None:
    """The error of the write hid the response."""
    pair, tls = TestCa(tmp_path).issue("server"), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(pair.cert_file, pair.key_file)
    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor(1) as pool:
        accepted = pool.submit(lambda: tls.wrap_socket(listener.accept()[0], server_side=True))

        def pieces() -> Iterator[bytes]:
            with accepted.result() as server:
                server.recv(HEAD_BYTES_MAX)
                server.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                server.sendall(b"HTTP/1.1 413 Too Large\r\n\r\n")
            yield from [bytes(1 << 20)] * 100

        host, port = listener.getsockname()
        trust, headers = insecure_tls_context(), {"Content-Length": str(100 << 20)}
        with closing(BlockingConnection(host, port, timeout_s=WAIT_S_MAX, tls=trust)) as connection:
            assert connection.request("PUT", "/", pieces(), headers).status == 413


def test_an_endless_line_is_rejected() -> None:
    with connected() as (connection, server), ThreadPoolExecutor(1) as pool:
        pool.submit(server.sendall, b"x" * (HEAD_BYTES_MAX + 1))
        with pytest.raises(MalformedMessage, match="too long"):
            connection.request("GET", "/")


@pytest.mark.parametrize(
    ("target", "value"), [("/a b", "x"), ("/a\r\n", "x"), ("/日本", "x"), ("/", "x\r\nHost: other")]
)
def test_text_cannot_change_the_structure_of_a_request(target: str, value: str) -> None:
    with connected() as (connection, server):
        with pytest.raises(MalformedMessage, match="does not allow"):
            connection.request("GET", target, headers={"Authorization": value})
        connection.close()
        assert server.recv(1) == b""


def test_abort_ends_a_read_of_another_thread() -> None:
    with connected() as (connection, server), ThreadPoolExecutor(1) as pool:
        server.sendall(CHUNKED)
        reading = pool.submit(connection.request("GET", "/").read)
        connection.abort()
        with pytest.raises(EOFError):
            reading.result()
