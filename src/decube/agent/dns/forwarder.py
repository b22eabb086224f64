"""Forwards queries to upstream name servers and caches the responses, like CoreDNS's `forward`.

Identical concurrent queries share one upstream query. If a server does not respond within a second,
the next one is queried too, and the first response wins. The last one is queried once more, because
a datagram may be lost. An unresponsive server is tried last for 10 seconds. If all are
unresponsive, as on an offline host, queries time out sooner for 10 seconds.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from math import inf
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.agent.dns.messages import (
    FORMERR,
    NOERROR,
    NOTIMP,
    NXDOMAIN,
    SERVFAIL_RESPONSE,
    SOA,
    UDP_SIZE_MAX,
    DnsQuery,
    DnsRecord,
    DnsResponse,
)
from decube.kit.imports import import_dnspython
from decube.kit.tasks import cancel_and_wait

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from dns.message import Message
    from dns.rrset import RRset

    from decube.agent.dns.resolv_conf import NameServer
    from decube.kit.clock import Clock

type _CacheKey = tuple[bytes, int, bool, bool]
_HEDGE_DELAY_S: Final = 1.0
_RESEND_DELAY_S: Final = 2.0
_TIMEOUT_S: Final = 4.5
"""Stub resolvers retry after 5 seconds."""
_OFFLINE_TIMEOUT_FACTOR: Final = 0.2
_UNHEALTHY_S: Final = 10.0
_TTL_S_MAX: Final = 3600
_NEGATIVE_TTL_S_MAX: Final = 300
_CACHE_BYTES_MAX: Final = 4 << 20
_ENTRY_OVERHEAD_BYTES: Final = 500
"""The measured memory of a cache entry without records."""
_RECORD_OVERHEAD_BYTES: Final = 200


class Forwarder:
    """A caching DNS forwarder. `servers` returns the current upstream servers.

    Sends at most `concurrency_max` upstream queries at a time, and queues the rest.
    """

    def __init__(
        self,
        servers: Callable[[], Sequence[NameServer]],
        clock: Clock,
        *,
        concurrency_max: int = 256,
        timeout_s: float = _TIMEOUT_S,
    ) -> None:
        self._servers = servers
        self._clock = clock
        self._timeout_s = timeout_s
        self._cache = _ResponseCache(clock)
        self._in_flight: dict[_CacheKey, asyncio.Future[DnsResponse]] = {}
        self._semaphore = asyncio.Semaphore(concurrency_max)
        self._unhealthy_until_s: dict[NameServer, float] = {}
        self._offline_until_s = 0.0
        self._last_response_s = -inf

    def cached_response(self, query: DnsQuery) -> DnsResponse | None:
        """Return the cached response to a query, unless it has expired."""
        return self._cache.get(_query_cache_key(query))

    async def forward(self, query: DnsQuery) -> DnsResponse:
        """Return the cached or upstream response to a query, or SERVFAIL."""
        key = _query_cache_key(query)
        if cached := self._cache.get(key):
            return cached
        if key in self._in_flight:
            return await asyncio.shield(self._in_flight[key])
        response = SERVFAIL_RESPONSE
        self._in_flight[key] = asyncio.get_running_loop().create_future()
        started_s = self._clock.monotonic_s()
        is_offline = started_s < self._offline_until_s
        timeout_s = self._timeout_s * (_OFFLINE_TIMEOUT_FACTOR if is_offline else 1)
        try:
            async with asyncio.timeout(timeout_s), self._semaphore:
                response = await self._race_upstream_servers(query)
            self._cache.put(key, response)
            self._offline_until_s = 0.0
            self._last_response_s = self._clock.monotonic_s()
        except TimeoutError:
            # If another query got a response meanwhile, only this name is slow. The offline period
            # is never extended, so slow servers get the full timeout again when it ends.
            if not is_offline and self._last_response_s < started_s:
                self._offline_until_s = self._clock.monotonic_s() + _UNHEALTHY_S
        finally:
            self._in_flight.pop(key).set_result(response)
        return response

    async def _race_upstream_servers(self, query: DnsQuery) -> DnsResponse:
        """Query upstream DNS servers with staggered starts, and return the first success."""
        now_s = self._clock.monotonic_s()
        servers = list(self._servers())
        self._unhealthy_until_s = {
            server: until_s
            for server, until_s in self._unhealthy_until_s.items()
            if until_s > now_s and server in servers
        }
        servers.sort(key=self._unhealthy_until_s.__contains__)
        pending: set[asyncio.Task[DnsResponse | None]] = set()
        can_resend = True
        try:
            while servers or pending:
                server = servers.pop(0) if servers else None
                if server is not None:
                    exchange = _query_upstream(server, query)
                    pending.add(asyncio.create_task(exchange, name="dns-upstream"))
                resend_after_s = _RESEND_DELAY_S if can_resend and server is not None else None
                done, pending = await asyncio.wait(
                    pending,
                    timeout=_HEDGE_DELAY_S if servers else resend_after_s,
                    return_when=asyncio.FIRST_COMPLETED,
                )
                if server is not None and not (done or servers):
                    servers, can_resend = [server], False
                    continue
                responses = [response for task in done if (response := task.result())]
                for response in responses:
                    if response is not SERVFAIL_RESPONSE:
                        return response
                if server is not None and not responses:
                    self._unhealthy_until_s[server] = self._clock.monotonic_s() + _UNHEALTHY_S
        finally:
            await cancel_and_wait(*pending)
        return SERVFAIL_RESPONSE


async def _query_upstream(server: NameServer, query: DnsQuery) -> DnsResponse | None:
    """Return the response of one upstream server, or None if it is unreachable."""
    import_dnspython()
    import dns.message  # noqa: PLC0415 - 2 MB, which the names of the cluster do not need

    name, _ = dns.name.from_wire(query.name, 0)
    message = dns.message.make_query(
        name,
        dns.rdatatype.RdataType.make(query.qtype),
        want_dnssec=query.wants_dnssec_records,
        payload=UDP_SIZE_MAX,
        use_edns=0,
    )
    message.flags |= dns.flags.AD  # always, since clients with and without it share the cache
    if query.is_dnssec_checking_disabled:
        message.flags |= dns.flags.CD
    try:
        response = await _query_udp_with_tcp_fallback(message, server)
        if response.rcode() in (FORMERR, NOTIMP):
            # Some routers reject EDNS.
            message.use_edns(edns=False)
            response = await _query_udp_with_tcp_fallback(message, server)
    except dns.exception.DNSException, OSError, EOFError:
        return None
    if response.rcode() not in (NOERROR, NXDOMAIN):
        return SERVFAIL_RESPONSE
    return DnsResponse(
        response.rcode(),
        _rrsets_to_dns_records(response.answer),
        _rrsets_to_dns_records(response.authority),
        is_authentic=bool(response.flags & dns.flags.AD),
    )


async def _query_udp_with_tcp_fallback(message: Message, server: NameServer) -> Message:
    """Send a query over UDP, and again over TCP if the response is truncated."""
    import dns.asyncquery  # noqa: PLC0415 - see above

    response, _ = await dns.asyncquery.udp_with_fallback(
        message, server.host, port=server.port, ignore_unexpected=True, ignore_errors=True
    )
    return response


def _rrsets_to_dns_records(rrsets: Iterable[RRset]) -> tuple[DnsRecord, ...]:
    return tuple(
        DnsRecord(rrset.name.to_wire() or b"", rrset.rdtype, rrset.ttl, rdata.to_wire() or b"")
        for rrset in rrsets
        for rdata in rrset
    )


class _CachedResponse(NamedTuple):
    """A cached upstream response with its size, and the times when it was stored and expires."""

    response: DnsResponse
    stored_s: float
    expires_s: float
    size_bytes: int


class _ResponseCache:
    """An LRU cache of upstream responses, limited to 4 MiB, that honours their TTLs."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._entries: OrderedDict[_CacheKey, _CachedResponse] = OrderedDict()
        self._size_bytes = 0

    def get(self, key: _CacheKey) -> DnsResponse | None:
        """Return a cached response, with its TTLs reduced by its age."""
        entry = self._entries.get(key)
        if entry is None:
            return None
        now_s = self._clock.monotonic_s()
        if now_s >= entry.expires_s:
            self._remove_cache_entry(key)
            return None
        self._entries.move_to_end(key)
        response, age_s = entry.response, int(now_s - entry.stored_s)
        return DnsResponse(
            response.rcode,
            _subtract_age_from_ttls(response.answers, age_s),
            _subtract_age_from_ttls(response.authority, age_s),
            is_authentic=response.is_authentic,
        )

    def put(self, key: _CacheKey, response: DnsResponse) -> None:
        """Cache a response until its TTL expires."""
        ttl_s = _cache_ttl_s(response)
        if not ttl_s:
            return
        self._remove_cache_entry(key)
        size_bytes = _ENTRY_OVERHEAD_BYTES + sum(
            _RECORD_OVERHEAD_BYTES + len(record.owner) + len(record.data)
            for record in response.answers + response.authority
        )
        now_s = self._clock.monotonic_s()
        self._entries[key] = _CachedResponse(response, now_s, now_s + ttl_s, size_bytes)
        self._size_bytes += size_bytes
        while self._size_bytes > _CACHE_BYTES_MAX:
            self._remove_cache_entry(next(iter(self._entries)))

    def _remove_cache_entry(self, key: _CacheKey) -> None:
        if entry := self._entries.pop(key, None):
            self._size_bytes -= entry.size_bytes


def _query_cache_key(query: DnsQuery) -> _CacheKey:
    return (
        query.lower_name,
        query.qtype,
        query.wants_dnssec_records,
        query.is_dnssec_checking_disabled,
    )


def _subtract_age_from_ttls(records: tuple[DnsRecord, ...], age_s: int) -> tuple[DnsRecord, ...]:
    return tuple(
        [DnsRecord(name, rtype, ttl_s - age_s, data) for name, rtype, ttl_s, data in records]
    )


def _cache_ttl_s(response: DnsResponse) -> int:
    """Return how long to cache a DNS response; negative responses use the SOA (RFC 2308)."""
    if response.rcode not in (NOERROR, NXDOMAIN):
        return 0
    ttls = [record.ttl_s for record in response.answers + response.authority]
    # A negative response has answers too if it follows a CNAME.
    soas = [record for record in response.authority if record.rtype == SOA]
    if not soas:
        return min(*ttls, _TTL_S_MAX) if response.rcode == NOERROR and response.answers else 0
    ttls += [int.from_bytes(soa.data[-4:], "big") for soa in soas]
    return min(*ttls, _NEGATIVE_TTL_S_MAX)
