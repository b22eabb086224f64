"""Requests to outside services name DeCube, have limits, and go through the configured proxy."""

from __future__ import annotations

import socket
import ssl
from functools import partial
from typing import TYPE_CHECKING

import pytest
from tests.support.access.certificates import TestCa
from tests.support.network.http_server import responding, send
from tests.support.network.proxies import tunnel_proxy
from tests.support.waiting import WAIT_S_MAX

from decube.kit.http.outgoing import Dialer, send_request
from decube.kit.net.addresses import Address
from decube.kit.net.proxies import parse_proxy
from decube.kit.net.socks import request_socks_tunnel

if TYPE_CHECKING:
    from http.server import BaseHTTPRequestHandler
    from pathlib import Path

get = partial(send_request, "GET", timeout_s=WAIT_S_MAX, bytes_max=100)


def echo_target(request: BaseHTTPRequestHandler) -> None:
    send(request, request.path.encode())


@pytest.fixture
def tls(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> ssl.SSLContext:
    """Return a server's context for loopback and `files.test`, which the system's CAs verify."""
    ca, context = TestCa(tmp_path), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    pair = ca.issue("server", "files.test", "127.0.0.1")
    context.load_cert_chain(pair.cert_file, pair.key_file)
    monkeypatch.setenv("SSL_CERT_FILE", str(ca.ca_file))
    return context


async def test_the_user_agent_names_decube() -> None:
    """CDNs rejected `Python-urllib`, so tokens of their identity providers were not accepted."""
    with responding(lambda request: send(request, request.headers["user-agent"].encode())) as at:
        assert (await get(f"http://{at}")).body.startswith(b"decube/")


async def test_plain_http_goes_through_a_proxy_with_tls(tls: ssl.SSLContext) -> None:
    with responding(echo_target, tls) as proxy:
        url, dialer = "http://files.test/file?a=b", Dialer({"http_proxy": f"https://{proxy}"})
        assert (await get(url, dialer=dialer)).body.decode() == url, "only a proxy gets all of it"


@pytest.mark.parametrize("scheme", ["http", "https", "socks5"])
async def test_https_goes_through_a_tunnel(tls: ssl.SSLContext, scheme: str) -> None:
    with responding(echo_target, tls) as server:
        async with tunnel_proxy(scheme, server, tls if scheme == "https" else None) as (at, asked):
            dialer = Dialer({"HTTPS_PROXY": f"{scheme}://ada:p%40ss@{at}"})
            assert (await get("https://files.test/file", dialer=dialer)).body == b"/file"
            with pytest.raises(OSError, match=r"status 407|No acceptable authentication"):
                await get("https://files.test", dialer=Dialer({"HTTPS_PROXY": f"{scheme}://{at}"}))
            with pytest.raises(ssl.SSLCertVerificationError):
                await get("https://other.test", dialer=dialer)
    assert asked[0] == (
        "files.test:443",
        "ada:p@ss" if scheme == "socks5" else "Basic YWRhOnBAc3M=",
    )


@pytest.mark.parametrize(("written", "sent"), [("zo%C3%AB:%C3%A9", "zoë:é"), ("ada", "ada:")])
async def test_a_socks_proxy_gets_any_credentials(written: str, sent: str) -> None:
    with responding(echo_target) as server:
        async with tunnel_proxy("socks5", server) as (at, asked):
            dialer = Dialer({"http_proxy": f"socks5://{written}@{at}"})
            assert (await get("http://files.test/file", dialer=dialer)).body == b"/file"
    assert asked == [("files.test:80", sent)]


async def test_a_socks_tunnel_sends_small_writes_at_once() -> None:
    """Otherwise keystrokes of a terminal would wait for the acknowledgement of earlier ones."""
    with responding(echo_target) as server:
        async with tunnel_proxy("socks5", server) as (at, _):
            proxy = parse_proxy(f"socks5://ada:secret@{at}")
            assert proxy is not None
            with await request_socks_tunnel(proxy, Address("files.test", 80)) as tunnel:
                assert tunnel.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)


async def test_a_proxy_without_tls_may_be_written_with_https(tls: ssl.SSLContext) -> None:
    """`urllib` accepts that. A password must not be sent in clear text, though."""
    with responding(echo_target, tls) as server:
        async with tunnel_proxy("http", server) as (at, asked):
            with pytest.raises(OSError, match="does its address need http://"):
                await get("https://files.test", dialer=Dialer({"HTTPS_PROXY": f"https://a:b@{at}"}))
            with pytest.raises(OSError, match="status 407"):
                await get("https://files.test", dialer=Dialer({"HTTPS_PROXY": f"https://{at}"}))
    assert asked == [("files.test:443", "")]


async def test_a_loopback_address_bypasses_the_proxy() -> None:
    with responding(echo_target) as server:
        response = await get(f"http://{server}/file", dialer=Dialer({"http_proxy": server}))
    assert response.body == b"/file", "a proxy would get the whole URL"


async def test_a_tls_context_requires_https() -> None:
    with pytest.raises(ValueError, match="needs https://"):
        await get("http://127.0.0.1:1", tls=ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))


async def test_a_header_cannot_add_another() -> None:
    with pytest.raises(ValueError, match="a character that HTTP does not allow"):
        await get("http://127.0.0.1:1", headers={"Authorization": "a\r\nX: b"})


async def test_a_large_body_is_an_error_unless_it_describes_one() -> None:
    with responding(lambda request: send(request, bytes(101), int(request.path[1:]))) as server:
        with pytest.raises(ValueError, match="more than 100 bytes"):
            await get(f"http://{server}/200")
        assert (await get(f"http://{server}/500")).body == bytes(100)
