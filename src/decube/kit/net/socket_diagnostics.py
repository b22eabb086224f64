"""Asks Linux for the state of the other end of a local TCP connection. See sock_diag(7)."""

from __future__ import annotations

import socket
import struct
from typing import Final

from decube.kit.net.netlink import NetlinkClient

_NETLINK_SOCK_DIAG, _SOCK_DIAG_BY_FAMILY = 4, 20
_TCP_FIN_WAIT1: Final = 4
_REQUEST: Final = struct.Struct(">BB6xHH16s16s4xq")
"""`inet_diag_req_v2`: family, protocol, both ports, both addresses and a cookie."""
_NO_COOKIE: Final = -1


def is_local_peer_closing(connection: socket.socket) -> bool:
    """Return whether the peer has closed, but its FIN is still queued. False if that is unknown."""
    family = connection.family
    try:
        peer, own = connection.getpeername(), connection.getsockname()
        addresses = (socket.inet_pton(family, end[0]) for end in (peer, own))
        request = _REQUEST.pack(family, socket.IPPROTO_TCP, peer[1], own[1], *addresses, _NO_COOKIE)
        with NetlinkClient(_NETLINK_SOCK_DIAG) as kernel:
            found = kernel.request(_SOCK_DIAG_BY_FAMILY, request)
    except OSError:
        return False
    return any(message[1] == _TCP_FIN_WAIT1 for message in found)
