"""Random messages of HTTP/1.1: valid ones, with parts that are repeated or damaged."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from random import Random  # noqa: TID251 - seeded

REQUEST_LINES: Final = (
    b"GET /health HTTP/1.1",
    b"GET /api/v1/pods?limit=1&labelSelector=a%3Db HTTP/1.0",
    b"HEAD http://localhost/health HTTP/1.1",
    b'GET /<a>?"b" HTTP/1.1',
    b"POST /api/v1/pods HTTP/1.1",
    b"OPTIONS * HTTP/1.1",
)
STATUS_LINES: Final = (
    b"HTTP/1.1 200 OK",
    b"HTTP/1.0 404 ",
    b"HTTP/1.1 103 a\r\n\r\nHTTP/1.1 200 b",
)
_HEADERS: Final = (
    b"Connection: keep-alive, Upgrade",
    b"Upgrade: websocket",
    b"Expect: 100-continue",
    b"Content-Type: application/json",
    b"Cookie: a=b",
    b"Accept-Encoding: gzip;q=0.5",
)
_INSERTED: Final = (b"\r\n", b"\n", b" ", b"\0", b"\xff", b":", b"%", b"[", b"&", b"-1", b"f" * 17)
_BYTES_MAX: Final = 200_000


def random_message(chance: Random, start_lines: tuple[bytes, ...]) -> bytes:
    """Return a message that begins like one of `start_lines`."""
    lines = [chance.choice(start_lines), b"Host: localhost"]
    lines += chance.sample(_HEADERS, chance.randrange(3))
    body = b"x" * chance.choice((0, 1, 100, 20_000))
    if chance.random() < 0.5:
        lines.append(b"Content-Length: %d" % len(body))
    else:
        lines.append(b"Transfer-Encoding: chunked")
        chunks = (b"%x;a=b\r\n%b\r\n" % (len(body), body)) * bool(body)
        body = chunks + b"1\r\nx\r\n" * chance.choice((0, 3, 5_000)) + b"0\r\nTrailer: a\r\n\r\n"
    message = b"\r\n".join((*lines, b"", body))
    for _ in range(chance.randrange(4)):
        message = _damage(chance, message)
    return message


def _damage(chance: Random, message: bytes) -> bytes:
    """Repeat, insert or remove some bytes, mostly in the head."""
    start = chance.randrange(min(len(message), chance.choice((150, 150, _BYTES_MAX))) + 1)
    end = start + chance.choice((0, 1, 2, 30))
    piece = chance.choice((message[start:end], message[start:end], chance.choice(_INSERTED)))
    damaged = message[:start] + piece * chance.choice((0, 1, 2, 900, 60_000)) + message[end:]
    return damaged[:_BYTES_MAX]
