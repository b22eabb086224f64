"""The database of a member as a stream, received by a thread.

The thread waits while its reader is slower. If the reader stops early, the connection is closed,
which also wakes a thread that waits for the member.
"""

from __future__ import annotations

import asyncio
import contextlib
import http.client
import socket
import threading
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.errors import DecubeError
from decube.parts.etcd_clusters.members.gateway import (
    OK,
    Gateway,
    GatewayTarget,
    decode,
    error_from_http,
    error_from_status,
    send,
    unreachable,
)
from decube.parts.etcd_clusters.members.messages import SnapshotLine

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator

_CHUNKS_AHEAD: Final = 4
# Initialize the types now: the snapshot thread decodes them while the event loop decodes errors,
# and msgspec crashes if two threads are the first to decode the same type.
msgspec.json.Decoder(SnapshotLine)


async def stream_database(gateway: Gateway, target: GatewayTarget) -> AsyncIterator[bytes]:
    """Stream a member's snapshot, including its SHA-256 trailer. Raises `DecubeError`.

    A thread receives it, with backpressure from the consumer. If the consumer stops early, the
    socket is shut down, which also wakes a thread that is blocked on it.
    """
    loop = asyncio.get_running_loop()
    received: asyncio.Queue[bytes | DecubeError | None] = asyncio.Queue()
    capacity = threading.Semaphore(_CHUNKS_AHEAD)
    abandoned = threading.Event()
    connection = gateway.connect(target)

    def receive() -> None:
        failure: DecubeError | None = None
        try:
            for piece in _snapshot_chunks(connection, target):
                capacity.acquire()
                if abandoned.is_set():
                    return
                loop.call_soon_threadsafe(received.put_nowait, piece)
        except DecubeError as error:
            failure = error
        loop.call_soon_threadsafe(received.put_nowait, failure)

    receiving = loop.run_in_executor(None, receive)
    try:
        while (message := await received.get()) is not None:
            if isinstance(message, DecubeError):
                raise message
            capacity.release()
            yield message
    finally:
        abandoned.set()
        capacity.release()
        if (channel := connection.sock) is not None:
            with contextlib.suppress(OSError):
                channel.shutdown(socket.SHUT_RDWR)
        await asyncio.shield(receiving)


def _snapshot_chunks(
    connection: http.client.HTTPConnection, target: GatewayTarget
) -> Iterator[bytes]:
    try:
        response = send(connection, target, b"{}")
        if response.status != OK:
            raise error_from_http(target.url, response.status, response.read())
        for line in response:
            if line.strip():
                piece = decode(target.url, line, SnapshotLine)
                if piece.error is not None:
                    raise error_from_status(target.url, piece.error)
                yield piece.result.blob
    except (OSError, http.client.HTTPException) as error:
        raise unreachable(target.url, error) from error
    finally:
        connection.close()
