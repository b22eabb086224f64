"""HTTP and SOCKS5 proxies on loopback that lead to one server, whatever a client asks for."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager, closing, suppress
from typing import TYPE_CHECKING

from decube.kit.http.messages import CONNECTION_ERRORS, encode_response_head, read_request_head
from decube.kit.tasks import cancel_and_wait

if TYPE_CHECKING:
    import ssl
    from collections.abc import AsyncIterator

Asked = tuple[str, str]
"""The `host:port` that a client asked for, and its credentials."""


@asynccontextmanager
async def tunnel_proxy(
    scheme: str, server: str, tls: ssl.SSLContext | None = None
) -> AsyncIterator[tuple[str, list[Asked]]]:
    """Serve a proxy that requires credentials; yield its address, and what clients asked for."""
    asked: list[Asked] = []
    handlers: list[asyncio.Task[None]] = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(*CONNECTION_ERRORS), closing(writer):
            handshake = _accept_socks if scheme == "socks5" else _accept_connect
            asked.append(await handshake(reader, writer))
            if asked[-1][1]:
                host, _, port = server.rpartition(":")
                responses, requests = await asyncio.open_connection(host, int(port))
                await asyncio.gather(_copy(reader, requests), _copy(responses, writer))

    def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        handlers.append(asyncio.create_task(serve(reader, writer)))

    listener = await asyncio.start_server(accept, "127.0.0.1", 0, ssl=tls)
    try:
        yield f"127.0.0.1:{listener.sockets[0].getsockname()[1]}", asked
    finally:
        listener.close()
        await cancel_and_wait(*handlers)


async def _accept_connect(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> Asked:
    target, headers = await read_request_head(reader)
    credentials = dict(headers).get("proxy-authorization", "")
    writer.write(encode_response_head(200 if credentials else 407, []))
    return target, credentials


async def _accept_socks(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> Asked:
    async def read_field() -> bytes:
        return await reader.readexactly((await reader.readexactly(1))[0])

    assert await reader.readexactly(1) == b"\x05"
    if b"\x02" not in await read_field():
        writer.write(b"\x05\xff")
        return "", ""
    writer.write(b"\x05\x02")
    assert await reader.readexactly(1) == b"\x01"
    credentials = b":".join([await read_field(), await read_field()])
    writer.write(b"\x01\x00")
    assert await reader.readexactly(4) == b"\x05\x01\x00\x03", "CONNECT to a name"
    host, port = await read_field(), int.from_bytes(await reader.readexactly(2))
    writer.write(b"\x05\x00\x00\x01" + bytes(6))
    return f"{host.decode()}:{port}", credentials.decode()


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with suppress(OSError), closing(writer):
        while chunk := await reader.read(4096):
            writer.write(chunk)
