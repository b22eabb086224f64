"""Matches the addresses that discovery lists with the live machines, to find the missing ones.

Numbers alone do not tell: a live machine that is not listed would hide a missing one. But a machine
can be listed under another address than it advertises: a name, another interface, or an address
that NAT translates.
"""

from __future__ import annotations

from collections import Counter
from ipaddress import ip_address
from itertools import chain
from typing import TYPE_CHECKING

from decube.kit.net.addresses import Address
from decube.kit.net.local_addresses import resolve_host

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence


def resolve_aliases(addresses: Iterable[str], own_address: str) -> dict[str, tuple[str, ...]]:
    """Return the other addresses that each one stands for on this machine. May block on DNS."""
    own = _split(own_address)
    aliases = {}
    for listed in map(_split, addresses):
        hosts = [listed.host] if listed.is_ip else resolve_host(listed.host)
        found = {Address(host, listed.port) for host in hosts}
        # A host's own name often resolves to loopback.
        if any(alias.is_loopback for alias in found) and not (own.is_ip and own.is_loopback):
            found.add(Address(own.host, listed.port))
        aliases[str(listed)] = tuple(sorted(map(str, found - {listed})))
    return aliases


def missing_addresses(
    listed: Mapping[str, Sequence[str]],
    live: Mapping[str, Sequence[str] | None],
    silent: Iterable[str] = (),
) -> list[str]:
    """Return the listed addresses that belong to no live machine. Pure.

    `listed` has the aliases of each address. `live` has the IP addresses of each machine by its
    gossip address, or None if they are unknown. `silent` has the gossip addresses of the others.
    """
    missing, unlisted = _match(listed, live)
    all_listed = set(listed).union(*listed.values())
    # Machines meet through the list. If it names none of them, it must have translated addresses.
    is_resolved = all(aliases or _split(entry).is_ip for entry, aliases in listed.items())
    if is_resolved and len(unlisted) == len(live) > 1 and all_listed.isdisjoint(silent):
        return sorted(missing)[len(live) :]
    for address in unlisted:
        # No machine knows its address behind NAT, so each may account for one public address.
        candidates = (
            entry
            for entry, names in missing.items()
            if live[address] is None or (not _is_public(address) and any(map(_is_public, names)))
        )
        missing.pop(next(candidates, ""), None)
    return sorted(missing)


def lists_live_quorum(
    listed: Mapping[str, Sequence[str]], live: Mapping[str, Sequence[str] | None], quorum: int
) -> bool:
    """Return whether a list names only live machines, and at least `quorum` of them. Pure.

    Unlike `missing_addresses`, it lets no machine stand in for an address that NAT may translate.
    """
    missing, unlisted = _match(listed, live)
    return not missing and len(live) - len(unlisted) >= quorum


def _match(
    listed: Mapping[str, Sequence[str]], live: Mapping[str, Sequence[str] | None]
) -> tuple[dict[str, set[str]], list[str]]:
    """Return the entries without a live machine, with their aliases, and the unlisted machines."""
    missing = {address: {address, *aliases} for address, aliases in listed.items()}
    all_listed = set[str]().union(*missing.values())
    claims = {
        address: {str(Address(host, _split(address).port)) for host in hosts or ()}
        for address, hosts in live.items()
    }
    claim_counts = Counter(chain.from_iterable(claims.values()))
    unlisted = []
    for address, claimed in claims.items():
        # An address of several machines, such as that of Docker's bridge, identifies none.
        own = {address, *(claim for claim in claimed if claim_counts[claim] == 1)}
        missing = {entry: names for entry, names in missing.items() if own.isdisjoint(names)}
        if own.isdisjoint(all_listed):
            unlisted.append(address)
    return missing, unlisted


def _is_public(text: str) -> bool:
    address = _split(text)
    return address.is_ip and ip_address(address.host).is_global


def _split(text: str) -> Address:
    """Split an address from DNS or gossip, which `parse_address` could reject."""
    host, _, port = text.rpartition(":")
    return Address(host.strip("[]"), int(port) if port.isdecimal() else 0)
