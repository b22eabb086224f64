"""Relays connections from the cluster IP of `kubernetes.default` to an API server.

Unlike DNAT, this also reaches a server that listens only on loopback. TLS passes through unchanged.
"""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TYPE_CHECKING, Final

from decube.agent.service_proxy.relays import TcpRelay
from decube.kit.net.keepalive import enable_keepalive

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable

    from decube.agent.service_proxy.relays import Streams
    from decube.client.destination import FailoverList

_BACKLOG: Final = 1024
_CONNECT_TIMEOUT_S: Final = 3.0
_DRAIN_S_MAX: Final = 1.0
"""Enough for a request to finish. Watches are cut, and their clients reconnect."""


async def relay_api_connections(
    listener: socket.socket,
    servers: FailoverList,
    on_rejection: Callable[[str], None] = lambda _: None,
) -> None:
    """Relay TCP connections from `listener` to an API server until cancelled, then close it.

    `TcpRelay` limits the connections.
    """
    relay = TcpRelay(on_rejection)
    accept = partial(relay.accept, lambda _: _connect_to_any_api_server(servers))
    server = await asyncio.start_server(accept, sock=listener, backlog=_BACKLOG)
    try:
        await asyncio.get_running_loop().create_future()
    finally:
        server.close()
        await relay.drain(_DRAIN_S_MAX)


async def _connect_to_any_api_server(servers: FailoverList) -> Streams:
    for server in servers.all():
        try:
            async with asyncio.timeout(_CONNECT_TIMEOUT_S):
                streams = await asyncio.open_connection(*server)
        except OSError:  # also a timeout
            continue
        enable_keepalive(streams[1].get_extra_info("socket"))
        servers.prefer(server)
        servers.add_relayed_connection(streams[1], server)
        return streams
    raise ConnectionRefusedError("no API server accepts a connection")
