"""How to reach a server: its address, TLS settings, and the servers to fail over to."""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING, NamedTuple
from weakref import WeakKeyDictionary

if TYPE_CHECKING:
    import asyncio
    import ssl
    from collections.abc import Callable, Iterable, Iterator
    from pathlib import Path

    from decube.kit.net.proxies import Proxy


class Destination(NamedTuple):
    """The connection settings of an HTTP client."""

    address: str
    """Names the server in error messages."""
    host: str
    port: int | None
    base: str
    """The prefix of all request paths."""
    context: ssl.SSLContext | None
    """None for plain HTTP."""
    socket: Path | None
    """A Unix socket that replaces `host` and `port`."""
    name: str | None = None
    """The TLS server name, if it differs from `host`."""
    failover: FailoverList | None = None
    """Equivalent servers that replace `host` and `port`, each certified for its own address."""
    proxy: Proxy | None = None
    may_bypass_proxy: bool = False
    """Whether to connect directly if the proxy does not lead to the server. Only with TLS."""
    connect_timeout_s: float = 10.0


class ServerAddress(NamedTuple):
    """The host and port on which a server listens."""

    host: str
    port: int


class FailoverList:
    """Equivalent servers, in the order in which a client tries them."""

    def __init__(self, servers: Iterable[ServerAddress]) -> None:
        self._servers = tuple(dict.fromkeys(servers))
        self._streams: dict[Callable[[], None], ServerAddress] = {}
        self._relayed: WeakKeyDictionary[asyncio.StreamWriter, ServerAddress] = WeakKeyDictionary()

    def all(self) -> tuple[ServerAddress, ...]:
        """Return the servers, starting with the last one that was reachable."""
        return self._servers

    def prefer(self, server: ServerAddress) -> None:
        """Make a server the first one that the client tries."""
        if self._servers[0] != server:
            self._servers = tuple(dict.fromkeys((server, *self._servers)))

    def put_last(self, unhealthy: ServerAddress) -> None:
        """Make a server the last one that the client tries, and end the streams from it."""
        self._servers = tuple(sorted(self._servers, key=lambda server: server == unhealthy))
        for abort, server in list(self._streams.items()):
            if server == unhealthy and len(self._servers) > 1:
                abort()

    def give_up(self, silent: ServerAddress) -> None:
        """Like `put_last`, for a server whose machine is silent: also end relayed connections."""
        self.put_last(silent)
        for writer, server in list(self._relayed.items()):
            if server == silent and len(self._servers) > 1:
                writer.transport.abort()

    def add_relayed_connection(self, writer: asyncio.StreamWriter, server: ServerAddress) -> None:
        """Note a connection of another program, which one failed request must not end."""
        self._relayed[writer] = server

    def abort_streams(self) -> None:
        """End all streams, whose readers then connect again."""
        for abort in list(self._streams):
            abort()

    @contextmanager
    def aborting_on_failure(
        self, server: ServerAddress, abort: Callable[[], None]
    ) -> Iterator[None]:
        """Abort a stream when another request finds that its server has failed.

        A watch cannot tell a server that hangs, or has lost its store, from one without news.
        """
        self._streams[abort] = server
        try:
            yield
        finally:
            del self._streams[abort]

    def replace(self, servers: Iterable[ServerAddress]) -> None:
        """Replace the set of servers, keeping the order of the remaining ones."""
        new = dict.fromkeys(servers)
        remaining = [server for server in self._servers if server in new]
        self._servers = tuple(dict.fromkeys((*remaining, *new)))
