"""Puts the same key thousands of times, which raises the revision of any etcd by as much.

Only a write raises etcd's revision, and only by one. This client needs only 5 µs of CPU time
for each: all requests are the same bytes except for the stream id, and of the responses
it only needs to know whether they have a message (RFC 9113).
"""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Final

from decube.kit.crypto.pem import client_context_from_file, load_key_pair
from decube.kit.errors import Unavailable
from decube.pb.etcd import rpc_pb2 as rpc

if TYPE_CHECKING:
    import ssl
    from collections.abc import AsyncIterator

    from decube.store.remote.options import Endpoint, Metadata, TlsOptions

PREFACE: Final = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
DATA, HEADERS, SETTINGS, PING, WINDOW_UPDATE = 0, 1, 4, 6, 8
END_STREAM, ACK, END_HEADERS = 0x1, 0x1, 0x4
MAX_CONCURRENT_STREAMS: Final = 3
FRAME_HEAD_BYTES: Final = 9
# The first window of a connection; the server extends it.
WINDOW_BYTES: Final = 65_535
# Enough for the responses to 50 million requests.
OUR_WINDOW_BYTES: Final = 2**31 - 1 - WINDOW_BYTES
AT_ONCE: Final = 1000
RESPONSE_S_MAX: Final = 60.0


class PipelinedPutClient:
    """A minimal HTTP/2 client that pipelines identical puts, for one call of `run`."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer
        self._received = b""
        self._window = WINDOW_BYTES
        self._at_once = AT_ONCE
        self._succeeded = 0
        self._ended = 0

    @classmethod
    @asynccontextmanager
    async def connect(
        cls, endpoint: Endpoint, tls: TlsOptions | None
    ) -> AsyncIterator[PipelinedPutClient]:
        """Connect to an endpoint. Raises `Unavailable`."""
        host, port = endpoint.address
        context = name = None
        if endpoint.tls or tls is not None:
            context, name = _create_tls_context(tls), (tls and tls.server_name) or host
        try:
            reader, writer = await asyncio.open_connection(
                host, port, ssl=context, server_hostname=name
            )
        except OSError as error:
            raise Unavailable(f"{endpoint.target} cannot be reached: {error}") from error
        try:
            yield cls(reader, writer)
        finally:
            writer.close()

    async def run(self, key: bytes, count: int, metadata: Metadata) -> None:
        """Put a key with an empty value. Raises `Unavailable` if a put failed."""
        message = rpc.PutRequest(key=key).SerializeToString()
        body = b"\0" + len(message).to_bytes(4) + message
        headers = _encode_header_block(
            metadata, is_secure=self._writer.get_extra_info("ssl_object")
        )
        ours = _encode_http2_frame(WINDOW_UPDATE, payload=OUR_WINDOW_BYTES.to_bytes(4))
        self._writer.write(PREFACE + _encode_http2_frame(SETTINGS) + ours)
        sent = 0
        try:
            while self._ended < count:
                capacity = min(self._at_once - sent + self._ended, self._window // len(body))
                more = max(0, min(capacity, count - sent))
                self._writer.write(
                    b"".join(
                        _encode_http2_frame(HEADERS, END_HEADERS, 2 * number + 1, headers)
                        + _encode_http2_frame(DATA, END_STREAM, 2 * number + 1, body)
                        for number in range(sent, sent + more)
                    )
                )
                sent += more
                self._window -= more * len(body)
                async with asyncio.timeout(RESPONSE_S_MAX):
                    await self._read_responses()
        except (OSError, TimeoutError) as error:
            raise Unavailable(f"the connection to the target failed: {error}") from error

    async def _read_responses(self) -> None:
        """Read what has arrived, and count the responses."""
        if not (more := await self._reader.read(1 << 18)):
            raise Unavailable("the target closed the connection")
        received = self._received + more
        offset, end = 0, len(received) - FRAME_HEAD_BYTES
        while offset <= end:
            size = int.from_bytes(received[offset : offset + 3])
            if offset + FRAME_HEAD_BYTES + size > len(received):
                break
            kind, flags = received[offset + 3], received[offset + 4]
            if kind == DATA:
                self._succeeded += 1
            elif kind == HEADERS:
                # The end of a response, which only has a message if the call succeeded.
                self._ended += flags & END_STREAM
            else:
                start = offset + FRAME_HEAD_BYTES
                self._handle_control_frame(
                    kind, flags, received[offset + 5 : start], received[start : start + size]
                )
            offset += FRAME_HEAD_BYTES + size
        self._received = received[offset:]
        if self._ended > self._succeeded:
            raise Unavailable("the target rejected a write")

    def _handle_control_frame(self, kind: int, flags: int, stream: bytes, payload: bytes) -> None:
        if kind == SETTINGS and not flags & ACK:
            for offset in range(0, len(payload), 6):
                if int.from_bytes(payload[offset : offset + 2]) == MAX_CONCURRENT_STREAMS:
                    self._at_once = min(AT_ONCE, int.from_bytes(payload[offset + 2 : offset + 6]))
            self._writer.write(_encode_http2_frame(SETTINGS, ACK))
        elif kind == PING and not flags & ACK:
            self._writer.write(_encode_http2_frame(PING, ACK, payload=payload))
        elif kind == WINDOW_UPDATE and not any(stream):
            self._window += int.from_bytes(payload)
        elif kind not in (SETTINGS, PING, WINDOW_UPDATE):
            raise Unavailable("the target ended the connection")


def _encode_http2_frame(kind: int, flags: int = 0, stream: int = 0, payload: bytes = b"") -> bytes:
    return len(payload).to_bytes(3) + bytes((kind, flags)) + stream.to_bytes(4) + payload


def _encode_header_block(metadata: Metadata, *, is_secure: object) -> bytes:
    """Encode the headers of a put without a compression table, so that all are the same."""
    fields = (
        (":method", "POST"),
        (":scheme", "https" if is_secure else "http"),
        (":path", "/etcdserverpb.KV/Put"),
        (":authority", "etcd"),
        ("content-type", "application/grpc"),
        ("te", "trailers"),
        *metadata,
    )
    return b"".join(
        b"\0" + _encode_hpack_string(name) + _encode_hpack_string(value) for name, value in fields
    )


def _encode_hpack_string(text: str) -> bytes:
    """Encode an HPACK string literal (RFC 7541, section 5.2)."""
    encoded = text.encode()
    if (rest := len(encoded) - 0x7F) < 0:
        return bytes((len(encoded),)) + encoded
    length = bytearray((0x7F,))
    while rest >> 7:
        length.append(rest & 0x7F | 0x80)
        rest >>= 7
    return bytes((*length, rest)) + encoded


def _create_tls_context(tls: TlsOptions | None) -> ssl.SSLContext:
    context = client_context_from_file(None if tls is None else tls.ca_file)
    if tls is not None and tls.cert_file is not None:
        load_key_pair(context, tls.cert_file, tls.key_file)
    context.set_alpn_protocols(["h2"])
    return context
