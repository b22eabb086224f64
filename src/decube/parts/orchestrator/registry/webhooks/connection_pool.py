"""Pools the HTTPS connections to admission and conversion webhooks.

A new connection to a pod costs two TLS handshakes: one for the tunnel through its node's agent, and
one with the webhook. Reuse matters because a list or watch of converted objects makes many calls,
and so does a rollout under a policy engine.
"""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack, closing, suppress
from typing import TYPE_CHECKING, Final, NamedTuple, NoReturn

from decube.client.http_client import HttpClient
from decube.kit.errors import Unavailable
from decube.parts.orchestrator.model.metadata import uid_of
from decube.parts.orchestrator.registry.webhooks.service_resolver import open_tunnel_to_endpoint

if TYPE_CHECKING:
    from decube.client.destination import Destination
    from decube.client.http_client import Request, Response
    from decube.parts.orchestrator.registry.webhooks.service_resolver import (
        ResolvedEndpoint,
        ServiceResolverBackend,
    )

_IDLE_CONNECTIONS_MAX: Final = 64
_IDLE_S_MAX: Final = 30.0


class _ConnectionPoolKey(NamedTuple):
    """The key of a pooled connection: its address, trusted CAs, TLS server name and pod."""

    destination: Destination
    pod_uid: str


class _PooledConnection(NamedTuple):
    """A pooled HTTP connection to a webhook. `resources` closes its client and any tunnel."""

    peer: _ConnectionPoolKey
    client: HttpClient
    resources: AsyncExitStack


class WebhookConnectionPool:
    """Sends requests to webhooks over pooled connections, which are reused only during `run`."""

    def __init__(self, backend: ServiceResolverBackend) -> None:
        self.backend = backend
        self._idle: list[_PooledConnection] = []
        self._has_idle = asyncio.Event()
        self._is_draining = asyncio.Event()
        self._is_running = False

    async def run(self) -> NoReturn:
        """Close idle webhook connections periodically, and all of them when cancelled."""
        self._is_running = True
        try:
            while True:
                await self._has_idle.wait()
                with suppress(TimeoutError):
                    async with asyncio.timeout(_IDLE_S_MAX):
                        await self._is_draining.wait()
                await self._close_idle_connections()
        finally:
            self._is_running = False
            await self._close_idle_connections()

    def drain(self) -> None:
        """Close connections as soon as they are idle, so that they do not delay shutdown."""
        self._is_draining.set()

    async def send(
        self, destination: Destination, endpoint: ResolvedEndpoint, request: Request, timeout_s: int
    ) -> Response:
        """Send a request and return its response. Raises `DecubeError` and `TimeoutError`."""
        peer = _ConnectionPoolKey(destination, "" if endpoint.pod is None else uid_of(endpoint.pod))
        async with asyncio.timeout(timeout_s):
            if (idle := self._take_idle_connection(peer)) is not None:
                # The webhook may have closed it. Reviews are safe to repeat: conflicts do so too.
                with suppress(Unavailable):
                    return await self._send_and_release_connection(idle, request, timeout_s)
            return await self._send_and_release_connection(
                await self._connect(peer, endpoint), request, timeout_s
            )

    def _take_idle_connection(self, peer: _ConnectionPoolKey) -> _PooledConnection | None:
        for index in reversed(range(len(self._idle))):
            if self._idle[index].peer == peer:
                return self._idle.pop(index)
        return None

    async def _connect(
        self, peer: _ConnectionPoolKey, endpoint: ResolvedEndpoint
    ) -> _PooledConnection:
        resources = AsyncExitStack()
        tunnel = await resources.enter_async_context(
            open_tunnel_to_endpoint(self.backend, endpoint)
        )
        client = resources.enter_context(closing(HttpClient(peer.destination, tunnel)))
        return _PooledConnection(peer, client, resources)

    async def _send_and_release_connection(
        self, connection: _PooledConnection, request: Request, timeout_s: int
    ) -> Response:
        try:
            return await connection.client.send(request, token="", timeout_s=timeout_s)
        finally:
            has_room = self._is_running and len(self._idle) < _IDLE_CONNECTIONS_MAX
            if has_room and connection.client.has_idle_connection:
                self._idle.append(connection)
                self._has_idle.set()
            else:
                await connection.resources.aclose()

    async def _close_idle_connections(self) -> None:
        self._has_idle.clear()
        async with AsyncExitStack() as resources:
            while self._idle:
                resources.push_async_exit(self._idle.pop().resources)
