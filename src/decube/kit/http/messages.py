"""Writes and reads HTTP/1.1 messages. The blocking and the asyncio client share this module.

httptools parses heads and chunks, as leniently as Go does, since pods' probes have simple servers.
The readers of heads stop at their end, so the stream can carry a body or an upgraded protocol.
All raise `EOFError` if the stream ends early, and `MalformedMessage` for anything but HTTP.
"""

from __future__ import annotations

import re
from http import HTTPStatus
from typing import TYPE_CHECKING, Final, Protocol

lazy import httptools

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterable, Mapping

    from httptools.parser.parser import HttpParser

type Headers = list[tuple[str, str]]
HTTP_PORT: Final = 80
HTTPS_PORT: Final = 443
HEAD_BYTES_MAX: Final = 64 << 10
_READ_BYTES: Final = 64 << 10
_LENGTH: Final = re.compile(r"[0-9]{1,18}")
_NAME_WITH_SPACE: Final = re.compile(rb"[^\s:]+ [^:]*:")
_CHUNKED_HEAD: Final = b"HTTP/1.1 200 OK\r\nconnection: close\r\ntransfer-encoding: chunked\r\n\r\n"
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


class _ParsedMessage:
    """What a parser has found so far. httptools calls the `on_*` methods."""

    def __init__(self) -> None:
        self.target = b""
        self.headers: Headers = []
        self.pieces: list[bytes] = []
        self.has_head = False
        self.is_complete = False
        self.on_body = self.pieces.append

    def on_url(self, url: bytes) -> None:
        self.target += url

    def on_header(self, name: bytes, value: bytes) -> None:
        if not self.has_head:  # Nobody needs trailers.
            self.headers.append((name.decode("latin-1"), value.strip().decode("latin-1")))

    def on_headers_complete(self) -> None:
        self.has_head = True

    def on_message_complete(self) -> None:
        self.is_complete = True


def encode_request_head(method: str, target: str, headers: Iterable[tuple[str, str]]) -> bytes:
    """Return a request line and headers."""
    return _encode_head(f"{method} {target} HTTP/1.1", headers)


def encode_response_head(status: int, headers: Iterable[tuple[str, str]]) -> bytes:
    """Return a status line and headers."""
    return _encode_head(f"HTTP/1.1 {status} {HTTPStatus(status).phrase}", headers)


async def read_request_head(reader: Reader) -> tuple[str, Headers]:
    """Read the target and headers of a request."""
    request = _ParsedMessage()
    await _read_head(reader, httptools.HttpRequestParser(request), request, "request")
    return request.target.decode("latin-1"), request.headers


async def read_response_head(reader: Reader) -> tuple[int, Headers]:
    """Read the status code and headers of a response."""
    parser, headers = await _read_response_head(reader)
    return parser.get_status_code(), headers


async def read_final_response_head(reader: Reader) -> tuple[int, Headers, bool]:
    """Skip interim responses like 103; return status, headers, and whether keep-alive applies.

    The names of the headers are in lower case.
    """
    while True:
        parser, fields = await _read_response_head(reader)
        status = parser.get_status_code()
        if status >= HTTPStatus.OK or status == HTTPStatus.SWITCHING_PROTOCOLS:
            break
    headers = [(name.lower(), value) for name, value in fields]
    values = dict(headers)
    if not _LENGTH.fullmatch(values.get("content-length", "0")):
        raise MalformedMessage("the response has an invalid Content-Length")
    # The parser's own answer is gone once a message without a body has ended.
    options = values.get("connection", "").lower()
    if parser.get_http_version() == "1.0":
        return status, headers, "keep-alive" in options
    return status, headers, "close" not in options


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


async def _read_response_head(reader: Reader) -> tuple[httptools.HttpResponseParser, Headers]:
    response = _ParsedMessage()
    parser = httptools.HttpResponseParser(response)
    await _read_head(reader, parser, response, "response")
    return parser, response.headers


async def _read_head(
    reader: Reader, parser: HttpParser, message: _ParsedMessage, subject: str
) -> None:
    """Feed a parser line by line, so that the bytes after the head stay in the stream."""
    _make_lenient(parser)
    size, length = 0, None
    while True:
        line = await _read_line(reader)
        is_first, size = not size, size + len(line)
        if size > HEAD_BYTES_MAX:
            raise MalformedMessage("the header section is too long")
        # Go also accepts these, for which httptools has no option: several spaces in the first
        # line, a space in the name of a header, and the same length twice.
        if is_first:
            line = b" ".join(line.split()) + b"\r\n"
        elif _NAME_WITH_SPACE.match(line):
            continue
        elif (lowercase := line.lower()).startswith(b"content-length:"):
            if (value := lowercase.partition(b":")[2].strip()) == length:
                continue
            length = value
        try:
            parser.feed_data(line)
        except (httptools.HttpParserError, httptools.HttpParserUpgrade) as error:
            if not message.has_head:  # Otherwise it has stopped where another protocol begins.
                reason = "" if is_first else f": {error}"
                raise MalformedMessage(f"the {subject} is not HTTP{reason}") from error
        if message.has_head:
            return


async def _read_chunks(reader: Reader) -> AsyncIterator[bytes]:
    """Yield the chunks that have arrived as one piece, so that watches get events in batches."""
    body = _ParsedMessage()
    parser = httptools.HttpResponseParser(body)
    _make_lenient(parser)
    parser.feed_data(_CHUNKED_HEAD)
    framing_bytes = 0
    while not body.is_complete:
        if not (data := await reader.read(_READ_BYTES)):
            raise EOFError("the connection was closed")
        try:
            parser.feed_data(data)
        except httptools.HttpParserError as error:
            raise MalformedMessage(f"a chunk is malformed: {error}") from error
        content = b"".join(body.pieces)
        body.pieces.clear()
        framing_bytes = 0 if content else framing_bytes + len(data)
        if framing_bytes > HEAD_BYTES_MAX:
            raise MalformedMessage("the size or trailer of a chunk is too long")
        if content:
            yield content


def _make_lenient(parser: HttpParser) -> None:
    """Accept what is a risk only for a server that passes requests on as they came."""
    parser.set_dangerous_leniencies(
        lenient_headers=True,
        lenient_chunked_length=True,
        lenient_version=True,
        lenient_data_after_close=True,
        lenient_optional_cr_before_lf=True,
        lenient_spaces_after_chunk_size=True,
    )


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
