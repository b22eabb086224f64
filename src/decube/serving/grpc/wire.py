"""gRPC's encoding of messages, timeouts and statuses in HTTP/2, without I/O.

The protocol: https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md.
"""

from __future__ import annotations

import base64
import re
import struct
import zlib
from typing import Final

from decube.kit.grpc.status import StatusCode
from decube.kit.http.decompression import ExpandsTooMuchError, decompress

ACCEPTED_ENCODINGS: Final = b"identity, deflate, gzip"
_WINDOW_BITS: Final = {"deflate": zlib.MAX_WBITS, "gzip": zlib.MAX_WBITS + 16}
_PREFIX: Final = struct.Struct(">BI")
"""Whether a message is compressed, and its length."""
_TIMEOUT: Final = re.compile(r"([0-9]{1,18})([HMSmun])")
_UNITS_S: Final = {"H": 3600.0, "M": 60.0, "S": 1.0, "m": 1e-3, "u": 1e-6, "n": 1e-9}
# HTTP/2 also forbids spaces at the ends of a value.
_PERCENT_ENCODED: Final = re.compile(rb"[^ -~]|%|\A | \Z")


class CallError(Exception):
    """Ends a call with a status. `details` is an encoded `google.rpc.Status`."""

    def __init__(self, code: StatusCode, message: str, details: bytes = b"") -> None:
        super().__init__(message)
        self.code = code
        self.message = message
        self.details = details

    def trailers(self) -> list[tuple[bytes, bytes]]:
        """Return the status as HTTP fields."""
        message = _PERCENT_ENCODED.sub(lambda byte: b"%%%02X" % byte[0][0], self.message.encode())
        fields = [(b"grpc-status", b"%d" % self.code), (b"grpc-message", message)]
        if self.details:
            fields.append((b"grpc-status-details-bin", base64.b64encode(self.details).rstrip(b"=")))
        return fields


class MessageDecoder:
    """Splits the body of a request into messages. `encoding` is its `grpc-encoding`."""

    def __init__(self, encoding: str, message_bytes_max: int) -> None:
        self._encoding = encoding
        self._bytes_max = message_bytes_max
        self._buffer = bytearray()
        self.is_compressed = False
        """Whether the last message needs `decompress`."""

    @property
    def is_empty(self) -> bool:
        """Whether all bytes were taken."""
        return not self._buffer

    def feed(self, data: bytes) -> None:
        """Add received bytes."""
        self._buffer += data

    def take(self) -> bytes | None:
        """Remove and return the next message, if it is complete. Raises `CallError`."""
        if len(self._buffer) < _PREFIX.size:
            return None
        is_compressed, length = _PREFIX.unpack_from(self._buffer)
        if is_compressed > 1:
            raise CallError(StatusCode.INTERNAL, "a message has an invalid compression flag")
        if length > self._bytes_max:
            raise self._too_large_error(length)
        end = _PREFIX.size + length
        if len(self._buffer) < end:
            return None
        message = bytes(self._buffer[_PREFIX.size : end])
        del self._buffer[:end]
        self.is_compressed = bool(is_compressed)
        return message

    def decompress(self, compressed: bytes) -> bytes:
        """Return the plain form of a message. Raises `CallError`."""
        if self._encoding in ("", "identity"):
            raise CallError(StatusCode.INTERNAL, "a compressed message needs a grpc-encoding")
        if self._encoding not in _WINDOW_BITS:
            raise CallError(StatusCode.UNIMPLEMENTED, "unknown grpc-encoding: use gzip or deflate")
        try:
            return decompress(compressed, self._bytes_max, _WINDOW_BITS[self._encoding])
        except ExpandsTooMuchError as error:
            raise self._too_large_error(self._bytes_max + 1) from error
        except ValueError as error:
            raise CallError(StatusCode.INTERNAL, "cannot decompress a message") from error

    def _too_large_error(self, size: int) -> CallError:
        # The words of gRPC's own servers, which clients search for.
        reason = f"Received message larger than max ({size} vs. {self._bytes_max})"
        return CallError(StatusCode.RESOURCE_EXHAUSTED, reason)


def frame_message(message: bytes) -> bytes:
    """Return a message with its prefix, uncompressed."""
    return _PREFIX.pack(0, len(message)) + message


def parse_timeout_s(value: str) -> float | None:
    """Parse a `grpc-timeout` such as `250m`; None for "". Raises `CallError`."""
    if not value:
        return None
    if (match := _TIMEOUT.fullmatch(value)) is None:
        raise CallError(StatusCode.INTERNAL, "the grpc-timeout is malformed")
    return int(match[1]) * _UNITS_S[match[2]]
