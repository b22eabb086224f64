"""Resolves a query from the cluster's zone, from the cache, or through upstream servers."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.agent.dns.messages import ANY, CNAME, NOERROR, SERVFAIL, SERVFAIL_RESPONSE, DnsResponse

if TYPE_CHECKING:
    from decube.agent.dns.forwarder import Forwarder
    from decube.agent.dns.messages import DnsQuery, DnsRecord
    from decube.agent.dns.zone import ClusterDnsZone

_CNAME_CHAIN_MAX: Final = 8


class Resolver:
    """Combines the authoritative zone of the cluster with a caching forwarder."""

    def __init__(self, zone: ClusterDnsZone, forwarder: Forwarder) -> None:
        self._zone = zone
        self._forwarder = forwarder

    def resolve_from_zone_or_cache(
        self, query: DnsQuery, client_ip: str = ""
    ) -> DnsResponse | None:
        """Answer a DNS query from the cluster's records or the cache; None if neither can."""
        if query.has_unknown_edns_version:
            return DnsResponse(NOERROR)
        response = (
            self._zone.lookup(query)
            or self._zone.lookup_for_client(query, client_ip)
            or self._forwarder.cached_response(query)
        )
        if response is None or _is_external_name_cname(query, response):
            return None
        return _rotate_address_records(query, response)

    async def resolve(self, query: DnsQuery) -> DnsResponse:
        """Resolve a query, forwarding it if necessary.

        The CNAME of an ExternalName Service is followed, because stub resolvers expect that.
        """
        answers: tuple[DnsRecord, ...] = ()
        current = query
        for _ in range(_CNAME_CHAIN_MAX):
            response = self._zone.lookup(current) or await self._forwarder.forward(current)
            if response.rcode == SERVFAIL:
                break
            answers += tuple(
                record._replace(owner=record.owner or current.lower_name)
                for record in response.answers
            )
            if not _is_external_name_cname(current, response):
                is_authentic = response.is_authentic and current is query  # Our CNAME is unsigned.
                response = response._replace(answers=answers, is_authentic=is_authentic)
                return _rotate_address_records(query, response)
            target = response.answers[0].data
            current = current._replace(name=target, lower_name=target)
        return SERVFAIL_RESPONSE


def _is_external_name_cname(query: DnsQuery, response: DnsResponse) -> bool:
    """Return whether a response is a CNAME from the cluster's zone that must be followed."""
    return (
        response.is_authoritative
        and bool(response.answers)
        and response.answers[0].rtype == CNAME
        and query.qtype not in (CNAME, ANY)
    )


def _rotate_address_records(query: DnsQuery, response: DnsResponse) -> DnsResponse:
    """Rotate the address records, like CoreDNS's `loadbalance`: most clients use only the first."""
    answers = response.answers
    if len(answers) <= 1:
        return response
    cname_ends = (end for end, record in enumerate(answers, 1) if record.rtype == CNAME)
    start = max(cname_ends, default=0)
    # Clients choose query ids at random.
    middle = start + query.id % max(len(answers) - start, 1)
    return response._replace(answers=answers[:start] + answers[middle:] + answers[start:middle])
