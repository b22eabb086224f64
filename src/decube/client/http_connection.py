"""Connects to a `Destination`, and pools the connections.

This is the transport of `HttpClient`, of the aggregator and of admission webhooks. Each of these
decides what it sends, which requests it repeats, and how it words `CONNECTION_ERRORS`.
"""

from __future__ import annotations

import asyncio
import ssl
from typing import TYPE_CHECKING

from decube.kit.http.async_connections import Connection, open_connection
from decube.kit.http.messages import CONNECTION_ERRORS, HTTP_PORT, HTTPS_PORT
from decube.kit.net.unix_sockets import short_socket_path

if TYPE_CHECKING:
    import socket

    from decube.client.destination import Destination
    from decube.kit.clock import Clock


class ConnectionPool:
    """Keeps idle connections, each under a key that identifies its peer."""

    def __init__(self, size_max: int, clock: Clock | None = None) -> None:
        """Only with a `clock` do connections have an idle time."""
        self.size_max = size_max
        self._now_s = clock.monotonic_s if clock else lambda: 0.0
        self._idle: dict[Connection, tuple[object, float]] = {}

    def take(self, key: object) -> Connection | None:
        """Remove and return the most recently used connection to a peer, if there is one."""
        for connection, (idle_key, _) in reversed(self._idle.items()):
            if idle_key == key and connection.is_reusable:
                self._remove(connection)
                return connection
        return None

    def release(self, connection: Connection, key: object) -> None:
        """Keep a connection if it is reusable and there is room, or else close it."""
        if connection.is_reusable and len(self._idle) < self.size_max:
            self._idle[connection] = key, self._now_s()
            connection.on_close = self._remove  # This frees the buffers of its TLS session.
        else:
            connection.close()

    def close_idle_connections(self, idle_s_max: float = 0) -> None:
        """Close the connections that have been idle for some time, by default all."""
        while self._idle:
            connection, (_, since_s) = next(iter(self._idle.items()))  # the longest idle
            if self._now_s() - since_s < idle_s_max:
                return
            self._remove(connection)
            connection.close()

    def _remove(self, connection: Connection) -> None:
        self._idle.pop(connection, None)


async def connect(destination: Destination, tunnel: socket.socket | None = None) -> Connection:
    """Connect to a server, or through `tunnel`, a connected Unix socket that leads to it."""
    if destination.proxy and destination.may_bypass_proxy:
        return await _connect_with_or_without_proxy(destination)
    host, tls, name = destination.host, destination.context, destination.name
    async with asyncio.timeout(destination.connect_timeout_s):
        if tunnel is None and destination.socket is None:
            port = destination.port or (HTTPS_PORT if tls else HTTP_PORT)
            return await open_connection(
                host, port, tls=tls, server_hostname=name, proxy=destination.proxy
            )
        loop, connection = asyncio.get_running_loop(), Connection()
        if tunnel is not None:
            # The transport closes its own copy of the socket, later.
            await loop.create_unix_connection(
                lambda: connection, sock=tunnel.dup(), ssl=tls, server_hostname=name
            )
        elif destination.socket is not None:
            with short_socket_path(destination.socket) as path:
                await loop.create_unix_connection(lambda: connection, path)
    return connection


async def _connect_with_or_without_proxy(destination: Destination) -> Connection:
    """If both fail, raise the proxy's error, unless the server itself was reached."""
    timeout_s = destination.connect_timeout_s / 2
    attempt = destination._replace(may_bypass_proxy=False, connect_timeout_s=timeout_s)
    try:
        return await connect(attempt)
    except CONNECTION_ERRORS as of_proxy:
        try:
            return await connect(attempt._replace(proxy=None))
        except ssl.SSLError:
            raise
        except OSError:
            raise of_proxy from None
