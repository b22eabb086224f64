"""Sends and receives the probes between agents, which are UDP datagrams to the port of VXLAN.

With that port they pass the same firewalls as the tunnel. Raw sockets share it with the VXLAN
device, which ignores them, and can send from any address through any next hop. They receive only
what the host's firewall has accepted.
"""

from __future__ import annotations

import asyncio
import ctypes
import socket
import struct
from contextlib import ExitStack, suppress
from functools import lru_cache
from ipaddress import ip_address
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kit.net.ip_families import is_ipv6, socket_family_of
from decube.kube.pod_tunnel import VXLAN_PORT

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.agent.network.paths.plan import ReachabilityProbeAddresses

_MAGIC: Final = b"DCP1"
"""In place of the VXLAN flags, with the bit for a valid network id cleared."""
SOURCE_PORT: Final = 61789
"""Another one, as in VXLAN. Otherwise a stateful firewall would take probes for replies."""
_PAYLOAD: Final = struct.Struct("!4s8s??")
_UDP_HEADER: Final = struct.Struct("!HHHH")
_IPV4_HEADER: Final = struct.Struct("!BxH4xBB2x")
"""Up to the addresses. The kernel fills in the id and the checksum."""
_IPV6_HEADER: Final = struct.Struct("!B3xHBB")
_HOP_LIMIT: Final = 64
_SO_ATTACH_FILTER: Final = 26
_DATAGRAM_BYTES_MAX: Final = 256
_READS_PER_EVENT_MAX: Final = 64


class ReachabilityProbeMessage(NamedTuple):
    """A reachability probe between nodes: a request, or the response that echoes its nonce."""

    nonce: bytes
    is_direct_blocked: bool
    """The requester's current verdict on the direct path."""
    is_response: bool = False


class ProbeSocket:
    """Raw sockets that send node reachability probes, and pass received ones to a callback."""

    def __init__(self, on_probe: Callable[[str, ReachabilityProbeMessage], None]) -> None:
        self._on_probe = on_probe
        self._senders: dict[socket.AddressFamily, socket.socket] = {}
        self._open = ExitStack()

    def send(self, route: ReachabilityProbeAddresses, probe: ReachabilityProbeMessage) -> None:
        """Send a reachability probe to a node. Raises `OSError` if a socket cannot be opened."""
        family = socket_family_of(route.source)
        sender = self._senders.get(family) or self._open_sockets(family)
        with suppress(OSError):  # No route, or a firewall: the probe is lost like any other.
            sender.sendto(_encode_probe_packet(route, probe), (route.next_hop, 0))

    def close(self) -> None:
        """Close the sockets. The next `send` opens new ones."""
        self._senders.clear()
        self._open.close()

    def _open_sockets(self, family: socket.AddressFamily) -> socket.socket:
        kind, loop = socket.SOCK_RAW | socket.SOCK_NONBLOCK, asyncio.get_running_loop()
        with ExitStack() as opened:
            sender = opened.enter_context(socket.socket(family, kind, socket.IPPROTO_RAW))
            receiver = opened.enter_context(socket.socket(family, kind, socket.IPPROTO_UDP))
            attach_magic_filter(receiver, _MAGIC)
            loop.add_reader(receiver.fileno(), self._receive_probes, receiver)
            opened.callback(loop.remove_reader, receiver.fileno())
            self._open.push(opened.pop_all())
        self._senders[family] = sender
        return sender

    def _receive_probes(self, receiver: socket.socket) -> None:
        for _ in range(_READS_PER_EVENT_MAX):
            try:
                datagram, (source, *_) = receiver.recvfrom(_DATAGRAM_BYTES_MAX)
            except OSError:
                return
            payload = datagram[-_PAYLOAD.size :]
            if len(payload) == _PAYLOAD.size and payload.startswith(_MAGIC):
                self._on_probe(source, ReachabilityProbeMessage(*_PAYLOAD.unpack(payload)[1:]))


def attach_magic_filter(receiver: socket.socket, magic: bytes) -> None:
    """Let a raw socket receive only the datagrams for VXLAN's port that start with four bytes."""
    is_ipv4 = receiver.family == socket.AF_INET
    program = (
        # X = the length of the IP header, which only IPv4 sockets receive.
        (0xB1 if is_ipv4 else 0x01, 0, 0, 0),
        (0x48, 0, 0, 2),  # A = the destination port
        (0x15, 0, 3, VXLAN_PORT),  # if it differs, drop
        (0x40, 0, 0, _UDP_HEADER.size),  # A = the first word of the payload
        (0x15, 0, 1, int.from_bytes(magic, "big")),  # if it differs, drop
        (0x06, 0, 0, _DATAGRAM_BYTES_MAX),  # accept
        (0x06, 0, 0, 0),  # drop
    )
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in program))
    option = struct.pack("HP", len(program), ctypes.addressof(code))
    receiver.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, option)


@lru_cache(512)
def _encode_probe_packet(
    route: ReachabilityProbeAddresses, probe: ReachabilityProbeMessage
) -> bytes:
    """Encode a probe with its UDP and IP headers."""
    addresses = ip_address(route.source).packed + ip_address(route.destination).packed
    payload, protocol = _PAYLOAD.pack(_MAGIC, *probe), socket.IPPROTO_UDP
    ports, length = (SOURCE_PORT, VXLAN_PORT), _UDP_HEADER.size + len(payload)
    # The Internet checksum, RFC 1071: a sum of 16-bit words with carries is a remainder.
    total = int.from_bytes(addresses + payload, "big") + protocol + 2 * length + sum(ports)
    udp = _UDP_HEADER.pack(*ports, length, 0xFFFF - total % 0xFFFF) + payload
    if is_ipv6(route.source):
        return _IPV6_HEADER.pack(0x60, length, protocol, _HOP_LIMIT) + addresses + udp
    length += _IPV4_HEADER.size + len(addresses)
    return _IPV4_HEADER.pack(0x45, length, _HOP_LIMIT, protocol) + addresses + udp
