"""Health checks on the same machine, through a socket in the data directory.

`decube health` works with every backend, with TLS and client certificates, and without REST. Only
the owner of the data directory can connect.

The client sends one line, the alarm to exclude, and receives one line, the problem. An empty line
means a healthy server.
"""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING

import structlog

from decube.daemon.health.checks import degraded_reason, unhealthy_reason
from decube.daemon.health.client import SOCKET_FILE, TIMEOUT_S
from decube.kit.errors import DecubeError, system_reason
from decube.kit.net.unix_sockets import bind_private_socket

if TYPE_CHECKING:
    from pathlib import Path

    from decube.serving.node_info import NodeInfoSource

_log = structlog.get_logger("decube.daemon")


class HealthSocket:
    """Serves health checks on a Unix socket until it is cancelled."""

    def __init__(self, directory: Path, server: NodeInfoSource) -> None:
        self._directory = directory
        self._server = server

    async def run(self) -> None:
        """Serve until cancelled. If the file system has no sockets (FAT), only log a warning."""
        path = self._directory / SOCKET_FILE
        try:
            listener = bind_private_socket(path)
        except OSError as error:
            _log.warning(
                "`decube health` does not work", path=str(path), reason=system_reason(error)
            )
            return
        try:
            async with await asyncio.start_unix_server(
                self._respond, sock=listener, cleanup_socket=False
            ) as server:
                await server.serve_forever()
        finally:
            path.unlink(missing_ok=True)

    async def _respond(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError, ValueError, TimeoutError):
            async with asyncio.timeout(TIMEOUT_S):
                excluded = (await reader.readline()).decode().strip()
                try:
                    problem = unhealthy_reason(self._server, excluded)
                    node = self._server.node_info()
                    problem = problem or degraded_reason(self._server, node, excluded)
                except DecubeError as error:
                    problem = error.message
                writer.write(f"{' '.join(problem.split())}\n".encode())
                await writer.drain()
        writer.close()
