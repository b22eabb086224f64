"""The sockets of the server: any bytes, many queries, and many connections."""

from __future__ import annotations

import asyncio
import socket
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

import dns.asyncquery
import dns.flags
import dns.message
import dns.rcode
import pytest
from tests.support.nodes.upstream_dns import upstream_dns
from tests.support.orchestrator.cluster_names import service, texts, zone_of
from tools.ports import free_port

from decube.agent.dns.forwarder import Forwarder
from decube.agent.dns.listeners import TcpListener, UdpListener, bind_udp_and_tcp_sockets
from decube.agent.dns.resolver import Resolver
from decube.kit.clock import ManualClock

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from tests.support.nodes.upstream_dns import UpstreamDns

WEB = "web.default.svc.cluster.local"
ALIAS = service("alias", type="ExternalName", externalName="www.test")


@asynccontextmanager
async def serving(upstream: UpstreamDns) -> AsyncIterator[int]:
    """Run both servers; yield their port."""
    zone = zone_of((service("web", clusterIP="10.96.0.7"), []), (ALIAS, []))
    answers = Resolver(zone, Forwarder(lambda: [upstream.address], ManualClock()))
    datagrams, stream = bind_udp_and_tcp_sockets("127.0.0.1", free_port())
    with datagrams, stream:
        tasks = [
            asyncio.create_task(UdpListener(datagrams, answers, pending_max=10).run()),
            asyncio.create_task(TcpListener(stream, answers).run()),
        ]
        try:
            yield datagrams.getsockname()[1]
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)


@pytest.fixture
async def upstream() -> AsyncIterator[UpstreamDns]:
    async with upstream_dns() as found:
        yield found


@pytest.mark.parametrize(
    ("change", "code"),
    [
        (lambda message: message[:20], "FORMERR"),
        (lambda message: message[:2] + b"\x28" + message[3:], "NOTIMP"),
        (lambda message: message[:4] + b"\0\2" + message[6:], "FORMERR"),
    ],
)
async def test_invalid_messages_are_rejected(
    upstream: UpstreamDns, change: Callable[[bytes], bytes], code: str
) -> None:
    async with serving(upstream) as port:
        loop = asyncio.get_running_loop()
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
            client.settimeout(0)
            client.connect(("127.0.0.1", port))
            valid = dns.message.make_query(WEB, "A").to_wire()
            # Answers and fragments of headers get none: two servers could go on forever.
            for message in (valid[:2] + b"\x80" + valid[3:], valid[:5], change(valid)):
                client.send(message)
            answer = await loop.sock_recv(client, 512)
            assert dns.rcode.to_text(dns.message.from_wire(answer).rcode()) == code


async def test_a_connection_can_have_many_queries(upstream: UpstreamDns) -> None:
    async with serving(upstream) as port:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        for name, expected in ((WEB, ["10.96.0.7"]), ("no.test", ["NXDOMAIN"])) * 2:
            question = dns.message.make_query(name, "A").to_wire()
            writer.write(len(question).to_bytes(2, "big") + question)
            size = int.from_bytes(await reader.readexactly(2), "big")
            assert texts(dns.message.from_wire(await reader.readexactly(size))) == expected
        writer.close()
        await writer.wait_closed()


async def test_queries_beyond_the_limit_fail_at_once(upstream: UpstreamDns) -> None:
    """Cluster names are still resolved."""
    upstream.is_silent = True
    async with serving(upstream) as port:
        loop = asyncio.get_running_loop()
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
            client.settimeout(0)
            client.connect(("127.0.0.1", port))
            for number in range(11):
                client.send(dns.message.make_query(f"{number}.test", "A").to_wire())
            answer = dns.message.from_wire(await loop.sock_recv(client, 512))
            assert texts(answer) == ["SERVFAIL"]
            assert answer.question[0].name.to_text() == "10.test."
        answer = await dns.asyncquery.udp(dns.message.make_query(WEB, "A"), "127.0.0.1", port=port)
        assert texts(answer) == ["10.96.0.7"]


async def test_connections_beyond_the_limit_are_closed(upstream: UpstreamDns) -> None:
    async with serving(upstream) as port:
        opened = [await asyncio.open_connection("127.0.0.1", port) for _ in range(101)]
        assert await opened[-1][0].read() == b""
        for _, writer in opened:
            writer.close()
            await writer.wait_closed()


async def test_the_ad_bit_of_the_upstream_reaches_clients_that_ask(upstream: UpstreamDns) -> None:
    """It was dropped, so DANE and SSHFP could not be used in pods."""
    upstream.records["www.test"] = ["60 IN A 192.0.2.1"]

    async def is_authentic(name: str, flags: int = 0, *, want_dnssec: bool = False) -> bool:
        query = dns.message.make_query(name, "A", flags=flags, want_dnssec=want_dnssec)
        response = await dns.asyncquery.udp(query, "127.0.0.1", port=port)
        return bool(response.flags & dns.flags.AD)

    async with serving(upstream) as port:
        assert not await is_authentic("unsigned.test", dns.flags.AD)
        upstream.validates_dnssec = True
        assert not await is_authentic("www.test")
        assert await is_authentic("www.test", dns.flags.AD)  # from the cache
        assert await is_authentic("www.test", want_dnssec=True)
        assert not await is_authentic("alias.default.svc.cluster.local", dns.flags.AD)


async def test_an_unknown_edns_version_gets_badvers(upstream: UpstreamDns) -> None:
    async with serving(upstream) as port:
        for send in (dns.asyncquery.udp, dns.asyncquery.tcp):
            response = await send(
                dns.message.make_query(WEB, "A", use_edns=1), "127.0.0.1", port=port
            )
            assert (response.rcode(), response.edns, response.answer) == (dns.rcode.BADVERS, 0, [])
