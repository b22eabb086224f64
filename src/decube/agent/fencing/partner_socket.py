"""Carries renewals between the holder of a fence and its partner, without a server.

They are UDP datagrams to the port of VXLAN, so they pass the same firewalls as the probes between
nodes. A response echoes the time of its request, and both are signed with the term.
"""

from __future__ import annotations

import asyncio
import hashlib
import hmac
import socket
import struct
from contextlib import suppress
from functools import lru_cache
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.agent.network.paths.probe_socket import SOURCE_PORT, attach_magic_filter
from decube.kit.net.ip_families import socket_family_of
from decube.kube.fencing.protocol import FENCES_MAX
from decube.kube.pod_tunnel import VXLAN_PORT

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

_MAGIC: Final = b"DCF1"
_BODY: Final = struct.Struct("!4s8sd?")
_SIGNATURE_BYTES: Final = 16
_PAYLOAD_BYTES: Final = _BODY.size + _SIGNATURE_BYTES
_UDP_HEADER: Final = struct.pack("!HHHH", SOURCE_PORT, VXLAN_PORT, 8 + _PAYLOAD_BYTES, 0)
_UDP_CHECKSUM_OFFSET: Final = 6
_DATAGRAM_BYTES_MAX: Final = 256
_READS_PER_EVENT_MAX: Final = 256


class Renewal(NamedTuple):
    """A holder's request, or its partner's response. The time is that of the holder's clock."""

    term: str
    requested_s: float
    is_response: bool = False


def encode_renewal(renewal: Renewal) -> bytes:
    """Return the payload of a renewal. It does not reveal the term."""
    body = _BODY.pack(_MAGIC, _digest_of(renewal.term), renewal.requested_s, renewal.is_response)
    return body + hmac.digest(renewal.term.encode(), body, "sha256")[:_SIGNATURE_BYTES]


def decode_renewal(payload: bytes, terms: Iterable[str]) -> Renewal | None:
    """Return the renewal in a payload, or None unless one of these terms has signed it."""
    if len(payload) != _PAYLOAD_BYTES:
        return None
    _, digest, requested_s, is_response = _BODY.unpack_from(payload)
    for term in terms:
        if _digest_of(term) == digest:
            renewal = Renewal(term, requested_s, is_response)
            return renewal if hmac.compare_digest(encode_renewal(renewal), payload) else None
    return None


@lru_cache(2 * FENCES_MAX)
def _digest_of(term: str) -> bytes:
    return hashlib.sha256(term.encode()).digest()[:8]


class PartnerSocket:
    """Raw sockets that send renewals, and pass each payload with its source to a callback."""

    def __init__(self, on_payload: Callable[[str, bytes], None]) -> None:
        self._on_payload = on_payload
        self._sockets: dict[socket.AddressFamily, socket.socket] = {}

    def listen(self, ip: str) -> socket.socket:
        """Return the socket for the family of an IP. Raises `OSError` if it cannot be opened."""
        family = socket_family_of(ip)
        if family not in self._sockets:
            raw = socket.socket(family, socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.IPPROTO_UDP)
            try:
                attach_magic_filter(raw, _MAGIC)
                if family == socket.AF_INET6:  # IPv4 needs no checksum.
                    raw.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_CHECKSUM, _UDP_CHECKSUM_OFFSET)
            except OSError:
                raw.close()
                raise
            asyncio.get_running_loop().add_reader(raw.fileno(), self._receive, raw)
            self._sockets[family] = raw
        return self._sockets[family]

    def send(self, ip: str, renewal: Renewal) -> None:
        """Send a renewal. Without a socket or a route it is lost, like any other datagram."""
        with suppress(OSError):
            self.listen(ip).sendto(_UDP_HEADER + encode_renewal(renewal), (ip, 0))

    def close(self) -> None:
        """Close the sockets. The next `listen` or `send` opens a new one."""
        for raw in self._sockets.values():
            asyncio.get_running_loop().remove_reader(raw.fileno())
            raw.close()
        self._sockets.clear()

    def _receive(self, raw: socket.socket) -> None:
        for _ in range(_READS_PER_EVENT_MAX):
            try:
                datagram, (source, *_) = raw.recvfrom(_DATAGRAM_BYTES_MAX)
            except OSError:
                return
            self._on_payload(source, datagram[-_PAYLOAD_BYTES:])
