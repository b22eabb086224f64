"""`RestClient` reuses connections, and never sends a write twice."""

from __future__ import annotations

import socket
from contextlib import contextmanager
from typing import TYPE_CHECKING

import pytest
from tests.support.network.http_server import responding, send
from tests.support.waiting import WAIT_S_MAX

from decube.client.rest import RestClient, Upload
from decube.kit.errors import Unavailable

if TYPE_CHECKING:
    from collections.abc import Iterator
    from http.server import BaseHTTPRequestHandler

UPLOAD = Upload([b"x"], 1, "text/plain")


@contextmanager
def server() -> Iterator[tuple[str, list[socket.socket]]]:
    """Yield the connection of each request. On a used one, `/drop` and `/hang` get no response."""
    connections: list[socket.socket] = []

    def respond(request: BaseHTTPRequestHandler) -> None:
        request.connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        request.rfile.read(int(request.headers.get("Content-Length", 0)))
        is_used = request.connection in connections
        connections.append(request.connection)
        if is_used and request.path == "/hang":
            request.rfile.read()
        elif not (is_used and request.path == "/drop"):
            send(request, b"{}", headers={"Connection": "keep-alive"})

    with responding(respond) as address:
        yield address, connections


def used_client(address: str) -> RestClient:
    client = RestClient(address, WAIT_S_MAX)
    client.call("GET", "/")
    return client


@pytest.fixture(autouse=True)
def _keep_connections_on_a_busy_machine(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("decube.client.idle_connections._IDLE_S_MAX", WAIT_S_MAX)


def test_reads_and_uploads_share_a_connection() -> None:
    """Each request had its own handshakes."""
    with server() as (address, connections):
        client = used_client(address)
        client.upload("/", UPLOAD)
        client.with_headers({}).call("GET", "/")
    assert len(set(connections)) == 1


def test_only_a_read_is_repeated_after_a_dead_connection() -> None:
    with server() as (address, connections):
        client = used_client(address)
        assert client.call("GET", "/drop") == {}
        assert len(connections) == 3
        assert client.call("POST", "/drop") == {}
        assert len(connections) == 4
        with pytest.raises(Unavailable, match="may have executed"):
            client.upload("/drop", UPLOAD)
        assert len(connections) == 5


def test_a_connection_that_the_server_has_closed_is_not_used() -> None:
    with server() as (address, connections):
        client = used_client(address)
        connections[0].shutdown(socket.SHUT_WR)
        assert client.upload("/", UPLOAD) == {}


def test_a_connection_with_an_unread_response_is_not_used() -> None:
    with server() as (address, connections):
        client = RestClient(address, WAIT_S_MAX)
        with client.download("/"):
            pass
        client.upload("/", UPLOAD)
    assert len(set(connections)) == 2


def test_an_idle_connection_does_not_keep_a_client_at_a_skipped_server() -> None:
    with server() as (first, _), server() as (second, connections):
        client = used_client(f"{first},{second}")
        client.skip_current_server()
        client.call("GET", "/")
    assert connections


def test_a_read_fails_over_from_a_silent_connection() -> None:
    with server() as (first, _), server() as (second, connections):
        client = used_client(f"{first},{second}")
        client.timeout_s = 0.5
        assert client.call("GET", "/hang") == {}
    assert connections
