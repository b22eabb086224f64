"""The listeners of a manager: a Unix socket for its owner, and a TCP port that only reads."""

from __future__ import annotations

import asyncio
import socket
from typing import TYPE_CHECKING, Final, NamedTuple, Self

from decube.kit.addresses import parse_address
from decube.kit.errors import Invalid, system_reason
from decube.kit.http.server import HttpServer
from decube.kit.unix_sockets import KEEP_FILE, private_socket

if TYPE_CHECKING:
    from pathlib import Path

    from decube.parts.etcd_clusters.api.routes import Routes

SOCKET_FILE: Final = "manager.sock"


class Listeners(NamedTuple):
    """The sockets of one manager, which are open from its start."""

    machine: socket.socket
    network: socket.socket | None

    @classmethod
    def open(cls, directory: Path, address: str) -> Self:
        """Open them. Raises `Invalid`."""
        network = _bind_network(address) if address else None
        return cls(_bind_machine(directory), network)

    def close(self) -> None:
        """Close them, if their tasks have not done so."""
        for listener in self:
            if listener is not None:
                listener.close()


def _bind_machine(directory: Path) -> socket.socket:
    """Return the Unix socket in a manager's directory, which only its owner can open."""
    path = directory / SOCKET_FILE
    try:
        listener = private_socket(path)
        # Commands that come before the task runs wait for it, instead of being refused.
        listener.listen()
    except OSError as error:
        raise Invalid(f"cannot make the socket {path}: {system_reason(error)}") from error
    return listener


def _bind_network(address: str) -> socket.socket:
    """Return a TCP socket. Raises `Invalid` if the address cannot be used."""
    place = parse_address(address)
    family = socket.AF_INET6 if ":" in place.host else socket.AF_INET
    try:
        return socket.create_server((place.host, place.port), family=family)
    except OSError as error:
        raise Invalid(
            f"cannot listen on {address}: {system_reason(error)}", field="apiAddr"
        ) from error


async def serve(listener: socket.socket, routes: Routes) -> None:
    """Answer requests until cancelled."""
    connections = HttpServer(routes.answer)
    if listener.family == socket.AF_UNIX:
        server = await asyncio.start_unix_server(connections.serve, sock=listener, **KEEP_FILE)
    else:
        server = await asyncio.start_server(connections.serve, sock=listener)
    try:
        await asyncio.get_running_loop().create_future()
    finally:
        server.close()
        connections.close()
