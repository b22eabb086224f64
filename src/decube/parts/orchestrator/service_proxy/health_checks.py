"""Answers at the `healthCheckNodePort` of Services, as kube-proxy does.

With `externalTrafficPolicy: Local`, a balancer sends connections only to nodes that answer 200
there: those with a ready endpoint. The others answer 503.
"""

from __future__ import annotations

import asyncio
from contextlib import closing, suppress
from functools import partial
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.errors import system_reason

if TYPE_CHECKING:
    from decube.parts.orchestrator.service_proxy.wanted import Wanted

_REQUEST_S_MAX: Final = 5.0
_HEAD_BYTES_MAX: Final = 16 * 1024


class HealthChecks:
    """The open ports of one node."""

    def __init__(self, wanted: Wanted) -> None:
        self._wanted = wanted
        self._servers: dict[int, asyncio.Server] = {}
        self.failures: dict[int, str] = {}
        """The ports that cannot be opened, with the reasons."""

    async def update(self) -> None:
        """Open the ports that Services have now, and close the others."""
        ports = set(self._wanted.health_ports.values())
        for port in self._servers.keys() - ports:
            self._servers.pop(port).close()
        self.failures = {}
        for port in ports - self._servers.keys():
            try:
                self._servers[port] = await asyncio.start_server(
                    partial(self._serve, port),
                    "0.0.0.0",  # noqa: S104 - balancers are other machines
                    port,
                    limit=_HEAD_BYTES_MAX,
                )
            except OSError as error:
                self.failures[port] = f"cannot open the health port {port}: {system_reason(error)}"

    def close(self) -> None:
        """Close all ports."""
        while self._servers:
            self._servers.popitem()[1].close()

    async def _serve(
        self, port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        with closing(writer), suppress(OSError, EOFError, asyncio.LimitOverrunError):
            async with asyncio.timeout(_REQUEST_S_MAX):
                await reader.readuntil(b"\r\n\r\n")
                writer.write(self._answer(port))
                await writer.drain()

    def _answer(self, port: int) -> bytes:
        ports = self._wanted.health_ports
        key = next((key for key, one in ports.items() if one == port), ("", ""))
        count = self._wanted.ready_here(key)
        service = {"namespace": key[0], "name": key[1]}
        body = msgspec.json.encode(
            {"service": service, "localEndpoints": count, "serviceProxyHealthy": True}
        )
        head = (
            f"HTTP/1.1 {'200 OK' if count else '503 Service Unavailable'}\r\n"
            f"content-type: application/json\r\ncontent-length: {len(body)}\r\n"
            f"x-load-balancing-endpoint-weight: {count}\r\nconnection: close\r\n\r\n"
        )
        return head.encode() + body
