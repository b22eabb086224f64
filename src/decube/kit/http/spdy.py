"""Both ends of SPDY/3.1, as far as Kubernetes' streaming protocols use it.

There is no flow control, because Kubernetes ignores it. So a stream that nobody reads blocks the
whole connection, until it is closed.
"""

from __future__ import annotations

import asyncio
import itertools
import struct
import zlib
from contextlib import suppress
from typing import TYPE_CHECKING, Final, Protocol

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator, Mapping

UPGRADE_HEADERS: Final = (("connection", "Upgrade"), ("upgrade", "SPDY/3.1"))
_SYN_STREAM, _SYN_REPLY, _RESET, _PING = 1, 2, 3, 6
_CONTROL: Final = 0x80030000
_FIN: Final = 1
_CANCEL: Final = 5
_DATA_MAX: Final = 1 << 16
_QUEUED_MAX: Final = 64
_DICTIONARY_WORDS: Final = """
options head post put delete trace accept accept-charset accept-encoding accept-language
accept-ranges age allow authorization cache-control connection content-base content-encoding
content-language content-length content-location content-md5 content-range content-type date etag
expect expires from host if-match if-modified-since if-none-match if-range if-unmodified-since
last-modified location max-forwards pragma proxy-authenticate proxy-authorization range referer
retry-after server te trailer transfer-encoding upgrade user-agent vary via warning www-authenticate
method get status
"""
_DICTIONARY_PHRASES: Final = (
    "200 OK",
    "version",
    "HTTP/1.1",
    "url",
    "public",
    "set-cookie",
    "keep-alive",
    "origin",
)
_DICTIONARY_TAIL: Final = (
    b"100101201202205206300302303304305306307402405406407408409410411412413414415416417502504505"
    b"203 Non-Authoritative Information204 No Content301 Moved Permanently400 Bad Request"
    b"401 Unauthorized403 Forbidden404 Not Found500 Internal Server Error501 Not Implemented"
    b"503 Service UnavailableJan Feb Mar Apr May Jun Jul Aug Sept Oct Nov Dec 00:00:00 "
    b"Mon, Tue, Wed, Thu, Fri, Sat, Sun, GMTchunked,text/html,image/png,image/jpg,image/gif,"
    b"application/xml,application/xhtml+xml,text/plain,text/javascript,publicprivatemax-age="
    b"gzip,deflate,sdchcharset=utf-8charset=iso-8859-1,utf-,*,enq=0."
)


class _Reader(Protocol):
    async def readexactly(self, size: int, /) -> bytes: ...


class _Writer(Protocol):
    def write(self, data: bytes, /) -> None: ...
    async def drain(self) -> None: ...
    def is_closing(self) -> bool: ...


class SpdyStream:
    """One stream of a connection. Its `streamtype` header says what it carries."""

    def __init__(self, connection: SpdyConnection, stream_id: int, headers: dict[str, str]) -> None:
        self.headers = headers
        self._connection = connection
        self._id = stream_id
        self._received: asyncio.Queue[bytes] = asyncio.Queue(_QUEUED_MAX)
        self._is_at_eof = False
        self._is_finished = False

    async def put(self, data: bytes) -> None:
        """Queue received data, waiting while the reader is behind."""
        await self._received.put(data)

    def end(self) -> None:
        """Mark EOF, after the data that is queued."""
        self._is_at_eof = True
        if self._received.empty():
            self._received.put_nowait(b"")  # wakes the reader

    async def receive(self) -> bytes:
        """Return the next data, b"" at EOF."""
        if self._is_at_eof and self._received.empty():
            return b""
        return await self._received.get()

    async def receive_all(self) -> bytes:
        """Return all data up to EOF."""
        chunks = []
        while data := await self.receive():
            chunks.append(data)
        return b"".join(chunks)

    async def send(self, data: bytes) -> None:
        """Send data. Raises `OSError`."""
        for start in range(0, len(data), _DATA_MAX):
            await self._connection.send_data(self._id, data[start : start + _DATA_MAX])

    async def finish(self) -> None:
        """Half-close the stream. Idempotent. Raises `OSError`."""
        if not self._is_finished:
            self._is_finished = True
            await self._connection.send_data(self._id, b"", flags=_FIN)

    def close(self) -> None:
        """Discard unread data, and reset the stream unless both sides have finished it."""
        self._connection.remove_stream(self._id, reset=not (self._is_finished and self._is_at_eof))
        while not self._received.empty():
            self._received.get_nowait()


class SpdyConnection:
    """An upgraded connection. The client opens the streams, and both sides iterate `accept`."""

    def __init__(self, reader: _Reader, writer: _Writer, *, is_client: bool = False) -> None:
        self._reader = reader
        self._writer = writer
        self._is_client = is_client
        self._decompressor = zlib.decompressobj(zdict=_DICTIONARY)
        self._compressor = zlib.compressobj(zdict=_DICTIONARY)
        self._streams: dict[int, SpdyStream] = {}
        # The streams and pings of a client have odd ids.
        self._stream_ids = itertools.count(1, 2)
        self._ping_ids = itertools.count(1, 2)
        self._has_ended = False

    def open_stream(self, headers: Mapping[str, str]) -> SpdyStream:
        """Open a stream as the client. On a connection that has ended, it is at EOF."""
        stream_id = next(self._stream_ids)
        stream = self._streams[stream_id] = SpdyStream(self, stream_id, dict(headers))
        body = struct.pack(">IIH", stream_id, 0, 0) + self._encode_header_block(headers)
        self._send_frame(_CONTROL | _SYN_STREAM, 0, body)
        if self._has_ended:
            stream.end()
        return stream

    async def accept(self) -> AsyncIterator[SpdyStream]:
        """Yield new streams, and dispatch data to open ones, until the peer disconnects."""
        try:
            while True:
                first, second = struct.unpack(">II", await self._reader.readexactly(8))
                flags, length = second >> 24, second & 0xFFFFFF
                body = await self._reader.readexactly(length)
                if not first >> 31:
                    await self._receive_frame(first, body, flags)
                elif (kind := first & 0xFFFF) == _SYN_STREAM and not self._is_client:
                    yield self._accept_stream(body, flags)
                elif kind == _RESET:
                    await self._receive_frame(struct.unpack_from(">I", body)[0], b"", _FIN)
                elif kind == _PING and body[-1] % 2 != self._is_client:
                    self._send_frame(_CONTROL | _PING, 0, body)
        except asyncio.IncompleteReadError, OSError:
            pass
        finally:
            self._has_ended = True
            for stream in self._streams.values():
                stream.end()

    async def wait_until_closed(self) -> None:
        """Dispatch data to the open streams, and ignore new ones, until the peer disconnects."""
        async for _ in self.accept():
            pass

    def ping(self) -> None:
        """Send a ping as the client, so that proxies keep an idle connection open."""
        self._send_frame(_CONTROL | _PING, 0, struct.pack(">I", next(self._ping_ids)))

    async def send_data(self, stream_id: int, data: bytes, *, flags: int = 0) -> None:
        """Send data of a stream. Raises `OSError`."""
        self._send_frame(stream_id, flags, data)
        await self._writer.drain()

    def remove_stream(self, stream_id: int, *, reset: bool) -> None:
        """Ignore the further data of a stream; with `reset`, tell the peer."""
        if self._streams.pop(stream_id, None) is not None and reset:
            self._send_frame(_CONTROL | _RESET, 0, struct.pack(">II", stream_id, _CANCEL))

    def _accept_stream(self, body: bytes, flags: int) -> SpdyStream:
        (stream_id,) = struct.unpack_from(">I", body)
        headers = _parse_header_block(self._decompressor.decompress(body[10:]))
        stream = SpdyStream(self, stream_id, headers)
        self._streams[stream_id] = stream
        self._send_frame(_CONTROL | _SYN_REPLY, 0, body[:4] + self._encode_header_block({}))
        if flags & _FIN:
            stream.end()
        return stream

    async def _receive_frame(self, stream_id: int, data: bytes, flags: int) -> None:
        stream = self._streams.get(stream_id)
        if stream is None:
            return
        if data:
            await stream.put(data)
        if flags & _FIN:
            stream.end()

    def _encode_header_block(self, headers: Mapping[str, str]) -> bytes:
        strings = itertools.chain.from_iterable(headers.items())
        block = struct.pack(">I", len(headers)) + b"".join(map(_length_prefixed, strings))
        return self._compressor.compress(block) + self._compressor.flush(zlib.Z_SYNC_FLUSH)

    def _send_frame(self, first: int, flags: int, body: bytes) -> None:
        if not self._writer.is_closing():
            self._writer.write(encode_frame(first, body, flags))


def encode_frame(first: int, body: bytes, flags: int = 0) -> bytes:
    """Return a frame. The `first` word of a data frame is the id of its stream."""
    return struct.pack(">II", first, flags << 24 | len(body)) + body


def pop_frames(content: bytearray) -> Iterator[bytearray]:
    """Remove and yield the complete frames at the start of a buffer."""
    while len(content) >= (size := 8 + int.from_bytes(content[5:8])):
        yield content[:size]
        del content[:size]


async def read_frame(reader: _Reader) -> bytes:
    """Read one frame, with its header. Raises `EOFError` and `OSError`."""
    header = await reader.readexactly(8)
    return header + await reader.readexactly(int.from_bytes(header[5:]))


def is_ping(frame: bytes) -> bool:
    """Return whether a frame is a ping."""
    return frame.startswith(struct.pack(">II", _CONTROL | _PING, 4))


def accepted_stream_id(frame: bytearray) -> int | None:
    """Return the stream that a `SYN_REPLY` accepts, None for any other frame."""
    is_reply = int.from_bytes(frame[:4]) == _CONTROL | _SYN_REPLY
    return int.from_bytes(frame[8:12]) if is_reply else None


def parse_first_stream(start: bytes) -> tuple[int, dict[str, str]]:
    """Return the id and headers of the first stream in a client's first bytes, or 0 and none."""
    with suppress(zlib.error, struct.error):
        for frame in pop_frames(bytearray(start)):
            if int.from_bytes(frame[:4]) == _CONTROL | _SYN_STREAM:
                block = zlib.decompressobj(zdict=_DICTIONARY).decompress(frame[18:], _DATA_MAX)
                return int.from_bytes(frame[8:12]), _parse_header_block(block)
    return 0, {}


def _parse_header_block(block: bytes) -> dict[str, str]:
    strings, offset = [], 4
    for _ in range(2 * struct.unpack_from(">I", block)[0]):
        (length,) = struct.unpack_from(">I", block, offset)
        strings.append(block[offset + 4 : offset + 4 + length].decode("latin-1"))
        offset += 4 + length
    return dict(zip(strings[::2], strings[1::2], strict=True))


def _length_prefixed(text: str) -> bytes:
    data = text.encode()
    return struct.pack(">I", len(data)) + data


_DICTIONARY: Final = (
    b"".join(map(_length_prefixed, (*_DICTIONARY_WORDS.split(), *_DICTIONARY_PHRASES)))
    + _DICTIONARY_TAIL
)
"""The zlib dictionary with which SPDY/3 compresses headers."""
