"""A name server on loopback whose records a test decides."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Final, cast

import dns.flags
import dns.message
import dns.rcode
import dns.rrset
from tools.ports import free_port

from decube.agent.dns.resolv_conf import NameServer

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from dns.message import Message

_START: Final = "a.test. b.test. 1 2 3 4"
_UDP_SIZE: Final = 512


class UpstreamDns(asyncio.DatagramProtocol):
    """`records` are texts like `60 IN A 192.0.2.1` by lower-case name."""

    def __init__(self) -> None:
        self.address = NameServer("127.0.0.1", 0)
        self.records: dict[str, list[str]] = {}
        self.negative_ttl_s = 60
        self.soa_ttl_s = 3600
        self.is_silent = False
        self.lost_count = 0
        """How many of the first questions get no response."""
        self.unanswered = ""
        """A name that this server searches for without end."""
        self.knows_edns = True
        self.validates_dnssec = False
        self.questions: list[str] = []
        self._transport: asyncio.DatagramTransport | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.DatagramTransport, transport)

    def datagram_received(self, data: bytes, addr: tuple[str, int]) -> None:
        question = dns.message.from_wire(data)
        self.questions.append(question.question[0].to_text())
        assert self._transport is not None
        name = question.question[0].name.to_text(omit_final_dot=True)
        if not self.is_silent and name != self.unanswered and len(self.questions) > self.lost_count:
            answer = self._answer(question).to_wire(max_size=65535)
            if len(answer) > _UDP_SIZE:
                cut = dns.message.make_response(question)
                cut.flags |= dns.flags.TC
                answer = cut.to_wire()
            self._transport.sendto(answer, addr)

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Respond to one query over TCP."""
        size = int.from_bytes(await reader.readexactly(2), "big")
        question = dns.message.from_wire(await reader.readexactly(size))
        answer = self._answer(question).to_wire(max_size=65535)
        writer.write(len(answer).to_bytes(2, "big") + answer)
        await writer.drain()
        writer.close()

    def _answer(self, question: Message) -> Message:
        answer = dns.message.make_response(question)
        if question.edns >= 0 and not self.knows_edns:
            answer.use_edns(edns=False)
            answer.set_rcode(dns.rcode.FORMERR)
            return answer
        if self.validates_dnssec:
            answer.flags |= question.flags & dns.flags.AD
        (asked,) = question.question
        name = asked.name.to_text().lower().rstrip(".")
        while name:
            own, name_of_answer, name = self.records.get(name), name, ""
            if own is None:
                answer.set_rcode(dns.rcode.NXDOMAIN)
            for text in own or ():
                record = dns.rrset.from_text(f"{name_of_answer}.", *_parts(text))
                if record.rdtype in (asked.rdtype, dns.rdatatype.CNAME):
                    answer.find_rrset(
                        answer.answer, record.name, record.rdclass, record.rdtype, create=True
                    ).update(record)
                if record.rdtype == dns.rdatatype.CNAME:
                    name = record[0].target.to_text().rstrip(".")
        if not any(record.rdtype == asked.rdtype for record in answer.answer):
            start = f"{_START} {self.negative_ttl_s}"
            answer.authority.append(
                dns.rrset.from_text("test.", self.soa_ttl_s, "IN", "SOA", start)
            )
        return answer


def _parts(text: str) -> tuple[int, str, str, str]:
    ttl_s, group, kind, data = text.split(maxsplit=3)
    return int(ttl_s), group, kind, data


@asynccontextmanager
async def upstream_dns() -> AsyncIterator[UpstreamDns]:
    """Run a server by UDP and TCP."""
    upstream = UpstreamDns()
    streams = await asyncio.start_server(upstream.serve, "127.0.0.1", free_port())
    upstream.address = NameServer("127.0.0.1", streams.sockets[0].getsockname()[1])
    transport, _ = await asyncio.get_running_loop().create_datagram_endpoint(
        lambda: upstream, local_addr=upstream.address
    )
    try:
        yield upstream
    finally:
        transport.close()
        streams.close()
        await streams.wait_closed()
