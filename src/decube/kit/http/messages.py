"""Writes and reads HTTP/1.1 messages. The blocking and the asyncio client share this parser.

The readers of heads stop at their end, so the stream can carry a body or an upgraded protocol.
All raise `EOFError` if the stream ends early, and `MalformedMessage` for anything but HTTP.
"""

from __future__ import annotations

import re
from http import HTTPStatus
from io import BytesIO
from typing import TYPE_CHECKING, Final, Protocol, TypeAlias

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterable, Mapping

Headers: TypeAlias = list[tuple[str, str]]
HTTP_PORT: Final = 80
HTTPS_PORT: Final = 443
HEAD_BYTES_MAX: Final = 64 << 10
_READ_BYTES: Final = 64 << 10
_CHUNK_SIZE: Final = re.compile(rb"[0-9A-Fa-f]{1,15}\b")
_LENGTH: Final = re.compile(r"[0-9]{1,18}")
_STATUS_LINE: Final = re.compile(rb"HTTP/(\d\.\d) +(\d{3})\s")
_REQUEST_LINE: Final = re.compile(rb"\S+ (\S+) HTTP/\d\.\d\s")
_WITHOUT_BODY: Final = (HTTPStatus.NO_CONTENT, HTTPStatus.NOT_MODIFIED)


class MalformedMessage(ValueError):
    """The peer sent something that is not HTTP, or a head that is too long."""


CONNECTION_ERRORS: Final = (OSError, EOFError, MalformedMessage)


class Reader(Protocol):
    """The methods of `asyncio.StreamReader` that the parser uses."""

    async def read(self, size_max: int, /) -> bytes:
        """Return the next bytes, or none at the end of the stream."""
        ...

    async def readline(self) -> bytes:
        """Return the next line. Raises `ValueError` if it is too long."""
        ...


def encode_request_head(method: str, target: str, headers: Iterable[tuple[str, str]]) -> bytes:
    """Return a request line and headers."""
    return _encode_head(f"{method} {target} HTTP/1.1", headers)


def encode_response_head(status: int, headers: Iterable[tuple[str, str]]) -> bytes:
    """Return a status line and headers."""
    return _encode_head(f"HTTP/1.1 {status} {HTTPStatus(status).phrase}", headers)


async def read_request_head(reader: Reader) -> tuple[str, Headers]:
    """Read the target and headers of a request."""
    if (match := _REQUEST_LINE.match(await _read_line(reader))) is None:
        raise MalformedMessage("the request is not HTTP")
    return match[1].decode("latin-1"), await _read_headers(reader)


async def read_response_head(reader: Reader) -> tuple[int, Headers]:
    """Read the status code and headers of a response."""
    return await read_status(reader), await _read_headers(reader)


async def read_final_response_head(reader: Reader) -> tuple[int, Headers, bool]:
    """Skip interim responses like 103; return status, headers, and whether keep-alive applies.

    The names of the headers are in lower case.
    """
    while True:
        version, status = await _read_status_line(reader)
        headers = [(name.lower(), value) for name, value in await _read_headers(reader)]
        if status >= HTTPStatus.OK or status == HTTPStatus.SWITCHING_PROTOCOLS:
            lengths = {value for name, value in headers if name == "content-length"}
            if len(lengths) > 1 or not all(map(_LENGTH.fullmatch, lengths)):
                raise MalformedMessage("the response has an invalid Content-Length")
            options = dict(headers).get("connection", "").lower()
            keeps_alive = "keep-alive" in options if version == b"1.0" else "close" not in options
            return status, headers, keeps_alive


async def read_status(reader: Reader) -> int:
    """Read only the status line of a response, and return its code."""
    return (await _read_status_line(reader))[1]


def read_response_body(reader: Reader, headers: Headers) -> AsyncIterator[bytes]:
    """Yield the body of a response as it arrives, without the framing of chunks."""
    fields = {name.lower(): value for name, value in headers}
    return _read_chunks(reader) if is_chunked(fields) else _read_bytes(reader, body_length(fields))


def body_length(fields: Mapping[str, str]) -> int | None:
    """Return the length that headers with lower-case names announce, if any."""
    length = fields.get("content-length", "")
    return int(length) if _LENGTH.fullmatch(length) and not is_chunked(fields) else None


def is_chunked(fields: Mapping[str, str]) -> bool:
    """Return whether headers with lower-case names announce a body in chunks."""
    return "chunked" in fields.get("transfer-encoding", "").lower()


def has_response_body(status: int) -> bool:
    """Return whether a response with this status code has a body, unless it is for `HEAD`."""
    return status not in _WITHOUT_BODY


def is_success(status: int) -> bool:
    """Return whether a status code is 2xx."""
    return HTTPStatus.OK <= status < HTTPStatus.MULTIPLE_CHOICES


def _encode_head(start_line: str, headers: Iterable[tuple[str, str]]) -> bytes:
    fields = "".join([f"{name}: {value}\r\n" for name, value in headers])
    return f"{start_line}\r\n{fields}\r\n".encode("latin-1", "replace")


async def _read_status_line(reader: Reader) -> tuple[bytes, int]:
    if (match := _STATUS_LINE.match(await _read_line(reader) + b"\n")) is None:
        raise MalformedMessage("the response is not HTTP")
    return match[1], int(match[2])


async def _read_headers(reader: Reader) -> Headers:
    headers, size = [], 0
    while (line := await _read_line(reader)) not in (b"\r\n", b"\n"):
        size += len(line)
        if size > HEAD_BYTES_MAX:
            raise MalformedMessage("the header section is too long")
        name, _, value = line.partition(b":")
        headers.append((name.decode("latin-1"), value.strip().decode("latin-1")))
    return headers


async def _read_chunks(reader: Reader) -> AsyncIterator[bytes]:
    """Yield the chunks that have arrived as one piece, so that watches get events in batches."""
    line, unread_bytes, expected = b"", 0, "size"
    while expected:
        if len(line) > HEAD_BYTES_MAX:
            raise MalformedMessage("a chunk has no size")
        if not (data := await reader.read(_READ_BYTES)):
            raise EOFError("the connection was closed")
        received, pieces = BytesIO(line + data), []
        while expected:
            if unread_bytes:
                pieces.append(received.read(unread_bytes))
                unread_bytes -= len(pieces[-1])
            if not (line := received.readline()).endswith(b"\n"):
                break
            if expected == "trailer":
                expected = "trailer" if line.strip() else ""
            elif expected == "end of chunk":
                expected = "size"
            else:
                unread_bytes = _parse_chunk_size(line)
                expected = "end of chunk" if unread_bytes else "trailer"
        if content := b"".join(pieces):
            yield content


def _parse_chunk_size(line: bytes) -> int:
    if (match := _CHUNK_SIZE.match(line)) is None:
        raise MalformedMessage("a chunk has no size")
    return int(match[0], 16)


async def _read_bytes(reader: Reader, size: int | None) -> AsyncIterator[bytes]:
    """Yield `size` bytes, or with None the rest of the stream."""
    if size is None:
        while data := await reader.read(_READ_BYTES):
            yield data
    while size:
        if not (data := await reader.read(min(size, _READ_BYTES))):
            raise EOFError("the connection was closed")
        size -= len(data)
        yield data


async def _read_line(reader: Reader) -> bytes:
    try:
        line = await reader.readline()
    except ValueError as error:  # the line exceeds the limit of the reader
        raise MalformedMessage("the header section is too long") from error
    if not line:
        raise EOFError("the connection was closed")
    return line


def bearer_token(authorization: str) -> str:
    """Return the token of an `Authorization` header, or "" if it has another scheme."""
    scheme, _, token = authorization.partition(" ")
    return token.strip(" \t") if scheme.lower() == "bearer" else ""
