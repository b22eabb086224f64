"""The ports on which the programs of this machine wait for other machines.

A Service's rules come before sockets, so a deployment asks before it publishes a port.
"""

from __future__ import annotations

import struct
from contextlib import suppress
from ipaddress import IPv6Address, ip_address
from pathlib import Path
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterator

_TABLES: Final = {"tcp": "TCP", "tcp6": "TCP", "udp": "UDP", "udp6": "UDP"}
_WAITING: Final = {"TCP": "0A", "UDP": "07"}
"""The states `TCP_LISTEN`, and `TCP_CLOSE` for a UDP socket that is not connected."""


def read_listening_ports() -> list[tuple[str, int, str]]:
    """Return the address, which is "" for all, the port and the protocol of each listener.

    The agent's own are left out: they serve Services, or their ports are reserved.
    """
    own = set(_own_descriptors())
    return sorted(
        {item for item, socket in _read_listeners(Path("/proc/net")) if socket not in own}
    )


def read_listeners_of_process(pid: int) -> list[tuple[str, int, str]]:
    """Return the same for the network namespace of a process. Raises `OSError`."""
    return [listener for listener, _ in _read_listeners(Path("/proc", str(pid), "net"))]


def _read_listeners(directory: Path) -> Iterator[tuple[tuple[str, int, str], str]]:
    for table, protocol in _TABLES.items():
        with suppress(FileNotFoundError), (directory / table).open(encoding="ascii") as rows:
            for _, local, _, state, _, _, _, _, _, inode, *_ in map(str.split, rows):
                if state == _WAITING[protocol]:
                    address, _, port = local.partition(":")
                    yield (_decode_address(address), int(port, 16), protocol), f"socket:[{inode}]"


def _own_descriptors() -> Iterator[str]:
    for link in Path("/proc/self/fd").iterdir():
        with suppress(OSError):  # It was closed meanwhile.
            yield str(link.readlink())


def _decode_address(text: str) -> str:
    """Decode an address, of which each four bytes are a number in the machine's byte order."""
    words = [int(text[start : start + 8], 16) for start in range(0, len(text), 8)]
    address = ip_address(struct.pack(f"={len(words)}I", *words))
    if isinstance(address, IPv6Address):
        address = address.ipv4_mapped or address
    return "" if address.is_unspecified else str(address)
