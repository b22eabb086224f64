"""The gRPC server: listens, serves, and stops gracefully.

Most servers never get a call, so the first one loads the router: protobuf, the messages and the
handlers take 3 MB.
"""

from __future__ import annotations

import asyncio
import errno
import socket
import sys
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import structlog

from decube.access.guard import OpenGuard
from decube.kit.clock import SystemClock
from decube.kit.grpc.status import StatusCode
from decube.kit.net.addresses import ALL_INTERFACES, Address
from decube.kit.process.installed_package import installed_package
from decube.kit.tasks import cancel_and_wait
from decube.serving.grpc.app import METADATA_BYTES_MAX, GrpcApplication
from decube.serving.grpc.dependencies import GrpcOptions
from decube.serving.grpc.metrics import GrpcMetrics
from decube.serving.grpc.wire import CallError
from decube.serving.open_streams import OpenStreams
from decube.serving.rest.transport.listener import (
    ConnectionLimits,
    GrpcLimits,
    HttpListener,
    ListenerOptions,
)

if TYPE_CHECKING:
    from pathlib import Path

    from decube.serving.grpc.app import CallRouter
    from decube.serving.grpc.dependencies import GrpcDependencies
    from decube.serving.grpc.router import GrpcRouter

_log = structlog.get_logger("decube.api.grpc")

_HEADER_BYTES_MAX: Final = 4 * METADATA_BYTES_MAX
"""Up to this size, too much metadata gets a gRPC status instead of HTTP's 431."""


class GrpcServer:
    """The gRPC server. Call `start`, then `stop` once, both on the same event loop."""

    def __init__(self, dependencies: GrpcDependencies) -> None:
        self._dependencies = dependencies
        self._options = dependencies.options
        self._address = dependencies.options.listen
        self._stopping = asyncio.Event()
        self._streams = OpenStreams(SystemClock())
        self._revalidation: asyncio.Task[None] | None = None
        self._metrics = GrpcMetrics(dependencies.metrics, dependencies.method_names)
        self._router: GrpcRouter | None = None
        self._loading: asyncio.Task[None] | None = None
        self._application = GrpcApplication(self._ensure_router, self._options, dependencies.guard)
        self._listeners: list[HttpListener] = []

    @property
    def address(self) -> Address:
        """The listen address. After `start` it has the actual port."""
        return self._address

    async def start(self) -> Address:
        """Listen and serve. Raises `OSError` if the address is not available."""
        hosts, port = await _hosts_to_bind(self._address), self._address.port
        for host in hosts:
            try:
                port = (await self._listen(Address(host, port))).port
            except OSError as error:
                # A name can have addresses that this machine lacks, such as ::1 without IPv6.
                has_alternative = self._listeners or host != hosts[-1]
                if error.errno == errno.EADDRINUSE or not has_alternative:
                    await asyncio.gather(*(listener.stop(0) for listener in self._listeners))
                    raise
        self._address = Address(self._address.host, port)
        self._revalidation = asyncio.create_task(self._streams.run(), name="grpc-open-streams")
        return self._address

    async def stop(self, timeout_s: float = 10.0) -> None:
        """End streams, and finish other calls for at most `timeout_s`; then cancel them."""
        self._stopping.set()
        if self._router is not None:
            await self._router.health.stop()
        await asyncio.gather(*(listener.stop(timeout_s) for listener in self._listeners))
        if self._revalidation is not None:
            self._revalidation.cancel()
        if self._loading is not None:
            await cancel_and_wait(self._loading)

    async def _ensure_router(self) -> GrpcRouter:
        """Return the router. Raises `CallError` if it cannot be loaded; the next call retries."""
        if self._router is None:
            if self._loading is None or self._loading.done():
                self._loading = asyncio.create_task(self._load_router(), name="grpc-router")
            await asyncio.shield(self._loading)
        if self._router is None:
            reason = installed_package().check() or "see the server's log"
            raise CallError(StatusCode.UNAVAILABLE, f"cannot load the API: {reason}")
        return self._router

    async def _load_router(self) -> None:
        try:
            self._router = await asyncio.to_thread(self._create_router)
        except Exception:  # noqa: BLE001 - the root of a task
            _log.exception("cannot load the gRPC API")
            return
        if self._stopping.is_set():
            await self._router.health.stop()
        else:
            self._router.health.start()

    def _create_router(self) -> GrpcRouter:
        from decube.serving.grpc.router import GrpcRouter  # noqa: PLC0415 - see above

        return GrpcRouter(self._dependencies, self._metrics, self._streams, self._stopping)

    async def _listen(self, address: Address) -> Address:
        listener = HttpListener(self._application, _listener_options(address, self._options))
        bound = await listener.start()
        self._listeners.append(listener)
        self._dependencies.port_metrics.add("grpc", listener)
        return bound


def serve_on_socket(path: Path, router: CallRouter, message_bytes_max: int) -> HttpListener:
    """Serve calls on a Unix socket that only this user can reach. Raises `OSError`."""

    async def ensure_router() -> CallRouter:
        return router

    options = GrpcOptions(listen=Address("localhost", 0), message_bytes_max=message_bytes_max)
    application = GrpcApplication(ensure_router, options, OpenGuard())
    listener = HttpListener(application, _listener_options(options.listen, options))
    listener.start_on_socket(path)
    return listener


async def _hosts_to_bind(address: Address) -> list[str]:
    """As with gRPC's own servers, `0.0.0.0` includes IPv6, and a name has all its addresses."""
    if address.host == ALL_INTERFACES and socket.has_dualstack_ipv6():
        return ["::"]
    if not address.is_ip:
        with suppress(OSError, UnicodeError):  # The listener reports it.
            found = await asyncio.to_thread(socket.getaddrinfo, address.host, None)
            return list(dict.fromkeys(str(endpoint[0]) for *_, endpoint in found))
    return [address.host]


def _listener_options(address: Address, options: GrpcOptions) -> ListenerOptions:
    return ListenerOptions(
        listen=address,
        limits=ConnectionLimits(
            timeout_s=options.keep_alive_interval_s + options.keep_alive_timeout_s,
            header_bytes_max=_HEADER_BYTES_MAX,
            connections_max=sys.maxsize,  # The budget limits them.
            streamed_suffixes=(),
        ),
        budget=options.budget,
        certificate=options.certificate,
        handshake_timeout_s=options.handshake_timeout_s,
        grpc=GrpcLimits(
            streams_max=options.streams_per_connection_max,
            stall_timeout_s=options.stall_timeout_s,
            ping_interval_s=options.keep_alive_interval_s,
            ping_timeout_s=options.keep_alive_timeout_s,
        ),
    )
