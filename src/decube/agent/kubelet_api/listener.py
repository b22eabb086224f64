"""Port 10250: the kubelet API with TLS, and the agent's health endpoints in plain HTTP.

Both share the port: Prometheus expects the kubelet API there, and monitors written for DeCube's
predecessor Mube expect the health endpoints. The first byte of a connection tells TLS from plain
HTTP, which never reaches the kubelet API.
"""

from __future__ import annotations

import asyncio
import socket
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import structlog

from decube.agent.kubelet_api.auth import DelegatingAuthorizer
from decube.agent.kubelet_api.serving_certificate import ServingCertificateManager
from decube.kit.errors import DecubeError, system_reason
from decube.kit.http.server import HEALTH_CHECK_LIMITS, HttpServer, ServerLimits
from decube.kit.net.addresses import ALL_INTERFACES
from decube.kit.net.connection_slots import ConnectionSlots
from decube.kit.net.ip_families import IPV6, socket_family_of
from decube.kit.tasks import cancel_and_wait, wait_until_readable

if TYPE_CHECKING:
    import ssl

    from decube.agent.kubelet_api.api import KubeletApi
    from decube.agent.pods.context import PodWorkerDependencies
    from decube.client.kubernetes.client import KubernetesClient
    from decube.kit.http.server import Handler, Request, Response

_TLS_HANDSHAKE_RECORD: Final = b"\x16"
_HANDSHAKES_MAX: Final = 32
_TLS_LIMITS: Final = ServerLimits(64 << 10, 90.0, 128, keep_alive=True)
_HANDSHAKE_S_MAX: Final = 10.0
_BIND_RETRY_S: Final = 10.0
_ACCEPT_RETRY_S: Final = 1.0
_log = structlog.get_logger("decube.agent")


class KubeletPortListener:
    """Serves the kubelet API over TLS and the health endpoints in plain HTTP, on one port."""

    def __init__(
        self,
        kubelet: KubeletApi,
        health: Handler,
        api: KubernetesClient,
        node: PodWorkerDependencies,
    ) -> None:
        self._kubelet = kubelet
        self._node = node
        self._authorizer = DelegatingAuthorizer(api, node.name, node.clock)
        self._certificate = ServingCertificateManager(api, node)
        self._plain = HttpServer(health, HEALTH_CHECK_LIMITS)
        self._secure = HttpServer(self._authorize_and_respond, _TLS_LIMITS)
        self._connections: set[asyncio.Task[None]] = set()
        self._silent = ConnectionSlots(HEALTH_CHECK_LIMITS.connections_max)
        self._handshakes = ConnectionSlots(_HANDSHAKES_MAX)

    def use_client_ca(self, issuer: str) -> None:
        """Get a new certificate for the next connection, and accept only the clients of one CA."""
        self._certificate.invalidate()
        self._authorizer.client_issuer = issuer.removeprefix("CN=")

    async def run(self, host: str, port: int) -> None:
        """Serve the kubelet API on its port until cancelled, waiting if the port is in use."""
        loop = asyncio.get_running_loop()
        try:
            with await self._listen_with_retry(host, port) as listener:
                while True:
                    try:
                        connection, _ = await loop.sock_accept(listener)
                    except OSError:  # such as too many open files
                        await self._node.clock.sleep(_ACCEPT_RETRY_S)
                        continue
                    task = asyncio.create_task(
                        self._serve_connection(connection), name="kubelet-api"
                    )
                    self._connections.add(task)
                    task.add_done_callback(self._connections.discard)
        finally:
            await cancel_and_wait(*self._connections)

    async def _listen_with_retry(self, host: str, port: int) -> socket.socket:
        if host == ALL_INTERFACES and IPV6 in self._node.config.networks.families:
            host = "::" if socket.has_dualstack_ipv6() else host
        family, is_reported = socket_family_of(host), False
        while True:
            try:
                listener = socket.create_server(
                    (host, port), family=family, dualstack_ipv6=host == "::"
                )
            except OSError as error:
                if not is_reported:
                    self._report_unavailable_port(port, system_reason(error))
                is_reported = True
                await self._node.clock.sleep(_BIND_RETRY_S)
            else:
                listener.setblocking(False)  # noqa: FBT003 - it has no keyword
                return listener

    def _report_unavailable_port(self, port: int, reason: str) -> None:
        _log.warning("the health port cannot be opened", port=port, reason=reason)
        message = f"cannot open port {port}, so only nodes/proxy reaches the kubelet API: {reason}"
        self._node.events.record_node_event("KubeletPortUnavailable", message, is_warning=True)

    async def _serve_connection(self, connection: socket.socket) -> None:
        try:
            # A missing certificate is reported where it occurs.
            with connection, suppress(OSError, DecubeError):
                await self._detect_tls_and_serve(connection)
        except Exception:  # noqa: BLE001 - the root of the connection's task
            _log.exception("a connection to the kubelet API failed")

    async def _detect_tls_and_serve(self, connection: socket.socket) -> None:
        address = connection.getpeername()[0]
        with self._silent.take(address):
            async with asyncio.timeout(HEALTH_CHECK_LIMITS.read_timeout_s):
                first_byte = await _peek_first_byte(connection)
        if first_byte != _TLS_HANDSHAKE_RECORD:
            await self._plain.serve(*await _wrap_socket_in_streams(connection, None))
            return
        with self._handshakes.take(address):
            context = await self._certificate.ensure_tls_context()
            streams = await _wrap_socket_in_streams(connection, context)
        await self._secure.serve(*streams)

    async def _authorize_and_respond(self, request: Request) -> Response:
        await self._authorizer.authorize(request)
        return await self._kubelet.respond(request)


async def _peek_first_byte(connection: socket.socket) -> bytes:
    await wait_until_readable(connection.fileno())
    return connection.recv(1, socket.MSG_PEEK)


async def _wrap_socket_in_streams(
    connection: socket.socket, tls: ssl.SSLContext | None
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Wrap an accepted socket in asyncio streams, which flush the response before closing it."""
    loop, reader = asyncio.get_running_loop(), asyncio.StreamReader()
    protocol = asyncio.StreamReaderProtocol(reader)
    transport, _ = await loop.connect_accepted_socket(  # With TLS, uvloop returns its own protocol.
        lambda: protocol,
        socket.socket(fileno=connection.detach()),
        ssl=tls,
        ssl_handshake_timeout=_HANDSHAKE_S_MAX if tls else None,
    )
    return reader, asyncio.StreamWriter(transport, protocol, reader, loop)
