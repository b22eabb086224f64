"""The socket of a listener."""

from __future__ import annotations

import socket

import pytest

from decube.kit.net.addresses import Address
from decube.serving.listening import listen_on


def test_a_name_with_both_families_listens_on_ipv4(monkeypatch: pytest.MonkeyPatch) -> None:
    """REST took the resolver's first address, so `localhost` could exclude 127.0.0.1."""
    entries = [
        (socket.AF_INET6, socket.SOCK_STREAM, 6, "", ("::1", 0, 0, 0)),
        (socket.AF_INET, socket.SOCK_STREAM, 6, "", ("127.0.0.1", 0)),
    ]
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: entries)
    with listen_on(Address("localhost", 0)) as listener:
        assert listener.getsockname()[0] == "127.0.0.1"


def test_a_name_that_dns_cannot_encode_is_an_error_with_the_address() -> None:
    with pytest.raises(socket.gaierror, match=r"cannot listen on a\.\.b:80: a\.\.b is not a host"):
        listen_on(Address("a..b", 80))
