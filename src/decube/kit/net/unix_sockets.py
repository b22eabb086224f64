"""Unix sockets that only the owner of their directory can use, and the credentials of peers."""

from __future__ import annotations

import contextlib
import errno
import os
import socket
import struct
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

OWNER_SOCKET: Final = "rest.sock"
"""The file name of the socket on which the owner of a data directory reaches the REST API."""
_UCRED: Final = struct.Struct("iII")
"""`struct ucred`: process, user and group."""


class PeerCredentials(NamedTuple):
    """The process at the other end of a Unix socket."""

    pid: int
    uid: int
    gid: int


def peer_credentials(connection: socket.socket) -> PeerCredentials:
    """Return the credentials that the peer had when it connected or began to listen."""
    encoded = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _UCRED.size)
    return PeerCredentials(*_UCRED.unpack(encoded))


def bind_private_socket(path: Path) -> socket.socket:
    """Bind a socket with mode 0600, replacing a stale one. The caller calls `listen`.

    Its address is an expired `short_socket_path`, so asyncio needs `cleanup_socket=False`.
    """
    path.unlink(missing_ok=True)
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        with short_socket_path(path) as address:
            listener.bind(address)
        path.chmod(0o600)
    except OSError:
        listener.close()
        raise
    return listener


@contextlib.contextmanager
def short_socket_path(path: Path) -> Iterator[str]:
    """Yield a short alias of a socket's path through /proc: `sun_path` has only 107 bytes."""
    if not hasattr(socket, "AF_UNIX"):
        raise OSError(errno.EAFNOSUPPORT, "this system has no Unix sockets")
    if not hasattr(os, "O_PATH"):  # macOS
        yield str(path)
        return
    directory = os.open(path.parent, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        yield f"/proc/self/fd/{directory}/{path.name}"
    finally:
        os.close(directory)
