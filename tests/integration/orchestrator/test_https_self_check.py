"""The check before an order finds what a CA would, in a network without a way out."""

from __future__ import annotations

import asyncio
import ssl
import threading
from contextlib import ExitStack, closing, contextmanager
from datetime import timedelta
from http.server import BaseHTTPRequestHandler
from socketserver import TCPServer
from typing import TYPE_CHECKING

import dns.message
import dns.rrset
import pytest
from tests.support.network.http_server import send
from tests.support.network.pebble import ADDRESS
from tests.support.network.switch import Switch

from decube.controllers.https import name_servers, self_check
from decube.kit.clock import SystemClock
from decube.kit.crypto.ca import Validity, create_root_ca
from decube.kit.crypto.pem import load_pem_pair
from decube.model.https import AcmeSettings

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

pytestmark = pytest.mark.requires("root")
SETTINGS = AcmeSettings(directory="https://ca.test/", terms_agreed_at="now")


class RedirectingProxy(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        if isinstance(self.connection, ssl.SSLSocket):
            send(self, b"proof")
        else:
            send(self, b"", 301, {"Location": f"https://{self.headers['Host']}{self.path}"})

    def log_message(self, *_: object) -> None:
        pass


class NameServer(asyncio.DatagramProtocol):
    """Gives every name one address."""

    def __init__(self, address: str) -> None:
        self.address = address

    def connection_made(self, transport: asyncio.DatagramTransport) -> None:  # type: ignore[override]
        self.transport = transport

    def datagram_received(self, data: bytes, addr: tuple[str, int]) -> None:
        response = dns.message.make_response(dns.message.from_wire(data))
        if (question := response.question[0]).rdtype == 1:
            response.answer.append(dns.rrset.from_text(question.name, 60, "IN", "A", self.address))
        self.transport.sendto(response.to_wire(), addr)


@contextmanager
def redirecting_proxy() -> Iterator[None]:
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    load_pem_pair(tls, *create_root_ca("untrusted", Validity(SystemClock().now(), timedelta(1))))
    with ExitStack() as ending:
        for port in (80, 443):
            server = ending.enter_context(TCPServer((ADDRESS, port), RedirectingProxy))
            if port == 443:
                server.socket = tls.wrap_socket(server.socket, server_side=True)
            threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
            ending.callback(server.shutdown)
        yield


@pytest.mark.parametrize("local_answer", [ADDRESS, "127.0.1.1"], ids=["dns", "systemd-resolved"])
def test_a_name_in_etc_hosts_passes_behind_a_proxy_that_redirects(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, local_answer: str
) -> None:
    """`localhost` stands for the server's own name, which cloud-init writes into that file."""

    async def check() -> object:
        with ExitStack() as ending:
            for setting, server, answer in (
                ("_RESOLV_CONF", "127.0.0.53", local_answer),
                ("_SYSTEMD_RESOLV_CONF", ADDRESS, ADDRESS),
            ):
                (tmp_path / setting).write_text(f"nameserver {server}\n")
                monkeypatch.setattr(name_servers, setting, str(tmp_path / setting))
                transport, _ = await asyncio.get_running_loop().create_datagram_endpoint(
                    lambda answer=answer: NameServer(answer),  # type: ignore[misc]
                    (server, 53),
                )
                ending.callback(transport.close)
            return await self_check.check_host("localhost", "proof", [], SETTINGS)

    with closing(Switch()) as switch, switch.entered(), redirecting_proxy():
        assert asyncio.run(check()) is None
