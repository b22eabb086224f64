"""Asks a socket for input without waiting."""

from __future__ import annotations

import select
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import socket


def is_readable(sock: socket.socket) -> bool:
    """Return whether a socket has bytes or an end to read."""
    if not hasattr(select, "poll"):  # Windows, whose `select` also takes descriptors above 1,023
        return bool(select.select([sock], [], [], 0)[0])
    poll = select.poll()
    poll.register(sock, select.POLLIN)
    return bool(poll.poll(0))
