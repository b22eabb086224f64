"""The addresses and ports that no Service may take, such as those of SSH and of DeCube's APIs.

A Service's rules come before the sockets of a machine, and also apply to what the machine sends. So
one Service could cut a cluster off from its administrators, or agents from their servers.

| entry           | reserves                                                        |
|-----------------|-----------------------------------------------------------------|
| `22/tcp`        | the port at the addresses of all machines, but not at other IPs |
| `10.0.0.5:5432` | the port at this address                                        |
| `10.0.0.0/24`   | all ports of these addresses, except for those of machines      |
"""

from __future__ import annotations

import re
from collections import defaultdict
from contextlib import suppress
from functools import cached_property
from ipaddress import ip_address, ip_interface, ip_network
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.net.addresses import PORT_MAX

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

SSH_PORT: Final = 22
_PORTS: Final = re.compile(
    r"(?:(?P<ipv4>[\d.]+):|\[(?P<ipv6>[\da-f:.]+)\]:)?"
    r"(?P<first>\d{1,9})(?:-(?P<last>\d{1,9}))?(?:/(?P<protocol>tcp|udp|sctp))?",
    re.ASCII | re.IGNORECASE,
)


class ReservedAddress(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One entry of the set. Raises `ValueError` unless its fields are valid and canonical."""

    address: str = ""
    """An IP, a CIDR if there are no `ports`, or "" for the addresses of all machines."""
    ports: tuple[int, int] | None = None
    """The first and the last port, or None for all."""
    protocol: str = ""
    """As in a Service's port, or "" for all."""
    purpose: str
    """Completes "is reserved for"."""

    def __post_init__(self) -> None:
        # The fields become a part of nftables rules.
        if self.ports and not 0 < self.ports[0] <= self.ports[1] <= PORT_MAX:
            raise ValueError(f"ports go from 1 to {PORT_MAX}, the lower one first")
        if self.protocol not in ("", "TCP", "UDP", "SCTP"):
            raise ValueError(f"{self.protocol} is not a protocol")
        if self.address or not self.ports:
            parse = ip_network if "/" in self.address and not self.ports else ip_address
            if "%" in self.address or str(parse(self.address)) != self.address:
                raise ValueError(f"{self.address} is not a canonical address")

    def has_port(self, protocol: str, port: int) -> bool:
        """Return whether this entry names a port. One for a whole address names none."""
        first, last = self.ports or (0, -1)
        return first <= port <= last and self.protocol in ("", protocol)


class ReservedAddressFields(msgspec.Struct, frozen=True):
    """The form in which a set is sent to other servers and to agents, and saved."""

    entries: tuple[ReservedAddress, ...] = ()
    machines: tuple[str, ...] = ()
    """The IPs of servers and nodes."""


class ReservedAddressSet:
    """Finds out whether, and for what, an address is reserved. Immutable."""

    def __init__(
        self, entries: Iterable[ReservedAddress] = (), machines: Iterable[str] = ()
    ) -> None:
        """Items of `machines` that are not IPs, such as host names, are left out."""
        self.entries = tuple(dict.fromkeys(entries))
        self.machines = frozenset(filter(None, map(canonical_ip_or_empty, machines)))
        self.whole_ips: dict[str, str] = {}
        """The purpose of each single IP whose ports are all reserved."""
        self._by_ip: defaultdict[str, list[ReservedAddress]] = defaultdict(list)
        self._networks = [
            (ip_network(entry.address), entry.purpose)
            for entry in self.entries
            if "/" in entry.address
        ]
        for entry in self.entries:
            if entry.ports:
                self._by_ip[entry.address].append(entry)
            elif "/" not in entry.address:
                self.whole_ips.setdefault(entry.address, entry.purpose)

    @classmethod
    def merge(cls, *sets: ReservedAddressFields | ReservedAddressSet) -> ReservedAddressSet:
        """Return the union of sets. For a port in several, the first one's purpose counts."""
        return cls(
            (entry for other in sets for entry in other.entries),
            (ip for other in sets for ip in other.machines),
        )

    @cached_property
    def fields(self) -> ReservedAddressFields:
        """The entries and the machines, in an order that is the same for equal sets."""
        return ReservedAddressFields(self.entries, tuple(sorted(self.machines)))

    def find(self, ip: str, protocol: str, port: int, *, is_machine: bool = False) -> str:
        """Return the purpose for which a port of a canonical IP is reserved, or "".

        `is_machine` says that the IP is that of a machine, even if the set does not know it.
        """
        if purpose := self.find_whole_address(ip):
            return purpose
        entries = self._by_ip.get(ip, [])
        if is_machine or ip in self.machines:
            entries = self._by_ip.get("", []) + entries
        return _purpose_of_port(entries, protocol, port)

    def find_whole_address(self, ip: str) -> str:
        """Return the purpose for which all ports of a canonical IP are reserved, or ""."""
        if ip in self.machines:
            return ""
        purposes = (purpose for network, purpose in self._networks if ip_address(ip) in network)
        return self.whole_ips.get(ip) or next(purposes, "")

    def find_on_all_machines(self, protocol: str, port: int) -> str:
        """Return the purpose for which a port is reserved on every machine, or ""."""
        return _purpose_of_port(self._by_ip.get("", ()), protocol, port)

    def find_on_any_machine(self, protocol: str, port: int) -> str:
        """Return the purpose for which a port is reserved on at least one machine, or ""."""
        return _purpose_of_port(self._entries_of_machines, protocol, port)

    def has_ports_of(self, ip: str) -> bool:
        """Return whether any single port of a canonical IP can be reserved."""
        return ip in self.machines or ip in self._by_ip

    def ports_of_machines_in(self, ports: range) -> Iterator[int]:
        """Yield those of `ports` that are reserved on a machine, for any protocol."""
        for entry in self._entries_of_machines:
            first, last = entry.ports or (0, -1)
            yield from range(max(first, ports.start), min(last + 1, ports.stop))

    @cached_property
    def _entries_of_machines(self) -> list[ReservedAddress]:
        """One entry for each distinct port, of which a thousand nodes have only a few."""
        distinct: dict[object, ReservedAddress] = {}
        for ip in ("", *sorted(self.machines & self._by_ip.keys())):
            for entry in self._by_ip.get(ip, ()):
                distinct.setdefault((entry.ports, entry.protocol), entry)
        return list(distinct.values())


def reserve_port(port: int, protocol: str, purpose: str, ip: str = "") -> ReservedAddress:
    """Return the entry for one port of all machines, or of a canonical `ip`."""
    return ReservedAddress(address=ip, ports=(port, port), protocol=protocol, purpose=purpose)


def parse_reserved_address(text: str, purpose: str) -> ReservedAddress:
    """Parse `[IP:]PORT[-PORT][/PROTOCOL]`, an IP or a CIDR. Raises `ValueError`."""
    match = _PORTS.fullmatch(text := text.strip())
    try:
        if match is None:
            parsed = ip_network(text) if "/" in text else ip_address(text)
            return ReservedAddress(address=str(parsed), purpose=purpose)
        ip = match["ipv4"] or match["ipv6"]
        return ReservedAddress(
            address="" if not ip or ip_address(ip).is_unspecified else str(ip_address(ip)),
            ports=(int(match["first"]), int(match["last"] or match["first"])),
            protocol=(match["protocol"] or "").upper(),
            purpose=purpose,
        )
    except ValueError as error:
        reason = f": {error}" if match or _is_interface(text) else ""
        raise ValueError(
            f'"{text}" is not like 5432, 8000-8100/udp, 10.0.0.5:443, 10.0.0.5 or 10.0.0.0/24'
            + reason
        ) from error


def read_reserved_address(text: str) -> str:
    """Validate an item of the setting `orchestrator.reserved_addresses`. Raises `ValueError`."""
    parse_reserved_address(text, "")
    return text.strip()


def read_reserved_port(text: str) -> str:
    """Validate an item of the setting `orchestrator.ssh_ports`. Raises `ValueError`."""
    if not re.fullmatch(r"[0-9]{1,5}", text := text.strip()) or not 0 < int(text) <= PORT_MAX:
        raise ValueError(f'"{text}" is not a port from 1 to {PORT_MAX}')
    return text


def canonical_ip_or_empty(host: str) -> str:
    """Return an IP in its canonical form, or "" for a name or an address with a zone."""
    try:
        return "" if "%" in host else str(ip_address(host))
    except ValueError:
        return ""


def _purpose_of_port(entries: Iterable[ReservedAddress], protocol: str, port: int) -> str:
    return next((entry.purpose for entry in entries if entry.has_port(protocol, port)), "")


def _is_interface(text: str) -> bool:
    """Return whether a text would be a CIDR without its host bits."""
    with suppress(ValueError):
        return bool(ip_interface(text))
    return False
