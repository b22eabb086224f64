"""The listeners of a manager: a Unix socket for its owner, and a read-only TCP port."""

from __future__ import annotations

import asyncio
import socket
from typing import TYPE_CHECKING, NamedTuple, Self

from decube.config.cluster_paths import MANAGER_SOCKET
from decube.kit.errors import Invalid, system_reason
from decube.kit.http.server import HttpServer
from decube.kit.net.addresses import parse_address
from decube.kit.net.ip_families import socket_family_of
from decube.kit.net.unix_sockets import bind_private_socket

if TYPE_CHECKING:
    from pathlib import Path

    from decube.etcd_clusters.api.routes import ManagerRouter


class ManagerListeners(NamedTuple):
    """The manager's listening sockets, which are bound before its tasks start."""

    unix: socket.socket
    tcp: socket.socket | None

    @classmethod
    def open(cls, directory: Path, address: str) -> Self:
        """Bind the Unix socket, and the TCP port if `address` is set. Raises `Invalid`."""
        tcp = _bind_tcp(address) if address else None
        return cls(_bind_unix(directory), tcp)

    def close(self) -> None:
        """Close the sockets, unless their servers have already done so."""
        for listener in self:
            if listener is not None:
                listener.close()


def _bind_unix(directory: Path) -> socket.socket:
    """Bind the Unix socket in the manager's directory, accessible only to its owner."""
    path = directory / MANAGER_SOCKET
    try:
        listener = bind_private_socket(path)
        # Listen at once, so that early commands queue instead of failing to connect.
        listener.listen()
    except OSError as error:
        raise Invalid(f"cannot make the socket {path}: {system_reason(error)}") from error
    return listener


def _bind_tcp(address: str) -> socket.socket:
    """Bind the TCP port. Raises `Invalid` if the address cannot be used."""
    parsed = parse_address(address)
    family = socket_family_of(parsed.host)
    try:
        return socket.create_server((parsed.host, parsed.port), family=family)
    except OSError as error:
        raise Invalid(
            f"cannot listen on {address}: {system_reason(error)}", field="apiAddr"
        ) from error


async def serve(listener: socket.socket, routes: ManagerRouter) -> None:
    """Serve HTTP requests on a listening socket until cancelled."""
    connections = HttpServer(routes.dispatch)
    if listener.family == socket.AF_UNIX:
        server = await asyncio.start_unix_server(
            connections.serve, sock=listener, cleanup_socket=False
        )
    else:
        server = await asyncio.start_server(connections.serve, sock=listener)
    try:
        await asyncio.get_running_loop().create_future()
    finally:
        server.close()
        connections.close()
