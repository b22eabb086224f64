"""The connection to the server for one task: a line with the head of the answer, then bytes."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from http import HTTPStatus
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.errors import NotFound, Unavailable, mapping_of
from decube.kit.http.messages import encode_request_head, read_response_head

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Sequence

    from decube.client.kubernetes.kubeconfig import ClientConfig
    from decube.kit.errors import DecubeError

_BYTES: Final = 1 << 16
_OPEN_S_MAX: Final = 10.0


class Upstream:
    """The agent's side of a link."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader = reader
        self.writer = writer
        self._is_begun = False

    @classmethod
    @asynccontextmanager
    async def open(cls, access: ClientConfig, path: str) -> AsyncIterator[Upstream]:
        """Connect to the server. Raises `OSError` and `DecubeError`."""
        to = access.destination
        async with asyncio.timeout(_OPEN_S_MAX):
            reader, writer = await asyncio.open_connection(
                to.host, to.port, ssl=to.context, server_hostname=to.name if to.context else None
            )
        try:
            headers = [("host", f"{to.host}:{to.port}"), ("content-length", "0")]
            if access.token:
                headers.append(("authorization", f"Bearer {access.token}"))
            writer.write(encode_request_head("POST", to.base + path, headers))
            async with asyncio.timeout(_OPEN_S_MAX):
                status, _ = await read_response_head(reader)
            if status != HTTPStatus.SWITCHING_PROTOCOLS:
                raise Unavailable("the server does not want this stream any more")
            yield cls(reader, writer)
        finally:
            writer.close()

    @property
    def is_closed(self) -> bool:
        """Whether the server has ended the link, as it does when the client has gone."""
        return self.reader.at_eof() or self.writer.is_closing()

    async def begin(self, status: int, headers: Sequence[tuple[str, str]]) -> None:
        """Send how the answer to the client begins."""
        self._is_begun = True
        self.writer.write(msgspec.json.encode((status, headers)) + b"\n")
        await self.writer.drain()

    async def refuse(self, error: DecubeError) -> None:
        """Answer with an error, if nothing was sent yet."""
        if self._is_begun:
            return
        code = 404 if isinstance(error, NotFound) else mapping_of(error).http_status
        status = {
            "kind": "Status",
            "apiVersion": "v1",
            "metadata": {},
            "status": "Failure",
            "message": error.message,
            "reason": "NotFound" if isinstance(error, NotFound) else "InternalError",
            "code": code,
        }
        body = msgspec.json.encode(status)
        length = ("content-length", str(len(body)))
        await self.begin(code, [("content-type", "application/json"), length])
        await self.send(body)

    async def send(self, data: bytes) -> None:
        """Send bytes."""
        self.writer.write(data)
        await self.writer.drain()


async def copy_both(
    reader: asyncio.StreamReader, writer: asyncio.StreamWriter, upstream: Upstream
) -> None:
    """Pass bytes between a connection and the server until one of them ends."""
    ways = {
        asyncio.create_task(_copy(reader, upstream.writer), name="agent-stream-down"),
        asyncio.create_task(_copy(upstream.reader, writer), name="agent-stream-up"),
    }
    try:
        await asyncio.wait(ways, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for way in ways:
            way.cancel()
        await asyncio.gather(*ways, return_exceptions=True)


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Pass bytes on until the end."""
    while data := await reader.read(_BYTES):
        writer.write(data)
        await writer.drain()
