"""Queries the health socket of a data directory. Imports little, because probes run often."""

from __future__ import annotations

import socket
from typing import TYPE_CHECKING, Final

from decube.kit.errors import Unavailable, system_reason
from decube.kit.net.unix_sockets import short_socket_path

if TYPE_CHECKING:
    from pathlib import Path

SOCKET_FILE: Final = "health.sock"
TIMEOUT_S: Final = 5.0
_RESPONSE_BYTES_MAX: Final = 4096


class NoServer(Unavailable):
    """Nothing listens on the health socket, or this user cannot reach it."""


def query_health(directory: Path, excluded: str) -> str:
    """Return the problem of the server on a data directory, or "". Raises `Unavailable`."""
    try:
        with (
            short_socket_path(directory / SOCKET_FILE) as address,
            socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as client,
        ):
            client.settimeout(TIMEOUT_S)
            client.connect(address)
            client.sendall(f"{excluded}\n".encode())
            with client.makefile(encoding="utf-8") as response:
                line = response.readline(_RESPONSE_BYTES_MAX)
    except TimeoutError as error:
        raise Unavailable(f"the server on {directory} does not respond") from error
    except OSError as error:
        raise NoServer(
            f"no server is ready on {directory}: {system_reason(error)}",
            hint="--data-dir selects another data directory; `decube status` calls a server by "
            "its address",
        ) from error
    if not line:
        raise Unavailable(f"the server on {directory} does not respond")
    return line.strip()
