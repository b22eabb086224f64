"""Asks other name servers, and remembers their answers.

Equal questions are asked once. If a server is silent for a second, the next one is asked too, and
the first answer counts. A server that was silent is asked last for 10 seconds. If all were, as on a
machine without a network, questions of the next 10 seconds fail sooner.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from math import inf
from typing import TYPE_CHECKING, Final, NamedTuple, TypeAlias

import dns.asyncquery
import dns.exception
import dns.flags
import dns.message
import dns.name
import dns.rcode
import dns.rdatatype

from decube.parts.orchestrator.dns.messages import (
    FORMERR,
    NOERROR,
    NOTIMP,
    NXDOMAIN,
    SERVFAIL_RESPONSE,
    SOA,
    UDP_SIZE_MAX,
    DnsResponse,
    Query,
    Record,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from dns.message import Message
    from dns.rrset import RRset

    from decube.kit.clock import Clock
    from decube.parts.orchestrator.dns.resolv_conf import NameServer

_NEXT_AFTER_S: Final = 1.0
_GIVEN_UP_AFTER_S: Final = 4.5
"""Clients ask again after 5 seconds."""
_SOONER: Final = 0.2
"""The part of that time while all servers seem to be away."""
_AVOIDED_S: Final = 10.0


class Forwarder:
    """Answers of the servers that `servers` returns.

    Each question has a socket, and `asked_at_once` limits them. More questions wait for their turn.
    """

    def __init__(
        self,
        servers: Callable[[], Sequence[NameServer]],
        clock: Clock,
        *,
        asked_at_once: int = 256,
        given_up_after_s: float = _GIVEN_UP_AFTER_S,
    ) -> None:
        self._servers = servers
        self._clock = clock
        self._answers = CachedAnswers(clock)
        self._open: dict[Key, asyncio.Future[DnsResponse]] = {}
        self._turns = asyncio.Semaphore(asked_at_once)
        self._avoided_until_s: dict[NameServer, float] = {}
        self._given_up_after_s = given_up_after_s
        self._all_silent_until_s = 0.0
        self._answered_s = -inf

    def remembered(self, question: Query) -> DnsResponse | None:
        """Return an answer that is still valid."""
        return self._answers.find(key_of(question))

    async def ask(self, question: Query) -> DnsResponse:
        """Return the answer of a server, or a failure."""
        key = key_of(question)
        if remembered := self._answers.find(key):
            return remembered
        if key in self._open:
            return await asyncio.shield(self._open[key])
        answer = SERVFAIL_RESPONSE
        self._open[key] = asyncio.get_running_loop().create_future()
        began_s = self._clock.monotonic_s()
        are_silent = began_s < self._all_silent_until_s
        limit_s = self._given_up_after_s * (_SOONER if are_silent else 1)
        try:
            async with asyncio.timeout(limit_s), self._turns:
                answer = await self._first_answer(question)
            self._answers.keep(key, answer)
            self._all_silent_until_s = 0.0
            self._answered_s = self._clock.monotonic_s()
        except TimeoutError:
            # Servers that have answered another question only search for this name for long.
            # Slow servers get all their time again after `_AVOIDED_S`.
            if not are_silent and self._answered_s < began_s:
                self._all_silent_until_s = self._clock.monotonic_s() + _AVOIDED_S
        finally:
            self._open.pop(key).set_result(answer)
        return answer

    async def _first_answer(self, question: Query) -> DnsResponse:
        """Ask one server after the other without giving up on the earlier ones."""
        now_s = self._clock.monotonic_s()
        servers = list(self._servers())
        self._avoided_until_s = {
            server: until_s
            for server, until_s in self._avoided_until_s.items()
            if until_s > now_s and server in servers
        }
        servers.sort(key=self._avoided_until_s.__contains__)
        asked: set[asyncio.Task[DnsResponse | None]] = set()
        try:
            while servers or asked:
                server = servers.pop(0) if servers else None
                if server is not None:
                    asked.add(asyncio.create_task(_ask(server, question), name="dns-upstream"))
                done, asked = await asyncio.wait(
                    asked,
                    timeout=_NEXT_AFTER_S if servers else None,
                    return_when=asyncio.FIRST_COMPLETED,
                )
                answers = [answer for task in done if (answer := task.result())]
                for answer in answers:
                    if answer is not SERVFAIL_RESPONSE:
                        return answer
                if server is not None and not answers:
                    self._avoid(server)
        finally:
            for task in asked:
                task.cancel()
            await asyncio.gather(*asked, return_exceptions=True)
        return SERVFAIL_RESPONSE

    def _avoid(self, server: NameServer) -> None:
        self._avoided_until_s[server] = self._clock.monotonic_s() + _AVOIDED_S


async def _ask(server: NameServer, question: Query) -> DnsResponse | None:
    """Return the answer of a server, by TCP if it is large; None if the server is not there."""
    name, _ = dns.name.from_wire(question.name, 0)
    message = dns.message.make_query(
        name,
        dns.rdatatype.RdataType.make(question.kind),
        want_dnssec=question.wants_signatures,
        payload=UDP_SIZE_MAX,
        use_edns=0,
    )
    if question.is_checking_disabled:
        message.flags |= dns.flags.CD
    try:
        found = await _sent(message, server)
        if found.rcode() in (FORMERR, NOTIMP):
            # Some routers refuse EDNS.
            message.use_edns(edns=False)
            found = await _sent(message, server)
    except (dns.exception.DNSException, OSError, EOFError):
        return None
    if found.rcode() not in (NOERROR, NXDOMAIN):
        return SERVFAIL_RESPONSE
    return DnsResponse(found.rcode(), _records(found.answer), _records(found.authority))


async def _sent(message: Message, server: NameServer) -> Message:
    answer, _ = await dns.asyncquery.udp_with_fallback(
        message, server.host, port=server.port, ignore_unexpected=True, ignore_errors=True
    )
    return answer


def _records(sets: Iterable[RRset]) -> tuple[Record, ...]:
    return tuple(
        Record(found.name.to_wire() or b"", found.rdtype, found.ttl, data.to_wire() or b"")
        for found in sets
        for data in found
    )


# MERGED Answers of other servers, for the time that these allow. The least recently used leave first.

Key: TypeAlias = tuple[bytes, int, bool, bool]
_TTL_S_MAX: Final = 3600
_NEGATIVE_TTL_S_MAX: Final = 300
_SIZE_MAX: Final = 4 << 20
_OVERHEAD: Final = 500
"""Bytes for an answer without records, measured."""
_RECORD_OVERHEAD: Final = 200


class _Entry(NamedTuple):
    answer: DnsResponse
    since_s: float
    until_s: float
    size: int


def key_of(question: Query) -> Key:
    """Return what questions with the same answer have in common."""
    return question.key, question.kind, question.wants_signatures, question.is_checking_disabled


class CachedAnswers:
    """At most 4 MiB of answers."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._entries: OrderedDict[Key, _Entry] = OrderedDict()
        self._size = 0

    def find(self, key: Key) -> DnsResponse | None:
        """Return an answer with the time that is left."""
        entry = self._entries.get(key)
        if entry is None:
            return None
        now_s = self._clock.monotonic_s()
        if now_s >= entry.until_s:
            self._remove(key)
            return None
        self._entries.move_to_end(key)
        answer, age_s = entry.answer, int(now_s - entry.since_s)
        return DnsResponse(
            answer.code, _aged(answer.records, age_s), _aged(answer.authority, age_s)
        )

    def keep(self, key: Key, answer: DnsResponse) -> None:
        """Keep an answer as long as its records allow."""
        ttl_s = _ttl_s(answer)
        if not ttl_s:
            return
        self._remove(key)
        records = answer.records + answer.authority
        size = _OVERHEAD + sum(_RECORD_OVERHEAD + len(one.owner + one.data) for one in records)
        now_s = self._clock.monotonic_s()
        self._entries[key] = _Entry(answer, now_s, now_s + ttl_s, size)
        self._size += size
        while self._size > _SIZE_MAX:
            self._remove(next(iter(self._entries)))

    def _remove(self, key: Key) -> None:
        if entry := self._entries.pop(key, None):
            self._size -= entry.size


def _aged(records: tuple[Record, ...], age_s: int) -> tuple[Record, ...]:
    return tuple([Record(name, kind, ttl_s - age_s, data) for name, kind, ttl_s, data in records])


def _ttl_s(answer: DnsResponse) -> int:
    """Return for how long an answer is valid. Without records, the zone's start says it."""
    if answer.code not in (NOERROR, NXDOMAIN):
        return 0
    limits = [record.ttl_s for record in answer.records]
    if answer.code == NOERROR and answer.records:
        return min(*limits, _TTL_S_MAX)
    starts = [record for record in answer.authority if record.kind == SOA]
    if not starts:
        return 0
    limits += [min(one.ttl_s, int.from_bytes(one.data[-4:], "big")) for one in starts]
    return min(*limits, _NEGATIVE_TTL_S_MAX)
