"""Addresses of this machine. Virtual ones, which move between machines, are not among them."""

from __future__ import annotations

import contextlib
import ctypes
import fcntl
import os
import socket
import struct
from pathlib import Path
from typing import Final, NamedTuple

from decube.kit.net.ip_families import socket_family_of

VIRTUAL_ADDRESS_LABEL: Final = "decube-virtual"
"""Marks a virtual IPv4 address. IPv6 has no labels, so its flags tell."""
# Reserved for documentation (RFC 5737, RFC 3849). Nothing is sent there.
_PROBE_TARGETS: Final = ("192.0.2.1", "2001:db8::1")
_DISCARD_PORT: Final = 9
# See netdevice(7). Unlike netlink, this works under the limits of the systemd unit.
_SIOCGIFCONF: Final = 0x8912
_IFCONF: Final = struct.Struct("iP")
_IFREQ: Final = struct.Struct("16s4x4s" + ("16x" if struct.calcsize("P") > 4 else "8x"))  # noqa: PLR2004
_ADDRESSES_MAX: Final = 256
# See `IFA_F_*` in rtnetlink(7).
_TEMPORARY_OR_DEPRECATED: Final = 0x01 | 0x20
_DUPLICATE: Final = 0x08
_VIRTUAL_PREFIX_AND_FLAGS: Final = ("80", "22")
"""A /128 that is deprecated, not permanent, and has no duplicate address detection."""
_HOST_AND_LINK_SCOPES: Final = ("10", "20")


class InterfaceAddress(NamedTuple):
    """An IP address of this machine, and the name of its interface."""

    address: str
    interface: str
    is_stable: bool = True
    """False for an IPv6 address that is temporary (RFC 8981) or deprecated."""


def default_route_host() -> str:
    """Return the address of the interface with the default route, else the first one."""
    return next(iter(default_route_sources() or own_addresses()), "127.0.0.1")


def default_route_sources() -> list[str]:
    """Return the source address of the default route of each IP family, IPv4 first."""
    return list(filter(None, map(route_source, _PROBE_TARGETS)))


def route_source(host: str) -> str:
    """Return the source address of packets to a host, "" without a route. Nothing is sent."""
    family = socket_family_of(host)
    with contextlib.suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
        probe.connect((host, _DISCARD_PORT))
        source = str(probe.getsockname()[0])
        return "" if source in virtual_addresses() else source
    return ""


def source_for_server(host: str) -> str:
    """Return the address at which a server sees this machine, never loopback. May block on DNS."""
    sources = filter(None, map(route_source, resolve_host(host)))
    remote = (source for source in sources if not source.startswith("127.") and source != "::1")
    return next(remote, "") or default_route_host()


def resolve_host(host: str) -> list[str]:
    """Return the IPs of a name or IP, IPv4 first, and none after an error. May block on DNS."""
    try:
        found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except OSError, UnicodeError:
        return []
    return sorted((str(address[0]) for *_, address in found), key=lambda ip: ":" in ip)


def own_addresses() -> list[str]:
    """Return the addresses at which other machines may reach this one, IPv4 first."""
    return [entry.address for entry in interface_addresses()[:_ADDRESSES_MAX]]


def interface_addresses() -> list[InterfaceAddress]:
    """Return this machine's addresses, IPv4 first, without loopback and link-local ones."""
    return [
        entry
        for entry in (*_ipv4_addresses(), *_ipv6_addresses())
        if not entry.address.startswith(("127.", "169.254."))
        and entry.interface != VIRTUAL_ADDRESS_LABEL
    ]


def virtual_addresses() -> set[str]:
    """Return the virtual addresses that this machine holds at the moment."""
    entries = (*_ipv4_addresses(), *_ipv6_addresses())
    return {entry.address for entry in entries if entry.interface == VIRTUAL_ADDRESS_LABEL}


def own_host_names() -> list[str]:
    """Return the host name with its aliases in /etc/hosts. No name server is asked."""
    names = _local_host_names()
    aliases = (line.partition("#")[0].lower().split()[1:] for line in _read_lines("/etc/hosts"))
    return sorted(names.union(*(line for line in aliases if names.intersection(line))))


def _ipv4_addresses() -> list[InterfaceAddress]:
    buffer = ctypes.create_string_buffer(_IFREQ.size * _ADDRESSES_MAX)
    try:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
            request = _IFCONF.pack(len(buffer), ctypes.addressof(buffer))
            length, _ = _IFCONF.unpack(fcntl.ioctl(probe, _SIOCGIFCONF, request))
    except OSError:
        return []
    return [
        # A label such as `eth0:1` is the name of the interface with a suffix.
        InterfaceAddress(socket.inet_ntoa(address), os.fsdecode(label.rstrip(b"\0").split(b":")[0]))
        for label, address in _IFREQ.iter_unpack(buffer.raw[:length])
    ]


def _ipv6_addresses() -> list[InterfaceAddress]:
    rows = map(str.split, _read_lines("/proc/thread-self/net/if_inet6"))
    return [
        InterfaceAddress(
            socket.inet_ntop(socket.AF_INET6, bytes.fromhex(address)),
            VIRTUAL_ADDRESS_LABEL if (prefix, flags) == _VIRTUAL_PREFIX_AND_FLAGS else interface,
            is_stable=not int(flags, 16) & _TEMPORARY_OR_DEPRECATED,
        )
        for address, _, prefix, scope, flags, interface in rows
        if scope not in _HOST_AND_LINK_SCOPES and not int(flags, 16) & _DUPLICATE
    ]


def _read_lines(file: str) -> list[str]:
    try:
        return Path(file).read_text(errors="replace").splitlines()
    except OSError:
        return []


def is_own_host(host: str) -> bool:
    """Return whether a host name or IP address is local to this machine. May block on DNS."""
    if host.lower() in _local_host_names():
        return True
    try:
        resolved = socket.getaddrinfo(host, 0, type=socket.SOCK_STREAM)
    except OSError, UnicodeError:
        # In Kubernetes the name of a pod can be resolved only after its start.
        return f"{socket.getfqdn().lower()}.".startswith(f"{host.lower()}.")
    return any(_can_bind(family, address[0]) for family, _, _, _, address in resolved)


def _local_host_names() -> set[str]:
    name = socket.gethostname().lower()
    return {name, name.partition(".")[0]}


def _can_bind(family: int, address: object) -> bool:
    with socket.socket(family, socket.SOCK_DGRAM) as probe:
        try:
            probe.bind((address, 0))
        except OSError:
            return False
    return True
