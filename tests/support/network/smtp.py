"""A mail server on loopback that keeps what it receives."""

from __future__ import annotations

import asyncio
from base64 import b64decode
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import AsyncIterator


@asynccontextmanager
async def mail_server(
    rejected: str = "", rejection: str = "", data_reply: str = "250 accepted"
) -> AsyncIterator[tuple[str, list[bytes]]]:
    """Serve SMTP without TLS; yield the URL, and the logins and mails. It can reject a receiver."""
    mails: list[bytes] = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"220 test\r\n")
        while line := await reader.readline():
            command = line[:4].upper()
            if command == b"DATA":
                writer.write(b"354 go on\r\n")
                mails.append(await reader.readuntil(b"\r\n.\r\n"))
                writer.write(f"{data_reply}\r\n".encode())
            elif command == b"EHLO":
                writer.write(b"250-test\r\n250 AUTH PLAIN\r\n")
            elif command == b"AUTH":
                mails.append(b64decode(line.split()[-1]))
                writer.write(b"235 welcome\r\n")
            elif command == b"RCPT" and rejected and rejected.encode() in line:
                writer.write(f"{rejection}\r\n".encode())
            else:
                writer.write(b"221 bye\r\n" if command == b"QUIT" else b"250 ok\r\n")
        writer.close()

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        port = server.sockets[0].getsockname()[1]
        yield f"smtp://127.0.0.1:{port}", mails
