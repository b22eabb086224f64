"""Relays the connections of kubectl from a port on loopback to a server that is ready.

It copies bytes: TLS ends at the server, whose certificate is valid for 127.0.0.1. So it needs no
credentials, and other users of the machine gain nothing from it. A server is probed before each
connection, and while it has connections. If it fails, they are closed, and the client reconnects.
"""

from __future__ import annotations

import asyncio
from contextlib import closing, suppress
from http import HTTPStatus
from typing import TYPE_CHECKING, Final

from decube.client.destination import Destination, FailoverList, ServerAddress
from decube.client.http_client import HttpClient
from decube.client.kubernetes.client import READINESS_PROBE
from decube.kit.clock import SystemClock
from decube.kit.crypto.trust import client_context
from decube.kit.errors import Unavailable
from decube.kit.net.addresses import parse_address
from decube.kit.net.keepalive import enable_keepalive
from decube.kit.tasks import wait_for_any

if TYPE_CHECKING:
    import socket
    from collections.abc import Sequence

_PROBE_S_MAX: Final = 3.0
_HEAD_START_S: Final = 0.5
"""The time that the preferred server has to respond before the others are probed too."""
_MONITOR_INTERVAL_S: Final = 3.0
_FAILED_PROBES_MAX: Final = 2
_FIRST_BYTES_S_MAX: Final = 10.0
_CHUNK_BYTES: Final = 256 << 10
_TLS_HANDSHAKE: Final = b"\x16"
_CLOCK: Final = SystemClock()


class Relay:
    """Relays TLS connections to one of `servers`. Any other connection gets `greeting`."""

    def __init__(self, servers: Sequence[str], ca_pem: str, greeting: bytes) -> None:
        addresses = [
            ServerAddress(server.host, server.port) for server in map(parse_address, servers)
        ]
        context = client_context(ca_pem)
        self._probes = {
            server: HttpClient(Destination(server.host, *server, "", context, None))
            for server in addresses
        }
        self._servers = FailoverList(addresses)
        self._greeting = greeting
        self._connections = 0
        self._used_at_s = _CLOCK.monotonic_s()

    async def run(self, listener: socket.socket, idle_s_max: float) -> None:
        """Serve until there has been no connection for `idle_s_max`."""
        async with await asyncio.start_server(self._serve_client, sock=listener):
            while self._connections or _CLOCK.monotonic_s() - self._used_at_s < idle_s_max:
                await _CLOCK.sleep(idle_s_max / 10)

    async def _serve_client(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        self._connections += 1
        try:
            with suppress(OSError), closing(writer):
                first = await asyncio.wait_for(reader.read(_CHUNK_BYTES), _FIRST_BYTES_S_MAX)
                if not first.startswith(_TLS_HANDSHAKE):
                    writer.write(self._greeting)
                    return
                server, is_ready = await self._select_server()
                connecting = asyncio.open_connection(*server)
                responses, requests = await asyncio.wait_for(connecting, _PROBE_S_MAX)
                with closing(requests):
                    enable_keepalive(requests.get_extra_info("socket"))
                    requests.write(first)
                    failing = (self._wait_for_failure(server),) if is_ready else ()
                    await wait_for_any(_copy(reader, requests), _copy(responses, writer), *failing)
        finally:
            self._connections -= 1
            self._used_at_s = _CLOCK.monotonic_s()

    async def _select_server(self) -> tuple[ServerAddress, bool]:
        """Return a server, and whether it is ready. If none is, one that can say why."""
        preferred, *others = self._servers.all()
        probes = {asyncio.create_task(self._probe(preferred)): preferred}
        await asyncio.wait(probes, timeout=_HEAD_START_S)
        if not any(probe.done() and probe.result() == HTTPStatus.OK for probe in probes):
            probes |= {asyncio.create_task(self._probe(server)): server for server in others}
        responding = preferred
        try:
            while probes:
                done, _ = await asyncio.wait(probes, return_when=asyncio.FIRST_COMPLETED)
                for probe in done:
                    server = probes.pop(probe)
                    if probe.result() == HTTPStatus.OK:
                        self._servers.prefer(server)
                        return server, True
                    responding = server if probe.result() else responding
        finally:
            for probe in probes:
                probe.cancel()
        return responding, False

    async def _wait_for_failure(self, server: ServerAddress) -> None:
        failures = 0
        while failures < _FAILED_PROBES_MAX:
            await _CLOCK.sleep(_MONITOR_INTERVAL_S)
            failures = 0 if await self._probe(server) == HTTPStatus.OK else failures + 1

    async def _probe(self, server: ServerAddress) -> int:
        """Return the HTTP status of a server's readiness, 0 if it does not respond."""
        try:
            return (
                await self._probes[server].send(READINESS_PROBE, token="", timeout_s=_PROBE_S_MAX)
            ).status
        except Unavailable:
            return 0


async def _copy(source: asyncio.StreamReader, target: asyncio.StreamWriter) -> None:
    with suppress(OSError):
        while chunk := await source.read(_CHUNK_BYTES):
            target.write(chunk)
            await target.drain()
