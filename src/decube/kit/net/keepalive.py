"""TCP keep-alive, which detects a dead peer and stops a NAT from dropping an idle connection."""

from __future__ import annotations

import socket
from typing import Final

_IDLE_S: Final = 30
"""As in Go's HTTP client and in etcd."""


def enable_keepalive(
    sock: socket.socket | None, idle_s: int = _IDLE_S, interval_s: int = _IDLE_S
) -> None:
    """Probe a connection after `idle_s` of silence, then every `interval_s`. Only for TCP."""
    if sock is None or sock.family not in (socket.AF_INET, socket.AF_INET6):
        return
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    if hasattr(socket, "TCP_KEEPIDLE"):
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, idle_s)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, interval_s)
