"""An HTTP proxy for an S3 server that responds to some requests itself.

It imitates servers that differ from Amazon's, and responses that moto does not have.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from typing import TYPE_CHECKING, NamedTuple, Self

if TYPE_CHECKING:
    from collections.abc import Callable
    from types import TracebackType

_PIECE = 64 * 1024
_HEAD_BYTES_MAX = 1 << 20


class S3Request(NamedTuple):
    """A request: `target` is a path with its query, or a URL if the client uses a proxy."""

    method: str
    target: str
    body: bytes
    head: str


def http_response(status: str, body: str = "", **headers: str) -> bytes:
    """Build a response. `_` in the name of a header means `-`."""
    fields = {"content-length": str(len(body.encode())), "connection": "close", **headers}
    lines = "".join(f"{name.replace('_', '-')}: {value}\r\n" for name, value in fields.items())
    return f"HTTP/1.1 {status}\r\n{lines}\r\n{body}".encode()


def error(status: str, code: str, **headers: str) -> bytes:
    """Build a response with an error of S3."""
    return http_response(
        status, f"<Error><Code>{code}</Code><Message>no</Message></Error>", **headers
    )


class S3Faults:
    """Forwards requests to `target` (`host:port`), except those that `rule` responds to."""

    def __init__(self, target: str) -> None:
        self._target = target.rpartition(":")
        self.rule: Callable[[S3Request], bytes | None] = lambda _request: None
        self.requests: list[S3Request] = []
        self._serving: set[asyncio.Task[None]] = set()
        self.url = ""

    async def __aenter__(self) -> Self:
        self._server = await asyncio.start_server(
            self._accept, "127.0.0.1", 0, limit=_HEAD_BYTES_MAX
        )
        host, port = self._server.sockets[0].getsockname()
        self.url = f"http://{host}:{port}"
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self._server.close()
        for task in self._serving:
            task.cancel()
        await asyncio.gather(*self._serving, return_exceptions=True)

    def count(self, pattern: str) -> int:
        """Count the requests whose method and target match."""
        return sum(bool(re.search(pattern, f"{r.method} {r.target}")) for r in self.requests)

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.create_task(self._serve(reader, writer))
        self._serving.add(task)
        task.add_done_callback(self._serving.discard)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError, asyncio.IncompleteReadError):
            head = await reader.readuntil(b"\r\n\r\n")
            length = re.search(rb"content-length: (\d+)", head, re.IGNORECASE)
            body = await reader.readexactly(int(length[1])) if length else b""
            text = head.decode("latin-1")
            method, target, _ = text.split(" ", 2)
            self.requests.append(S3Request(method, target, body, text))
            own = self.rule(self.requests[-1])
            if own is None:
                await self._pass_on(head, body, writer)
            else:
                writer.write(own)
            await writer.drain()

    async def _pass_on(self, head: bytes, body: bytes, writer: asyncio.StreamWriter) -> None:
        host, _, port = self._target
        from_server, to_server = await asyncio.open_connection(host, int(port))
        with contextlib.closing(to_server):
            head = re.sub(rb"(?i)\r\nconnection: [^\r]*", b"", head)
            to_server.write(head[:-2] + b"connection: close\r\n\r\n" + body)
            await to_server.drain()
            while piece := await from_server.read(_PIECE):
                writer.write(piece)
                await writer.drain()
