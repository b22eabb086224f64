"""Pools the HTTPS connections to admission and conversion webhooks.

A new connection to a pod costs two TLS handshakes: one for the tunnel through its node's agent, and
one with the webhook. Reuse matters because a list or watch of converted objects makes many calls,
and so does a rollout under a policy engine.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NoReturn

from decube.client.http_client import Response, encode_request, translate_errors
from decube.client.http_connection import ConnectionPool
from decube.kit.http.messages import CONNECTION_ERRORS
from decube.kube.metadata import uid_of
from decube.registry.webhooks.service_resolver import EndpointDialer

if TYPE_CHECKING:
    from decube.client.destination import Destination
    from decube.client.http_client import Request
    from decube.kit.http.async_connections import Connection
    from decube.registry.webhooks.service_resolver import (
        ResolvedEndpoint,
        ServiceListerAndPodDialer,
    )

_IDLE_CONNECTIONS_MAX: Final = 64
_IDLE_S_MAX: Final = 30.0


class WebhookConnectionPool:
    """A pool of HTTP connections to webhooks. Keeps idle connections only while `run` runs."""

    def __init__(self, backend: ServiceListerAndPodDialer) -> None:
        self.backend = backend
        self._dialer = EndpointDialer(backend)
        self._pool = ConnectionPool(size_max=0)
        self._has_idle = asyncio.Event()
        self._is_draining = asyncio.Event()

    async def run(self) -> NoReturn:
        """Close idle webhook connections periodically, and all of them when cancelled."""
        self._pool.size_max = _IDLE_CONNECTIONS_MAX
        try:
            while True:
                await self._has_idle.wait()
                with suppress(TimeoutError):
                    async with asyncio.timeout(_IDLE_S_MAX):
                        await self._is_draining.wait()
                await self._close_idle_connections()
        finally:
            self._pool.size_max = 0
            await self._close_idle_connections()

    def drain(self) -> None:
        """Close connections as soon as they are idle, so that they do not delay shutdown."""
        self._is_draining.set()

    async def send(
        self, destination: Destination, endpoint: ResolvedEndpoint, request: Request, timeout_s: int
    ) -> Response:
        """Send a request and return its response. Raises `DecubeError`."""
        # The destination has the address, the trusted CAs and the TLS server name.
        key = destination, "" if endpoint.pod is None else uid_of(endpoint.pod)
        message = encode_request(destination, request)
        with translate_errors(destination.address):
            async with asyncio.timeout(timeout_s):
                if idle := self._pool.take(key):
                    # The webhook may have closed it. Reviews are safe to repeat, as on conflicts.
                    with suppress(*CONNECTION_ERRORS):
                        return await self._send_and_release_connection(idle, key, message)
                connection = await self._dialer.connect(destination, endpoint)
                return await self._send_and_release_connection(connection, key, message)

    async def _send_and_release_connection(
        self, connection: Connection, key: object, message: bytes
    ) -> Response:
        try:
            await connection.send(message)
            return Response(connection.status, await connection.read_body())
        finally:
            self._pool.release(connection, key)
            self._has_idle.set()

    async def _close_idle_connections(self) -> None:
        self._has_idle.clear()
        self._pool.close_idle_connections()
        await self._dialer.wait_for_closing_tunnels()
