"""A listener for HTTP: it serves an ASGI application, and stops gracefully.

The owner of the data directory can also use a Unix socket there, without TLS and with all
permissions: also when access control locks everybody else out.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
from dataclasses import dataclass
from email.utils import format_datetime
from typing import TYPE_CHECKING, Any, Final, NamedTuple, cast

import structlog
import uvicorn
from uvicorn.server import ServerState

from decube.kit.clock import SystemClock
from decube.kit.errors import system_reason
from decube.kit.net.addresses import Address
from decube.kit.net.unix_sockets import KEEP_FILE, bind_private_socket
from decube.serving.listening import BACKLOG, listen_on
from decube.serving.rest.transport.protocol import BoundedHttpProtocol, ConnectionLimits
from decube.serving.rest.transport.tls import Handshakes, TlsProtocol

if TYPE_CHECKING:
    import socket
    from collections.abc import Awaitable, Callable, Iterator
    from pathlib import Path

    from decube.serving.certificate import ServerCertificate

KEEP_ALIVE_S: Final = 75.0
_DATE_S: Final = 1.0
"""How long the `Date` header is cached."""
_CLOCK: Final = SystemClock()
_log = structlog.get_logger("decube.api.rest")


@dataclass(frozen=True, slots=True, kw_only=True)
class ListenerOptions:
    """The address, limits and certificate of a listener. No certificate means no TLS.

    `inherited_socket` already listens on the address; another process has opened it.
    """

    listen: Address
    limits: ConnectionLimits
    keep_alive_s: float = KEEP_ALIVE_S
    certificate: ServerCertificate | None = None
    handshake_timeout_s: float = 15.0
    owner_socket: Path | None = None
    inherited_socket: socket.socket | None = None


class HttpListener:
    """Serves an ASGI application. Call `start`, then `stop` once, on the same event loop."""

    def __init__(self, app: Callable[..., Awaitable[None]], options: ListenerOptions) -> None:
        self._app = app
        self._options = options
        self._server: _UvicornServer | None = None
        self._serving: asyncio.Task[None] | None = None
        self._handshakes: Handshakes | None = None
        if options.certificate is not None:
            self._handshakes = Handshakes(
                options.certificate, options.handshake_timeout_s, options.limits.connections_max
            )

    async def start(self) -> Address:
        """Listen and serve; return the actual address. Raises `OSError` if it is not available."""
        options = self._options
        config = uvicorn.Config(
            self._app,
            http=self._protocol_factory(),
            ws="none",
            lifespan="off",
            log_config=None,
            access_log=False,
            server_header=False,
            proxy_headers=False,
            timeout_keep_alive=int(options.keep_alive_s),
            backlog=BACKLOG,
        )
        config.load()
        listener = options.inherited_socket or listen_on(options.listen)
        self._server = _UvicornServer(config, self._open_owner_socket())
        self._serving = asyncio.create_task(self._server.serve([listener]), name="http-server")
        await self._server.wait_until_started(self._serving)
        return Address(options.listen.host, listener.getsockname()[1])

    def _protocol_factory(self) -> type[asyncio.Protocol]:
        """Return uvicorn's protocol factory."""
        make_protocol = functools.partial(BoundedHttpProtocol, self._options.limits)
        handshakes = self._handshakes
        if handshakes is None:
            return cast("type[asyncio.Protocol]", make_protocol)

        def make_secure(**arguments: Any) -> TlsProtocol:  # noqa: ANN401 - uvicorn's own
            return TlsProtocol(handshakes, functools.partial(make_protocol, **arguments))

        return cast("type[asyncio.Protocol]", make_secure)

    def _open_owner_socket(self) -> _OwnerListener | None:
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
        make_protocol = functools.partial(BoundedHttpProtocol, self._options.limits)
        return _OwnerListener(listener, make_protocol)

    async def stop(self, timeout_s: float) -> None:
        """Finish running requests for at most `timeout_s`, then close all connections."""
        if self._server is None or self._serving is None:
            return
        self._server.config.timeout_graceful_shutdown = max(1, round(timeout_s))
        self._server.end()
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self._serving, timeout_s + 1.0)
        self._server = self._serving = None
        if (path := self._options.owner_socket) is not None:
            path.unlink(missing_ok=True)


class _OwnerListener(NamedTuple):
    """A Unix socket, and the protocol of its connections."""

    socket: socket.socket
    protocol: Callable[..., asyncio.Protocol]


class _UvicornServerState(ServerState):
    """uvicorn's shared state, with a `Date` header that is computed lazily."""

    def __init__(self) -> None:
        super().__init__()
        self._date_updated_s = float("-inf")

    @property
    def default_headers(self) -> list[tuple[bytes, bytes]]:
        """The headers of all responses."""
        now_s = _CLOCK.monotonic_s()
        if now_s - self._date_updated_s >= _DATE_S:
            self._date_updated_s = now_s
            date = format_datetime(_CLOCK.now(), usegmt=True).encode()
            self._headers = [(b"date", date)]
        return self._headers

    @default_headers.setter
    def default_headers(self, headers: list[tuple[bytes, bytes]]) -> None:
        self._headers = headers


class _UvicornServer(uvicorn.Server):
    """uvicorn's server without signal handlers, and without its timer of ten ticks a second."""

    def __init__(self, config: uvicorn.Config, owner: _OwnerListener | None) -> None:
        super().__init__(config)
        self.server_state = _UvicornServerState()
        self._owner = owner
        self._listening = asyncio.Event()
        self._should_stop = asyncio.Event()

    def end(self) -> None:
        """Make `serve` close the connections and return."""
        self.should_exit = True
        self._should_stop.set()

    async def main_loop(self) -> None:
        await self._should_stop.wait()

    async def startup(self, sockets: list[socket.socket] | None = None) -> None:
        await super().startup(sockets)
        if self._owner is not None:
            make_protocol = functools.partial(
                self._owner.protocol,
                config=self.config,
                server_state=self.server_state,
                app_state=self.lifespan.state,
            )
            loop = asyncio.get_running_loop()
            server = await loop.create_unix_server(
                make_protocol, sock=self._owner.socket, **KEEP_FILE
            )
            self.servers.append(server)  # uvicorn closes it with the others
        self._listening.set()

    async def wait_until_started(self, serving: asyncio.Task[None]) -> None:
        """Wait until uvicorn listens. Raises its error if it fails to start."""
        listening = asyncio.create_task(self._listening.wait())
        await asyncio.wait({listening, serving}, return_when=asyncio.FIRST_COMPLETED)
        if not listening.done():
            listening.cancel()
            await serving

    @contextlib.contextmanager
    def capture_signals(self) -> Iterator[None]:
        yield
