"""Request targets and message framing that uvicorn does not handle (RFC 9112).

* A target like `http://host/path` is the path, and its host replaces the `Host` field (3.2.2).
* The server knows HTTP/1.0 and 1.1, and `chunked` as the only transfer coding (6.1).
* A request to upgrade to another protocol is a normal request.
* The end of a response of unknown length to HTTP/1.0 is the end of the connection (6.3).
* If a client waits for `100 Continue` and gets another response, it may leave out the body. The
  connection ends, because the next bytes could be the body or a new request (RFC 9110, 10.1.1).
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final, NamedTuple

import httptools
from uvicorn.protocols.http.httptools_impl import HEADER_VALUE_RE, STATUS_LINE

if TYPE_CHECKING:
    from uvicorn.protocols.http.httptools_impl import RequestResponseCycle

    from decube.serving.rest.asgi import ASGIApp, Message, Receive, Scope, Send

_ABSOLUTE: Final = re.compile(rb"(?i:https?)://([^/?#]*)(.*)", re.DOTALL)

HeaderList = list[tuple[bytes, bytes]]


class ProtocolError(NamedTuple):
    """An error response that is sent before a request reaches the application."""

    status: int
    code: str
    message: str


def framing_error(method: bytes, version: str, headers: HeaderList) -> ProtocolError | None:
    """Return the error for an unsupported method, HTTP version or framing, or None."""
    if method == b"CONNECT":
        return ProtocolError(501, "unimplemented", "this server is not a proxy")
    if not version.startswith("1."):
        return ProtocolError(505, "invalid", f"HTTP/{version} is not supported: use HTTP/1.1")
    for name, value in headers:
        if name != b"transfer-encoding":
            continue
        if version == "1.0":
            return ProtocolError(400, "invalid", "HTTP/1.0 has no transfer-encoding")
        if value.strip().lower() != b"chunked":
            return ProtocolError(
                501, "unimplemented", "the only supported transfer-encoding is chunked"
            )
    return None


def malformed_request_error(error: httptools.HttpParserError) -> ProtocolError:
    """Return the error for bytes that are not an HTTP request, with the parser's reason."""
    reason = str(error)
    if "PRI" in reason:
        return ProtocolError(505, "invalid", "HTTP/2 is not supported: use HTTP/1.1")
    if isinstance(error, httptools.HttpParserCallbackError):
        reason = "Invalid request target"
    if reason[1:2].islower() and not reason.startswith("Transfer"):
        reason = reason[0].lower() + reason[1:]
    return ProtocolError(400, "invalid", f"this is not a valid HTTP/1.1 request: {reason}")


def without_upgrade(parser: httptools.HttpRequestParser, url: bytes, headers: HeaderList) -> bytes:
    """Return the head of a request without `Upgrade`, which a server may ignore (RFC 9110, 7.8)."""
    version = parser.get_http_version().encode()
    lines = (b"%b: %b\r\n" % field for field in headers if field[0] != b"upgrade")
    return b"%b %b HTTP/%b\r\n%b\r\n" % (parser.get_method(), url, version, b"".join(lines))


def origin_form(url: bytes, headers: HeaderList) -> bytes:
    """Return the path and query of a target; write the host of an absolute one to `headers`."""
    absolute = _ABSOLUTE.fullmatch(url)
    if absolute is None:
        return url
    host, rest = absolute.groups()
    headers[:] = [(name, host if name == b"host" else value) for name, value in headers]
    return rest if rest.startswith(b"/") else b"/" + rest


def needs_closing(cycle: RequestResponseCycle) -> bool:
    """Return whether the connection may have to close afterwards; see `close_if_required`."""
    return cycle.waiting_for_100_continue or cycle.scope["http_version"] == "1.0"


def close_if_required(cycle: RequestResponseCycle, app: ASGIApp) -> ASGIApp:
    """Wrap an application so that the connection closes where HTTP requires it."""
    is_unbounded = False

    async def send(message: Message) -> None:
        nonlocal is_unbounded
        if message["type"] == "http.response.start":
            if cycle.waiting_for_100_continue:
                cycle.keep_alive = False
            names = {name for name, _ in message["headers"]}
            if cycle.scope["http_version"] == "1.0" and b"content-length" not in names:
                is_unbounded = True
                cycle.chunked_encoding = False
        elif is_unbounded:
            # uvicorn compares each chunk with the rest of the announced length.
            cycle.expected_content_length = len(message["body"])
        await cycle.send(message)  # type: ignore[arg-type]  # the same messages, typed twice

    async def run(scope: Scope, receive: Receive, _send: Send) -> None:
        await app(scope, receive, send)

    return run


def write_response(
    cycle: RequestResponseCycle, status: int, headers: HeaderList, body: bytes
) -> bool:
    """Send head and body with one write. Return False if uvicorn must send the response.

    uvicorn writes them separately, and each write costs a TLS record, a system call and a wake-up
    of the client. It still handles closing or stalled connections, HEAD, and malformed headers.
    `headers` include the length.
    """
    if (
        cycle.response_started
        or cycle.disconnected
        or cycle.waiting_for_100_continue
        or not cycle.keep_alive
        or cycle.flow.write_paused
        or cycle.scope["method"] == "HEAD"
        or HEADER_VALUE_RE.search(b"".join([value for _, value in headers]))
    ):
        return False
    lines = [b"%b: %b\r\n" % field for field in (*cycle.default_headers, *headers)]
    cycle.transport.write(b"".join([STATUS_LINE[status], *lines, b"\r\n", body]))
    cycle.response_started = cycle.response_complete = True
    cycle.message_event.set()
    cycle.on_response()
    return True
