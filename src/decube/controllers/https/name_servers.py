"""Asks DNS what a CA will find there. `resolver` is `IP:PORT`, or "" for this machine's servers."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from itertools import filterfalse
from typing import TYPE_CHECKING, Final

from decube.kit.http.outgoing import Dialer
from decube.kit.net.addresses import Address, parse_address
from decube.kit.net.denied_addresses import denial_reason, read_address

if TYPE_CHECKING:
    from dns.asyncresolver import Resolver

_TIMEOUT_S: Final = 5.0
_NAME_SERVERS_MAX: Final = 8
_RESOLV_CONF: Final = "/etc/resolv.conf"
_SYSTEMD_RESOLV_CONF: Final = "/run/systemd/resolve/resolv.conf"
"""The upstream servers of systemd-resolved, whose own answers include `/etc/hosts`."""


async def resolve_addresses(host: str, resolver: str) -> list[str]:
    """Return the addresses of a host, if it has any.

    `/etc/hosts` often gives a server's own name a loopback address, so it counts only for names
    that DNS lacks. A private CA may have such a file too.
    """
    addresses = await _addresses(host, resolver, _RESOLV_CONF) or []
    if resolver:
        return addresses
    if any(map(_is_loopback, addresses)):
        upstream = await _addresses(host, "", _SYSTEMD_RESOLV_CONF)
        return addresses if upstream is None else upstream
    if not addresses:
        with suppress(OSError):
            async with asyncio.timeout(_TIMEOUT_S):
                return list(filterfalse(_is_loopback, await Dialer().resolve(host, 80)))
    return addresses


async def has_text_record(zone: str, name: str, value: str, resolver: str) -> bool:
    """Return whether all of a zone's servers that answer have a TXT record.

    Only if none does, it asks the resolver, which can remember for long that a record was missing.
    """
    hosts = (await _ask(resolver, zone, "NS") or [])[:_NAME_SERVERS_MAX]
    found = await asyncio.gather(*(_ask(resolver, host, "A") for host in hosts))
    usable = (
        a for addresses in found for a in addresses or () if not denial_reason(read_address(a))
    )
    servers = sorted(set(usable))[:_NAME_SERVERS_MAX]
    answers = await asyncio.gather(*(_ask(f"{server}:53", name, "TXT") for server in servers))
    answered = [texts for texts in answers if texts is not None]
    return all(
        f'"{value}"' in texts for texts in answered or [await _ask(resolver, name, "TXT") or []]
    )


async def _ask(resolver: str, name: str, kind: str) -> list[str] | None:
    """Return the records of a name as text; None without an answer."""
    import dns.exception  # noqa: PLC0415 - 10 MB
    import dns.resolver  # noqa: PLC0415

    try:
        client = _new_client(resolver, _RESOLV_CONF)
        answer = await client.resolve(f"{name.removesuffix('.')}.", kind, lifetime=_TIMEOUT_S)
    except dns.resolver.NXDOMAIN, dns.resolver.NoAnswer:
        return []
    except dns.exception.DNSException, OSError:
        return None
    return [record.to_text() for record in answer]


def _is_loopback(address: str) -> bool:
    return Address(address, 0).is_loopback


async def _addresses(host: str, resolver: str, settings_file: str) -> list[str] | None:
    """Return None if there is no name server to ask."""
    import dns.exception  # noqa: PLC0415 - 10 MB
    import dns.resolver  # noqa: PLC0415

    try:
        client = _new_client(resolver, settings_file)
        return list((await client.resolve_name(f"{host}.", lifetime=_TIMEOUT_S)).addresses())
    except dns.resolver.NoResolverConfiguration:
        return None
    except dns.exception.DNSException, OSError:
        return []


def _new_client(resolver: str, settings_file: str) -> Resolver:
    from dns.asyncresolver import Resolver  # noqa: PLC0415 - 10 MB

    client = Resolver(settings_file, configure=not resolver)
    if resolver:
        server = parse_address(resolver)
        client.port, client.nameservers = server.port, [server.host]
    return client
