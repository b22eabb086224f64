"""Unix sockets that only the owner of their directory can use."""

from __future__ import annotations

import contextlib
import os
import socket
import sys
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

OWNER_SOCKET: Final = "rest.sock"
"""The REST API for the owner of a data directory, in that directory."""
KEEP_FILE: Final[dict[str, Any]] = {"cleanup_socket": False} if sys.version_info >= (3, 13) else {}
"""For `asyncio.start_unix_server` with a private socket.

Since Python 3.13 it would look for the socket's file, at the short address that is no longer valid.
"""


def private_socket(path: Path) -> socket.socket:
    """Return a bound socket that only the owner of its file can open. Raises `OSError`.

    It replaces one that a killed process left. Clients can connect only after `listen`.
    """
    path.unlink(missing_ok=True)
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        with short_address(path) as address:
            listener.bind(address)
        path.chmod(0o600)
    except OSError:
        listener.close()
        raise
    return listener


@contextlib.contextmanager
def short_address(path: Path) -> Iterator[str]:
    """Return another name of a path, because the address of a socket has at most 107 bytes."""
    directory = os.open(path.parent, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        yield f"/proc/self/fd/{directory}/{path.name}"
    finally:
        os.close(directory)
