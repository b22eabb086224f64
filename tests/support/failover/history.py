"""Records the writes that clients have seen acknowledged, and checks them."""

from __future__ import annotations

import itertools
import socket
import socketserver
import threading
import time
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, NamedTuple, override

from tests.support.waiting import WAIT_S_MAX, wait_until

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator


class Acknowledgement(NamedTuple):
    """One write. `writer` is one life of a process, and `address` that of its machine."""

    writer: str
    sequence: int
    address: str
    received_s: float


class History:
    """The acknowledgements in the order of their arrival. Any thread may add to it."""

    def __init__(self) -> None:
        self.acknowledgements: list[Acknowledgement] = []

    def record(self, writer: str, sequence: int, address: str) -> None:
        self.acknowledgements.append(Acknowledgement(writer, sequence, address, time.monotonic()))

    def wait_for_next(self, *, besides: str = "", limit_s: float = WAIT_S_MAX) -> Acknowledgement:
        """Wait for an acknowledgement from now on, of any writer or of another one."""
        count = len(self.acknowledgements)

        def new() -> list[Acknowledgement]:
            return [item for item in self.acknowledgements[count:] if item.writer != besides]

        wait_until(new, "a write is acknowledged", limit_s)
        return new()[0]

    def writers(self) -> list[str]:
        """Return the writer of each run of acknowledgements."""
        names = [item.writer for item in self.acknowledgements]
        return [writer for writer, _ in itertools.groupby(names)]

    def assert_one_writer_at_a_time(self) -> None:
        """Check that no writer has acknowledged anything after its successor."""
        writers = self.writers()
        assert len(writers) == len(set(writers)), f"writers overlap: {writers[:20]}"

    def longest_gap_s(self, since_s: float) -> float:
        """Return the longest time without an acknowledgement, from a time until now."""
        times_s = [item.received_s for item in self.acknowledgements if item.received_s > since_s]
        pairs = itertools.pairwise((since_s, *times_s, time.monotonic()))
        return max(later - earlier for earlier, later in pairs)

    def lost(self, stored: Collection[tuple[str, int]], until_s: float) -> list[Acknowledgement]:
        """Return what a database lacks, of the writes before the time at which it was read."""
        return [
            item
            for item in self.acknowledgements
            if item.received_s < until_s and (item.writer, item.sequence) not in stored
        ]


@contextmanager
def collecting(history: History, address: str) -> Iterator[int]:
    """Record each line `WRITER SEQUENCE` that arrives at a TCP port, and return that port.

    Writers report to the test, which no cut separates from a machine. So it also hears a writer
    that no Service leads to any more, and only the fence can silence one.
    """
    connections: list[socket.socket] = []

    class Handler(socketserver.StreamRequestHandler):
        @override
        def handle(self) -> None:
            connections.append(self.connection)
            with suppress(OSError):
                for line in self.rfile:
                    if line.endswith(b"\n") and line.strip():  # psql ends `\watch` with "".
                        writer, sequence = line.decode().split()
                        history.record(writer, int(sequence), self.client_address[0])

    with socketserver.ThreadingTCPServer((address, 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()
            thread.join()
            for connection in connections:
                with suppress(OSError):
                    connection.shutdown(socket.SHUT_RDWR)
