"""Known flood attacks need little memory and do not affect other clients."""

from __future__ import annotations

from contextlib import ExitStack, suppress
from typing import TYPE_CHECKING

import pytest
from tests.support.network.http2 import (
    ACK,
    END_HEADERS,
    END_STREAM,
    HELLO,
    PING,
    PREFACE,
    Kind,
    RawConnection,
    begin_call,
    cancel_call,
    field,
    frame,
    head_of,
    message,
    whole_call,
)
from tests.support.processes.usage import ProcessUse

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.integration.hostile.conftest import Unharmed
    from tests.support.node import NodeProcess

CONNECTIONS = 10
STREAMS = 5_000
# Maximum memory for one flood.
PEAK_MIB = 128
# Maximum memory for all incomplete requests together.
# Their buffers can be twice as long.
ARRIVING_MIB = 512
# Wait for a server that has stopped reading a flood.
UNREAD_S = 1.0
KEY = b"\x0a\x01k"
# Announced and sent sizes of incomplete requests. A stream accepts 256 KiB.
LARGE_BYTES = 1_400_000
FRAME_BYTES = 16_384
HALF_BYTES = 12 * FRAME_BYTES
HALVES = 400


# A field that the table of headers stores.
KEPT = b"\x40\x01a\x01b"


def streams(count: int = STREAMS) -> Iterator[int]:
    return iter(range(1, 2 * count, 2))


# Each is sent on one connection.
FLOODS = {
    # CVE-2023-44487.
    "calls that are reset at once": b"".join(
        begin_call(n, "KV/Range") + cancel_call(n) for n in streams()
    ),
    "calls that are reset when they are complete": b"".join(
        whole_call(n, "KV/Range", KEY) + cancel_call(n) for n in streams()
    ),
    # CVE-2025-8671: the client provokes resets by the server.
    "calls that the server has to reset": b"".join(
        begin_call(n, "KV/Range") + frame(Kind.WINDOW_UPDATE, 0, n, b"\0\0\0\0") for n in streams()
    ),
    # CVE-2024-27316.
    "headers without end": frame(Kind.HEADERS, 0, 1, head_of("KV/Range"))
    + frame(Kind.CONTINUATION, 0, 1, field(b"a", b"x" * 4_000)) * 1_000,
    # Each is decoded to a list of a thousand fields.
    "trailers without a reader": b"".join(
        begin_call(n, "Watch/Watch")
        + frame(Kind.HEADERS, END_HEADERS | END_STREAM, n, KEPT + b"\xbe" * 1_000)
        for n in streams()
    ),
    "empty headers without end": frame(Kind.HEADERS, 0, 1, head_of("KV/Range"))
    + frame(Kind.CONTINUATION, 0, 1) * 100_000,
    # CVE-2019-9512, -9515, -9518.
    "pings": PING * 100_000,
    "settings": frame(Kind.SETTINGS) * 100_000,
    "empty data": begin_call(1, "KV/Put") + frame(Kind.DATA, 0, 1) * 100_000,
    "priorities": frame(Kind.PRIORITY, 0, 1, b"\0\0\0\x03\x10") * 100_000,
    "windows": frame(Kind.WINDOW_UPDATE, 0, 0, b"\0\0\0\x01") * 100_000,
    "padding": begin_call(1, "KV/Put") + frame(Kind.DATA, 0x8, 1, b"\xff" + b"\0" * 255) * 10_000,
}


@pytest.mark.parametrize("what", FLOODS)
def test_a_flood_needs_little_memory_and_affects_no_other_client(
    victim: NodeProcess, unharmed: Unharmed, what: str
) -> None:
    within = ProcessUse(victim.pid).peak_within(PEAK_MIB)
    with within, unharmed(), ExitStack() as open_ones:
        for _ in range(CONNECTIONS):
            hostile = open_ones.enter_context(RawConnection(victim.etcd_address))
            # The client does not read the server's responses, which must wait.
            hostile.socket.settimeout(UNREAD_S)
            with suppress(TimeoutError):
                hostile.send(FLOODS[what])


def test_idle_and_slow_connections_affect_no_other_client(
    victim: NodeProcess, unharmed: Unharmed
) -> None:
    starts = [b"", b"P", PREFACE, HELLO, HELLO + frame(Kind.HEADERS, 0, 1, head_of("KV/Range"))]
    with unharmed(), ExitStack() as open_ones:
        slow = [
            open_ones.enter_context(RawConnection(victim.etcd_address, hello=start))
            for start in starts * 60
        ]
        # An endless request, byte by byte.
        for byte in frame(Kind.DATA, 0, 1, message(KEY, length=100))[:10]:
            for connection in slow:
                connection.send(bytes((byte,)))


def test_incomplete_large_requests_share_a_memory_limit(
    victim: NodeProcess, unharmed: Unharmed
) -> None:
    """Each can have the maximum size, and a connection can have thousands."""
    within = ProcessUse(victim.pid).peak_within(ARRIVING_MIB + PEAK_MIB)
    with within, unharmed(), ExitStack() as open_ones:
        for _ in range(CONNECTIONS):
            hostile = open_ones.enter_context(RawConnection(victim.etcd_address))
            send_halves(hostile)
            assert hostile.is_open()


def send_halves(hostile: RawConnection) -> None:
    """Start many large requests, as fast as the server accepts them."""
    start = message(b"x" * (HALF_BYTES - 5), length=LARGE_BYTES)
    pieces = [start[at : at + FRAME_BYTES] for at in range(0, HALF_BYTES, FRAME_BYTES)]
    frames = hostile.frames()
    assert next(frames)[0] == Kind.SETTINGS
    # Before that, a stream accepts 64 KiB.
    hostile.send(frame(Kind.SETTINGS, ACK))
    window = 65_535
    for stream in streams(HALVES):
        hostile.send(begin_call(stream, "KV/Put"))
        for piece in pieces:
            while window < len(piece):
                kind, of, payload = next(frames)
                if kind == Kind.WINDOW_UPDATE and of == 0:
                    window += int.from_bytes(payload)
            hostile.send(frame(Kind.DATA, 0, stream, piece))
            window -= len(piece)


def test_incomplete_headers_share_a_memory_limit(victim: NodeProcess, unharmed: Unharmed) -> None:
    """A few bytes can encode a long list, which the server keeps until its end arrives."""
    begun = frame(Kind.HEADERS, 0, 1, head_of("KV/Range", KEPT + b"\xbe" * 7_000))
    within = ProcessUse(victim.pid).peak_within(PEAK_MIB)
    with within, unharmed(), ExitStack() as open_ones:
        hostile = [
            open_ones.enter_context(RawConnection(victim.etcd_address)) for _ in range(1_000)
        ]
        for connection in hostile:
            connection.send(begun)
        assert not hostile[-1].is_open()
