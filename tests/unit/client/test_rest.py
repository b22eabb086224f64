"""A response that ends early is an error with a cause, and never counts as complete."""

from __future__ import annotations

import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from typing import TYPE_CHECKING

import pytest
from tests.support.network.http_server import responding, send
from tests.support.waiting import WAIT_S_MAX

from decube.client.rest import RestClient, _Request
from decube.kit.errors import Invalid, TooLarge, Unavailable

if TYPE_CHECKING:
    from collections.abc import Iterator
    from http.server import BaseHTTPRequestHandler

    from decube.kit.http.connections import BlockingConnection, BlockingResponse

HEAD = b"HTTP/1.1 200 OK\r\n"


@contextmanager
def client_receiving(
    response: bytes, *, timeout_s: float = WAIT_S_MAX, ends: bool = True
) -> Iterator[RestClient]:
    """Send these bytes to one client, then wait until it closes the connection."""
    with socket.create_server(("127.0.0.1", 0)) as listener:

        def respond() -> None:
            connection, _ = listener.accept()
            with connection:
                connection.recv(65_536)
                connection.sendall(response)
                if response and ends:
                    connection.shutdown(socket.SHUT_WR)
                connection.settimeout(WAIT_S_MAX)
                while connection.recv(65_536):
                    pass

        thread = threading.Thread(target=respond)
        thread.start()
        with closing(RestClient(f"127.0.0.1:{listener.getsockname()[1]}", timeout_s)) as client:
            yield client
        thread.join()


def test_a_body_that_ends_early_is_unavailable() -> None:
    """A server that stopped during its response caused a traceback and exit code 1."""
    with (
        client_receiving(HEAD + b"Content-Length: 100\r\n\r\n{") as client,
        pytest.raises(Unavailable, match="ended early: the connection was closed"),
    ):
        client.call("GET", "/api/v1/pods")


def test_a_request_without_a_response_may_have_been_executed() -> None:
    """The message said "cannot reach", as if a timeout meant that nothing was written."""
    with (
        client_receiving(b"", timeout_s=0.1) as client,
        pytest.raises(Unavailable, match="did not respond in time and may have executed") as failed,
    ):
        client.call("POST", "/api/v1/pods", body={})
    assert "decube up" not in str(failed.value.details)


def test_a_download_without_a_length_is_complete() -> None:
    """Behind a proxy that sends chunks, the file was empty and the exit code 0."""
    chunks = b"Transfer-Encoding: chunked\r\n\r\n4\r\nabcd\r\n2\r\nef\r\n"
    with (
        client_receiving(HEAD + chunks + b"0\r\n\r\n") as client,
        client.download("/x") as (size, pieces),
    ):
        assert size is None
        assert b"".join(pieces) == b"abcdef"
    with (
        client_receiving(HEAD + chunks) as client,
        client.download("/x") as (_, pieces),
        pytest.raises(Unavailable, match="ended early"),
    ):
        b"".join(pieces)


@pytest.mark.parametrize("has_ranges", [True, False])
def test_a_download_that_breaks_off_continues(*, has_ranges: bool) -> None:
    """`jobs download --to - | less` failed after a pause. A whole file must not be appended."""
    content = b"0123456789"

    def respond(request: BaseHTTPRequestHandler) -> None:
        wanted = request.headers.get("Range", "") if has_ranges else ""
        rest = content[int(wanted.removeprefix("bytes=").removesuffix("-") or 0) :]
        request.send_response(206 if wanted else 200)
        request.send_header("Accept-Ranges", "bytes")
        request.send_header("Content-Length", str(len(rest)))
        request.end_headers()
        request.wfile.write(rest[:4])

    with responding(respond) as address, RestClient(address, WAIT_S_MAX).download("/") as download:
        if has_ranges:
            assert b"".join(download[1]) == content
        else:
            with pytest.raises(Unavailable, match="ended early"):
                b"".join(download[1])


def test_a_request_that_is_too_large_for_a_proxy_is_not_worth_a_retry() -> None:
    with (
        responding(lambda request: send(request, b"<html>", 413)) as address,
        pytest.raises(TooLarge, match="proxy"),
    ):
        RestClient(address, WAIT_S_MAX).call("PUT", "/")


@pytest.mark.parametrize(
    ("status", "hint"),
    [(301, "redirect"), (401, "own credentials"), (502, "behind it"), (404, "REST address")],
)
def test_the_hint_fits_the_response_of_a_proxy(status: int, hint: str) -> None:
    """Each one asked whether this is the REST address."""
    with (
        responding(lambda request: send(request, b"<html>", status)) as address,
        pytest.raises(Unavailable) as caught,
    ):
        RestClient(address, WAIT_S_MAX).call("GET", "/")
    assert hint in str(caught.value.details["hint"])


def test_the_error_of_another_api_is_unexpected() -> None:
    """It caused a traceback."""
    with (
        responding(lambda request: send(request, b'{"error": "unauthorized"}', 401)) as address,
        pytest.raises(Unavailable, match="401 Unauthorized"),
    ):
        RestClient(address, WAIT_S_MAX).call("GET", "/")


def test_the_health_of_etcd_is_not_taken_for_that_of_the_server() -> None:
    with (
        responding(lambda request: send(request, b'{"health": "true"}')) as address,
        pytest.raises(Unavailable, match="another API"),
    ):
        RestClient(address, WAIT_S_MAX).health({})


def test_an_address_is_shown_without_its_password_and_has_no_spaces() -> None:
    assert RestClient("http://user:secret@localhost:1", 1).address == "http://localhost:1"
    with pytest.raises(Invalid, match="is not an address"):
        RestClient("http://localhost:1/a b", 1)


def test_a_download_whose_end_cannot_be_seen_is_rejected() -> None:
    with (
        client_receiving(b"HTTP/1.0 200 OK\r\n\r\nabc") as client,
        pytest.raises(Unavailable, match="without a length"),
        client.download("/x"),
    ):
        pass


class PatientClient(RestClient):
    """A client whose timeout begins after the head of the response."""

    def _send_request(self, connection: BlockingConnection, request: _Request) -> BlockingResponse:
        sock = connection.connect()
        timeout_s = sock.gettimeout()
        sock.settimeout(WAIT_S_MAX)
        response = super()._send_request(connection, request)
        sock.settimeout(timeout_s)
        return response


def test_a_stream_may_be_idle_for_longer_than_a_request() -> None:
    """Through a proxy that closes each connection, an idle watch broke after the timeout."""

    def respond(request: BaseHTTPRequestHandler) -> None:
        request.send_response(200)
        request.end_headers()
        threading.Event().wait(0.3)
        request.wfile.write(b"1\n")

    with (
        responding(respond) as address,
        PatientClient(address, 0.1).stream("/x", {}, idle_timeout_s=WAIT_S_MAX) as lines,
    ):
        assert list(lines) == [1]


def test_a_stream_on_a_dead_connection_ends() -> None:
    """A watch waited forever for a server that had lost its network."""
    first = HEAD + b"Transfer-Encoding: chunked\r\n\r\n2\r\n1\n\r\n"
    with (
        client_receiving(first, ends=False) as client,
        client.stream("/x", {}, idle_timeout_s=0.1) as lines,
    ):
        assert next(lines) == 1
        with pytest.raises(Unavailable, match="no response in time"):
            next(lines)


@pytest.mark.parametrize(("url", "port"), [("http://[::1]", 80), ("https://[::a]", 443)])
def test_an_ipv6_address_needs_no_port(
    monkeypatch: pytest.MonkeyPatch, url: str, port: int
) -> None:
    """The last group of the address was taken for the port."""
    dialed = []

    def refuse(address: tuple[str, int], *_: object) -> None:
        dialed.append(address)
        raise ConnectionRefusedError

    monkeypatch.setattr(socket, "create_connection", refuse)
    with pytest.raises(Unavailable):
        RestClient(url, 1.0).call("GET", "/")
    assert dialed == [(url.partition("[")[2][:-1], port)]


def test_a_name_that_starts_like_a_loopback_address_is_not_local() -> None:
    """`decube login` did not warn that the token travels without encryption."""
    assert not RestClient("http://127.example.com", 1.0).is_local
    assert RestClient("http://127.0.0.2", 1.0).is_local


def test_requests_that_fail_together_skip_only_their_server() -> None:
    """The second one skipped the healthy server, and so returned to the failed one."""
    together = threading.Barrier(2, timeout=WAIT_S_MAX)

    def reject(request: BaseHTTPRequestHandler) -> None:
        together.wait()
        send(request, b"", 503)

    with responding(reject) as failed, responding(lambda request: send(request, b"{}")) as healthy:
        client = RestClient(f"{failed},{healthy}", WAIT_S_MAX)
        with ThreadPoolExecutor() as threads:
            for _ in range(2):
                threads.submit(client.call, "GET", "/")
    assert client.urls[0] == f"http://{healthy}"
