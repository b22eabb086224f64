"""Discovers machines by DNS: A and AAAA records, or SRV records.

Each lookup uses a new resolver, because a resolver caches records for its lifetime.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from aiodns import DNSResolver
from aiodns.error import ARES_EBADNAME, ARES_ENODATA, DNSError
from pycares import SRVRecordData

from decube.etcd_clusters.discovery.addresses import read_address
from decube.kit.errors import Invalid, Unavailable
from decube.kit.net.addresses import Address

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.etcd_clusters.discovery.settings import DiscoverySettings

_PORT: Final = 53
_TRY_S: Final = 2.0
_TRIES: Final = 2
# ARES_AI_NOSORT. To sort, c-ares opens a socket for each address that it found.
_NO_SORT: Final = 1 << 7


def open_records(settings: DiscoverySettings, port: int) -> AddressRecords | ServiceRecords:
    """Return the DNS discovery for the settings. Raises `Invalid` for a malformed resolver."""
    query = _DnsNameQuery(settings.dns_name.strip(), _parse_resolver_address(settings.resolver))
    if settings.type == "dns/srv":
        return ServiceRecords(query, settings.port)
    return AddressRecords(query, port)


class AddressRecords:
    """Discovers machines by the A and AAAA records of a name, like `getaddrinfo`."""

    def __init__(self, query: _DnsNameQuery, port: int) -> None:
        self._query = query
        self._port = port

    async def find(self) -> tuple[str, ...]:
        """Return all IPv4 and IPv6 addresses that the DNS name resolves to."""
        result = await self._query.resolve(
            lambda resolver, name: resolver.getaddrinfo(name, flags=_NO_SORT)
        )
        hosts = [node.addr[0] for node in result.nodes] if result else []
        return tuple(
            str(Address(host.decode() if isinstance(host, bytes) else host, self._port))
            for host in hosts
        )


class ServiceRecords:
    """Discovers machines by the targets and ports of a name's SRV records."""

    def __init__(self, query: _DnsNameQuery, port: int) -> None:
        self._query = query
        self._port = port

    async def find(self) -> tuple[str, ...]:
        """Return the targets of all SRV records of the DNS name, whatever their priority."""
        result = await self._query.resolve(lambda resolver, name: resolver.query_dns(name, "SRV"))
        records = [record.data for record in result.answer] if result else []
        return tuple(
            str(Address(record.target.rstrip(".").lower(), self._port or record.port))
            for record in records
            # An answer also has aliases. The target "." says that there is no service.
            if isinstance(record, SRVRecordData) and record.target.rstrip(".")
        )


class _DnsNameQuery:
    """Queries one DNS name, at a given server or at the system's."""

    def __init__(self, name: str, server: Address | None) -> None:
        self._name = name
        self._server = server

    async def resolve[ResultT](
        self, send: Callable[[DNSResolver, str], Awaitable[ResultT]]
    ) -> ResultT | None:
        """Run a query for the name. Return None if the name exists, but has no such records."""
        servers = None if self._server is None else [str(self._server)]
        try:
            async with DNSResolver(servers, timeout=_TRY_S, tries=_TRIES) as resolver:
                return await send(resolver, self._name)
        except DNSError as error:
            code, reason = error.args
            if code == ARES_ENODATA:
                return None
            kind = Invalid if code == ARES_EBADNAME else Unavailable
            raise kind(f"cannot look up {self._name}: {reason[:1].lower()}{reason[1:]}") from error


def _parse_resolver_address(text: str) -> Address | None:
    if not text:
        return None
    try:
        address = read_address(text, _PORT)
    except ValueError as error:
        raise Invalid(f"discovery: resolver: {error}", field="discovery.resolver") from error
    if not address.is_ip:
        raise Invalid(
            f'discovery: resolver: "{text}" is not an IP address', field="discovery.resolver"
        )
    return address
