"""The socket of a listener."""

from __future__ import annotations

import asyncio
import socket

import pytest

from decube.kit.net.addresses import Address
from decube.serving.listening import listen_on, listen_on_all
from decube.serving.rest.responses import Response
from decube.serving.rest.transport.listener import ConnectionLimits, HttpListener, ListenerOptions


def test_a_name_with_both_families_listens_on_ipv4(monkeypatch: pytest.MonkeyPatch) -> None:
    """REST took the resolver's first address, so `localhost` could exclude 127.0.0.1."""
    entries = [
        (socket.AF_INET6, socket.SOCK_STREAM, 6, "", ("::1", 0, 0, 0)),
        (socket.AF_INET, socket.SOCK_STREAM, 6, "", ("127.0.0.1", 0)),
    ]
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: entries)
    with listen_on(Address("localhost", 0)) as listener:
        assert listener.getsockname()[0] == "127.0.0.1"


def resolve_to(monkeypatch: pytest.MonkeyPatch, *hosts: str) -> None:
    entries = [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (host, 0)) for host in hosts]
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: entries)


async def test_a_name_is_served_on_all_its_addresses(monkeypatch: pytest.MonkeyPatch) -> None:
    """Clients of ::1 lost a server on `localhost`. Not every machine has IPv6 to test that."""
    resolve_to(monkeypatch, "127.0.0.1", "127.0.0.2", "127.0.0.1")
    limits = ConnectionLimits(30, 4096, 10, ())
    options = ListenerOptions(listen=Address("localhost", 0), limits=limits)
    listener = HttpListener(Response(200, b"{}"), options)
    port = (await listener.start()).port
    monkeypatch.undo()
    try:
        for host in ("127.0.0.1", "127.0.0.2"):
            reader, writer = await asyncio.open_connection(host, port)
            writer.write(b"GET / HTTP/1.0\r\n\r\n")
            assert (await reader.read()).endswith(b"{}")
            writer.close()
    finally:
        await listener.stop(1)


def test_only_the_first_address_of_a_name_must_be_free(monkeypatch: pytest.MonkeyPatch) -> None:
    with listen_on(Address("127.0.0.2", 0)) as other:
        address = Address("localhost", other.getsockname()[1])
        resolve_to(monkeypatch, "127.0.0.3", "127.0.0.2")
        (listener,) = listen_on_all(address)
        listener.close()
        resolve_to(monkeypatch, "127.0.0.2", "127.0.0.3")
        with pytest.raises(OSError, match="in use"):
            listen_on_all(address)


def test_a_name_that_dns_cannot_encode_is_an_error_with_the_address() -> None:
    with pytest.raises(socket.gaierror, match=r"cannot listen on a\.\.b:80: a\.\.b is not a host"):
        listen_on(Address("a..b", 80))
