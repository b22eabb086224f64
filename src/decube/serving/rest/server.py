"""The REST server: its application, its streams, and its listener.

A stop ends the watches, whose clients resume by resource version, and accepts no connections. Then
it waits for running requests, and closes the remaining connections after a time limit.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from decube.serving.open_streams import OpenStreams
from decube.serving.rest.access import RestAccess
from decube.serving.rest.middleware import RestMiddleware
from decube.serving.rest.router import Router
from decube.serving.rest.routing import RestRoutes, RestStreams
from decube.serving.rest.streams import Drain
from decube.serving.rest.transport.listener import ConnectionLimits, HttpListener, ListenerOptions

if TYPE_CHECKING:
    from decube.kit.net.addresses import Address
    from decube.serving.rest.dependencies import RestDependencies


class RestServer:
    """The REST server. Call `start`, then `stop` once, both on the same event loop."""

    def __init__(self, dependencies: RestDependencies) -> None:
        self._dependencies = dependencies
        self._drain = Drain()
        self._listener: HttpListener | None = None
        self._revalidation: asyncio.Task[None] | None = None
        self._address = dependencies.options.listen

    @property
    def address(self) -> Address:
        """The listen address. After `start` it has the actual port."""
        return self._address

    async def start(self) -> Address:
        """Listen and serve. Raises `OSError` if the address is not available."""
        options = self._dependencies.options
        access = RestAccess(self._dependencies.guard, self._dependencies.guarded_mode)
        open_streams = OpenStreams(self._dependencies.clock)
        streams = RestStreams(
            drain=self._drain,
            bookmark_interval_s=options.bookmark_interval_s,
            recheck=access.recheck,
            revocation_of=lambda scope: open_streams.add(access.permit_of(scope)),
        )
        routes = [
            part_routes
            for part in self._dependencies.parts
            if (part_routes := part.rest_routes(streams))
        ]
        app = RestMiddleware(
            Router(routes, options, self._dependencies.version, access),
            {prefix: mounted for part in routes for prefix, mounted in part.mounts.items()},
            self._dependencies,
        )
        self._listener = HttpListener(app, self._listener_options(routes))
        self._address = await self._listener.start()
        self._dependencies.port_metrics.add("rest", self._listener)
        self._revalidation = asyncio.create_task(open_streams.run(), name="rest-open-streams")
        return self._address

    def _listener_options(self, routes: list[RestRoutes]) -> ListenerOptions:
        options = self._dependencies.options
        limits = ConnectionLimits(
            timeout_s=options.timeout_s,
            header_bytes_max=options.header_bytes_max,
            connections_max=options.connections_max,
            streamed_suffixes=tuple(suffix for part in routes for suffix in part.streamed_suffixes),
        )
        return ListenerOptions(
            listen=options.listen,
            limits=limits,
            budget=options.budget,
            keep_alive_s=options.keep_alive_s,
            certificate=options.certificate,
            handshake_timeout_s=options.handshake_timeout_s,
            owner_socket=options.owner_socket,
        )

    async def stop(self, timeout_s: float = 10.0) -> None:
        """Finish running requests for at most `timeout_s`, then close all connections."""
        if self._listener is None:
            return
        self._drain.begin()
        await self._listener.stop(timeout_s)
        if self._revalidation is not None:
            self._revalidation.cancel()
