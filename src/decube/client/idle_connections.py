"""The idle connections of a `RestClient` and its copies.

They serve only requests that follow each other closely. That saves most handshakes, and stays far
below the times after which servers, proxies and firewalls drop an idle connection.
"""

from __future__ import annotations

import time
import weakref
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.kit.http.connections import BlockingConnection

CONNECTIONS_MAX: Final = 8
_IDLE_S_MAX: Final = 1.0


class _Idle(NamedTuple):
    connection: BlockingConnection
    since_s: float


class IdleConnections:
    """A thread-safe pool. It closes its connections when it is garbage collected."""

    def __init__(self) -> None:
        self._idle: list[_Idle] = []
        weakref.finalize(self, _close_all, self._idle)

    def take(self, server: tuple[str, int] | None) -> BlockingConnection | None:
        """Remove and return a connection to a server, or with None to any. Closes useless ones."""
        for connection, since_s in _pop_all(self._idle):
            is_to_server = server in (None, (connection.host, connection.port))
            is_recent = time.monotonic() - since_s < _IDLE_S_MAX
            if is_to_server and is_recent and connection.is_reusable():
                return connection
            connection.close()
        return None

    def release(self, connection: BlockingConnection) -> None:
        """Keep a connection if it is reusable and there is room, or else close it."""
        if len(self._idle) < CONNECTIONS_MAX and connection.is_reusable():
            self._idle.append(_Idle(connection, time.monotonic()))
        else:
            connection.close()

    def close(self) -> None:
        """Close all idle connections."""
        _close_all(self._idle)


def _close_all(idle: list[_Idle]) -> None:
    for connection, _ in _pop_all(idle):
        connection.close()


def _pop_all(idle: list[_Idle]) -> Iterator[_Idle]:
    """Yield the newest first. `pop` is atomic, so no two threads get the same connection."""
    while True:
        try:
            yield idle.pop()
        except IndexError:
            return
