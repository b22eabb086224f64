"""A minimal SPDY/3.1 server for Kubernetes' streaming protocols.

There is no flow control, because Kubernetes clients ignore it.
"""

from __future__ import annotations

import asyncio
import struct
import zlib
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

_SYN_STREAM, _SYN_REPLY, _RESET, _PING, _GO_AWAY = 1, 2, 3, 6, 7
_CONTROL: Final = 0x80030000
_FIN: Final = 1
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


class SpdyStream:
    """One stream of a connection. Its `streamtype` header says what it carries."""

    def __init__(self, connection: SpdyConnection, stream_id: int, headers: dict[str, str]) -> None:
        self.headers = headers
        self._connection = connection
        self._id = stream_id
        self._received: asyncio.Queue[bytes] = asyncio.Queue(_QUEUED_MAX)
        self._has_ended = False

    async def put(self, data: bytes) -> None:
        """Queue received data; b"" marks EOF."""
        await self._received.put(data)

    def end(self) -> None:
        """Mark EOF because the connection has closed."""
        if self._received.full():
            self._received.get_nowait()
        self._received.put_nowait(b"")

    async def receive(self) -> bytes:
        """Return the next data, b"" at EOF."""
        return await self._received.get()

    async def send(self, data: bytes) -> None:
        """Send data to the client on this SPDY stream."""
        for start in range(0, len(data), _DATA_MAX):
            await self._connection.send_data(self._id, data[start : start + _DATA_MAX])

    async def finish(self) -> None:
        """Half-close the stream. Idempotent."""
        if not self._has_ended:
            self._has_ended = True
            await self._connection.send_data(self._id, b"", flags=_FIN)


class SpdyConnection:
    """The server side of an upgraded connection."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer
        self._decompressor = zlib.decompressobj(zdict=_DICTIONARY)
        self._compressor = zlib.compressobj(zdict=_DICTIONARY)
        self._streams: dict[int, SpdyStream] = {}

    async def accept(self) -> AsyncIterator[SpdyStream]:
        """Yield new streams, and dispatch data to open ones, until the client disconnects."""
        try:
            while True:
                first, second = struct.unpack(">II", await self._reader.readexactly(8))
                flags, length = second >> 24, second & 0xFFFFFF
                body = await self._reader.readexactly(length)
                if not first >> 31:
                    await self._receive_frame(first, body, flags)
                elif (kind := first & 0xFFFF) == _SYN_STREAM:
                    stream_id = struct.unpack_from(">I", body)[0]
                    stream = SpdyStream(self, stream_id, self._parse_header_block(body[10:]))
                    self._streams[stream_id] = stream
                    self._send_syn_reply(stream_id)
                    if flags & _FIN:
                        await stream.put(b"")
                    yield stream
                elif kind == _RESET:
                    await self._receive_frame(struct.unpack_from(">I", body)[0], b"", _FIN)
                elif kind == _PING:
                    self._send_frame(_CONTROL | _PING, 0, body)
        except (asyncio.IncompleteReadError, ConnectionError):
            pass
        finally:
            for stream in self._streams.values():
                stream.end()

    async def _receive_frame(self, stream_id: int, data: bytes, flags: int) -> None:
        stream = self._streams.get(stream_id)
        if stream is None:
            return
        if data:
            await stream.put(data)
        if flags & _FIN:
            await stream.put(b"")

    def _parse_header_block(self, data: bytes) -> dict[str, str]:
        """Decompress and parse a header block."""
        data, strings, offset = self._decompressor.decompress(data), [], 4
        for _ in range(2 * struct.unpack_from(">I", data)[0]):
            (length,) = struct.unpack_from(">I", data, offset)
            strings.append(data[offset + 4 : offset + 4 + length].decode("latin-1"))
            offset += 4 + length
        return dict(zip(strings[::2], strings[1::2], strict=True))

    def _send_syn_reply(self, stream_id: int) -> None:
        """Accept a stream, without headers."""
        packed = self._compressor.compress(struct.pack(">I", 0)) + self._compressor.flush(
            zlib.Z_SYNC_FLUSH
        )
        self._send_frame(_CONTROL | _SYN_REPLY, 0, struct.pack(">I", stream_id) + packed)

    async def send_data(self, stream_id: int, data: bytes, *, flags: int = 0) -> None:
        """Send data of a stream."""
        self._send_frame(stream_id, flags, data)
        await self._writer.drain()

    def _send_frame(self, first: int, flags: int, body: bytes) -> None:
        self._writer.write(struct.pack(">II", first, flags << 24 | len(body)) + body)

    async def close(self) -> None:
        """Send `GOAWAY`."""
        self._send_frame(_CONTROL | _GO_AWAY, 0, struct.pack(">II", 0, 0))
        await self._writer.drain()


def _length_prefixed(text: str) -> bytes:
    data = text.encode()
    return struct.pack(">I", len(data)) + data


_DICTIONARY: Final = (
    b"".join(map(_length_prefixed, (*_DICTIONARY_WORDS.split(), *_DICTIONARY_PHRASES)))
    + _DICTIONARY_TAIL
)
"""The zlib dictionary with which SPDY/3 compresses headers."""
