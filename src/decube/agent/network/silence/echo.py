"""Sends ICMP echo requests, to which a machine's kernel responds however busy its programs are."""

from __future__ import annotations

import os
import socket
import struct
from contextlib import suppress
from typing import Final

from decube.kit.net.ip_families import socket_family_of

_HEADER: Final = struct.Struct("!BBH")
_REQUEST_TYPES: Final = {socket.AF_INET: 8, socket.AF_INET6: 128}
_SOL_RAW, _ICMP_FILTER = 255, 1
_ECHO_REPLY, _ECHO_REPLY_V6 = 0, 129
_NONCE_BYTES: Final = 12
_PACKET_BYTES_MAX: Final = 256
_READS_MAX: Final = 1024


class EchoSocket:
    """Raw sockets that are read on demand, so that a reply wakes nobody."""

    def __init__(self) -> None:
        self._sockets: dict[socket.AddressFamily, socket.socket] = {}
        self._nonce = os.urandom(_NONCE_BYTES)

    def send(self, address: str) -> None:
        """Send a request. Raises `OSError` if the kernel denies raw sockets."""
        family = socket_family_of(address)
        if family not in self._sockets:
            self._sockets[family] = _open_socket(family)
        # A reply can come from another address of the machine, so the request names its target.
        body, kind = self._nonce + socket.inet_pton(family, address), _REQUEST_TYPES[family]
        # The Internet checksum, RFC 1071. For IPv6 the kernel replaces it.
        checksum = 0xFFFF - ((kind << 8) + int.from_bytes(body)) % 0xFFFF
        with suppress(OSError):  # No route, or a firewall: the request is lost like any other.
            self._sockets[family].sendto(_HEADER.pack(kind, 0, checksum) + body, (address, 0))

    def read_replies(self) -> set[str]:
        """Return the addresses that have replied since the last call."""
        addresses = set()
        for family, receiver in self._sockets.items():
            for _ in range(_READS_MAX):
                try:
                    packet = receiver.recv(_PACKET_BYTES_MAX)
                except OSError:
                    break
                with suppress(ValueError):  # It is the reply to another program.
                    addresses.add(socket.inet_ntop(family, packet.partition(self._nonce)[2]))
        return addresses

    def close(self) -> None:
        """Close the sockets. The next `send` opens new ones."""
        while self._sockets:
            self._sockets.popitem()[1].close()


def _open_socket(family: socket.AddressFamily) -> socket.socket:
    """Return a socket that receives only echo replies. A bit of a filter blocks that type."""
    kind = socket.SOCK_RAW | socket.SOCK_NONBLOCK
    if family == socket.AF_INET:
        opened = socket.socket(family, kind, socket.IPPROTO_ICMP)
        opened.setsockopt(_SOL_RAW, _ICMP_FILTER, struct.pack("i", ~(1 << _ECHO_REPLY)))
        return opened
    opened = socket.socket(family, kind, socket.IPPROTO_ICMPV6)
    word, bit = divmod(_ECHO_REPLY_V6, 32)
    words = (~(1 << bit) if index == word else -1 for index in range(8))
    opened.setsockopt(socket.IPPROTO_ICMPV6, _ICMP_FILTER, struct.pack("8i", *words))
    return opened
