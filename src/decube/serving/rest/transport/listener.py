"""A listener for HTTP: it serves an ASGI application, and stops gracefully.

A thread of the native core terminates TLS and HTTP, and enforces the limits. It wakes the event
loop once for a batch of requests, and each of them gets a task here. A connection has only the
budget's small share for unknown clients until the application admits it (`connection.admit`).

The owner of the data directory can also use a Unix socket there, without TLS and with all
permissions: also when access control locks everybody else out.
"""

from __future__ import annotations

import asyncio
import contextlib
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

import structlog

from decube import _native
from decube.kit.cohorts import form_cohort
from decube.kit.errors import system_reason
from decube.kit.flusher import Flusher
from decube.kit.net.addresses import Address
from decube.kit.net.port_budget import DEFAULT_BUDGET, PortBudget
from decube.kit.net.unix_sockets import bind_private_socket
from decube.serving.listening import BACKLOG, listen_on_all
from decube.serving.rest.transport.connection import EXCHANGE
from decube.serving.rest.transport.exchange import Exchange

if TYPE_CHECKING:
    import socket
    from collections.abc import Awaitable, Callable
    from pathlib import Path

    from decube.serving.certificate import ServerCertificate
    from decube.serving.rest.asgi import Scope

KEEP_ALIVE_S: Final = 90.0
"""As in kube-apiserver. Go's clients reuse an idle connection for this long."""
_STOP_S_MIN: Final = 1.0
_CANCEL_S_MAX: Final = 1.0
_FAILURE_BODY: Final = b"Internal Server Error"
_FAILURE_HEADERS: Final = (
    (b"content-type", b"text/plain; charset=utf-8"),
    (b"content-length", b"%d" % len(_FAILURE_BODY)),
    (b"connection", b"close"),
)
_log = structlog.get_logger("decube.api.rest")


@dataclass(frozen=True, slots=True)
class ConnectionLimits:
    """The timeouts and limits of connections."""

    timeout_s: float
    """A request must arrive within this time (408), and a client must accept some bytes in it."""
    header_bytes_max: int
    """The size of a request's target and headers (431)."""
    connections_max: int
    """Open connections, if none is unknown (503). As many again may be in their TLS handshake."""
    streamed_suffixes: tuple[bytes, ...]
    """For paths with these ends, `timeout_s` applies to each wait for more of the body."""


@dataclass(frozen=True, slots=True, kw_only=True)
class GrpcLimits:
    """A port for gRPC speaks only HTTP/2, also without TLS.

    Its streams and connections may be idle for any time, as long as the client acknowledges pings.
    """

    streams_max: int
    """Open streams of a connection."""
    stall_timeout_s: float
    """A stream is reset if its client accepts nothing of the response for this time."""
    ping_interval_s: float
    ping_timeout_s: float


@dataclass(frozen=True, slots=True, kw_only=True)
class ListenerOptions:
    """The address, limits and certificate of a listener. No certificate means no TLS.

    `inherited_socket` already listens on the address; another process has opened it.
    """

    listen: Address
    limits: ConnectionLimits
    budget: PortBudget = DEFAULT_BUDGET
    keep_alive_s: float = KEEP_ALIVE_S
    certificate: ServerCertificate | None = None
    handshake_timeout_s: float = 15.0
    owner_socket: Path | None = None
    inherited_socket: socket.socket | None = None
    grpc: GrpcLimits | None = None


class HttpListener:
    """Serves an ASGI application. Call `start`, then `stop` once, on the same event loop.

    A host name gets a server of the core, with its own limits, for each of its addresses.
    """

    def __init__(self, app: Callable[..., Awaitable[None]], options: ListenerOptions) -> None:
        self._app = app
        self._options = options
        self._dispatchers: list[_Dispatcher] = []

    @property
    def connections(self) -> int:
        """The number of open connections."""
        return sum(dispatcher.server.connections() for dispatcher in self._dispatchers)

    @property
    def handshakes(self) -> int:
        """The number of connections that are in their TLS handshake."""
        return sum(dispatcher.server.handshakes() for dispatcher in self._dispatchers)

    @property
    def usage(self) -> list[tuple[str, int, int, int, int]]:
        """Each share of the budget: its name, bytes, limit, evictions and rejections."""
        return [share for dispatcher in self._dispatchers for share in dispatcher.server.usage()]

    async def start(self) -> Address:
        """Listen and serve; return the actual address. Raises `OSError` if it is not available."""
        options = self._options
        tls = options.certificate.http_tls() if options.certificate else None
        inherited = options.inherited_socket
        listeners = [inherited] if inherited else listen_on_all(options.listen)
        with contextlib.ExitStack() as sockets:
            for listener in listeners:
                sockets.enter_context(listener)
            owner = self._open_owner_socket()
            owner_descriptor = sockets.enter_context(owner).fileno() if owner else None
            for listener in listeners:
                server = _native.HttpServer.start(options, listener.fileno(), owner_descriptor, tls)
                self._dispatchers.append(_Dispatcher(self._app, server))
                owner_descriptor = None
            return Address(options.listen.host, listeners[0].getsockname()[1])

    def start_on_socket(self, path: Path) -> None:
        """Like `start`, on a private Unix socket instead of the address. The caller removes it."""
        with bind_private_socket(path) as listener:
            listener.listen(BACKLOG)
            server = _native.HttpServer.start(self._options, None, listener.fileno(), None)
        self._dispatchers.append(_Dispatcher(self._app, server))

    def _open_owner_socket(self) -> socket.socket | None:
        """Open the owner's Unix socket, or log a warning if the file system has no sockets."""
        path = self._options.owner_socket
        if path is None:
            return None
        try:
            listener = bind_private_socket(path)
        except OSError as error:
            reason = system_reason(error)
            _log.warning("the owner's socket cannot be used", path=str(path), reason=reason)
            return None
        listener.listen(BACKLOG)
        return listener

    async def stop(self, timeout_s: float) -> None:
        """Finish running requests for at most `timeout_s`, then close all connections."""
        dispatchers, self._dispatchers = self._dispatchers, []
        if not dispatchers:
            return
        timeout_s = max(timeout_s, _STOP_S_MIN)
        await asyncio.gather(*(dispatcher.stop(timeout_s) for dispatcher in dispatchers))
        if (path := self._options.owner_socket) is not None:
            path.unlink(missing_ok=True)


class _Dispatcher:
    """Runs the application for the requests of a server, and owns their tasks."""

    def __init__(self, app: Callable[..., Awaitable[None]], server: _native.HttpServer) -> None:
        self.server = server
        self._app = app
        self._flusher = Flusher(server.flush)
        self._running: dict[int, tuple[Exchange, asyncio.Task[None]]] = {}
        self._drained = asyncio.Event()
        self._loop = asyncio.get_running_loop()
        self._loop.add_reader(server.fileno(), self._dispatch)

    async def stop(self, timeout_s: float) -> None:
        """Wait for connections and requests to end, and end them after `timeout_s`."""
        self.server.drain()
        try:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(timeout_s):
                    await self._drained.wait()
                    await self._wait_for_tasks(None)
        finally:
            self._loop.remove_reader(self.server.fileno())
            self.server.close()
            for exchange, task in self._running.values():
                exchange.notify(is_disconnected=True)
                task.cancel()
        await self._wait_for_tasks(_CANCEL_S_MAX)

    async def _wait_for_tasks(self, timeout_s: float | None) -> None:
        if self._running:
            await asyncio.wait([task for _, task in self._running.values()], timeout=timeout_s)

    def _dispatch(self) -> None:
        requests, changes, is_drained = self.server.take()
        for number, scope, body, native in requests:
            exchange = scope["extensions"][EXCHANGE] = Exchange(native, self._flusher, body)
            task = self._loop.create_task(self._run(number, scope, exchange), name="http-request")
            self._running[number] = exchange, task
        if len(requests) > 1:
            form_cohort(self._loop)
        for number, is_disconnected in changes:
            if running := self._running.get(number):
                running[0].notify(is_disconnected=is_disconnected)
        if is_drained:
            self._drained.set()

    async def _run(self, number: int, scope: Scope, exchange: Exchange) -> None:
        try:
            await self._app(scope, exchange.receive, exchange.send)
            if not (exchange.is_complete or exchange.is_disconnected):
                _log.error("a request ended without a complete response", path=scope["path"])
        except asyncio.CancelledError:
            # A cancelled task keeps its traceback, and so its buffers until a garbage collection.
            return
        except Exception:  # noqa: BLE001 - the root of the task
            _log.exception("a request failed", path=scope["path"])
        finally:
            del self._running[number]
            if not exchange.is_started:
                exchange.respond(500, _FAILURE_HEADERS, _FAILURE_BODY)
            elif not exchange.is_complete:
                exchange.abort()
