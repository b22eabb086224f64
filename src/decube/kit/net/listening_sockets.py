"""Lists the sockets that listen in this network namespace, and their programs. See proc(5)."""

from __future__ import annotations

import os
import re
import sys
from contextlib import suppress
from ipaddress import IPv6Address, ip_address
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator

_LISTENING: Final = {"TCP": "0A", "UDP": "07"}
"""The state of a socket that accepts any peer."""
_WORD_DIGITS: Final = 8
_PYTHON_SCRIPT: Final = re.compile(r"(?:-[BEIOPSsum]+\0)*(?!-)(?:[^\0]*/)?([\w.-]{1,64})\0")
"""A script or module after options without a value. The code of `-c` can have secrets."""


class ListeningSocket(NamedTuple):
    """A TCP socket that listens, or a UDP socket without a peer."""

    ip: str
    """`0.0.0.0` or `::` for all addresses."""
    protocol: str
    port: int
    inode: int

    @property
    def has_all_addresses(self) -> bool:
        """Whether it is bound to a wildcard address."""
        return ip_address(self.ip).is_unspecified

    def accepts(self, ip: str) -> bool:
        """Return whether it gets the packets for one of the machine's IPs. `::` includes IPv4."""
        return self.ip in (ip, "::") or (self.has_all_addresses and ":" not in ip)


class SocketOwner(NamedTuple):
    """A process that has a socket open."""

    pid: int
    program: str


def read_listening_sockets() -> list[ListeningSocket]:
    """Return the sockets that other machines can reach, so none on loopback. Blocks."""
    return [
        found
        for protocol in _LISTENING
        for suffix in ("", "6")
        for found in _read_table(protocol, suffix)
        if not ip_address(found.ip).is_loopback
    ]


def has_udp_listener(ip: str, port: int) -> bool:
    """Return whether a socket gets the datagrams for a port of one of the machine's IPs."""
    sockets = (found for suffix in ("", "6") for found in _read_table("UDP", suffix))
    return any(found.port == port and found.accepts(ip) for found in sockets)


def find_socket_owners(inodes: Collection[int]) -> dict[int, SocketOwner]:
    """Return the newest process of each socket, where it is visible. Blocks.

    The newest one is the service, and not the systemd that has opened the socket for it.
    """
    links, owners = {f"socket:[{inode}]": inode for inode in inodes}, {}
    processes = (path.name for path in Path("/proc").iterdir()) if links else ()
    for pid in sorted(int(name) for name in processes if name.isdecimal()):
        with suppress(OSError), os.scandir(f"/proc/{pid}/fd") as files:  # It may have ended.
            for file in files:
                with suppress(OSError):
                    if inode := links.get(os.readlink(file)):  # noqa: PTH115 - thousands
                        owners[inode] = SocketOwner(pid, _read_program(pid))
    return owners


def _read_program(pid: int) -> str:
    """Return the name of a process. For Python it is that of the script, as with a `#!` line."""
    name = Path(f"/proc/{pid}/comm").read_text(errors="replace").strip()
    if name.startswith("python"):
        arguments = Path(f"/proc/{pid}/cmdline").read_text(errors="replace").partition("\0")[2]
        if script := _PYTHON_SCRIPT.match(arguments):
            return script[1]
    return name


def _read_table(protocol: str, suffix: str) -> Iterator[ListeningSocket]:
    table = Path(f"/proc/thread-self/net/{protocol.lower()}{suffix}")
    with suppress(OSError), table.open(encoding="ascii") as lines:  # There may be no IPv6.
        next(lines, "")
        for line in lines:
            _, local, _, state, _, _, _, _, _, inode, *_ = line.split()
            if state == _LISTENING[protocol]:
                ip, _, port = local.partition(":")
                yield ListeningSocket(_parse_ip(ip), protocol, int(port, 16), int(inode))
            elif protocol == "TCP":
                return  # Listeners come first, before any number of connections.


def _parse_ip(digits: str) -> str:
    words = (digits[start : start + _WORD_DIGITS] for start in range(0, len(digits), _WORD_DIGITS))
    ip = ip_address(b"".join(int(word, 16).to_bytes(4, sys.byteorder) for word in words))
    return str(ip.ipv4_mapped or ip) if isinstance(ip, IPv6Address) else str(ip)
