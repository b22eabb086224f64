"""A mail server on loopback that keeps what it receives."""

from __future__ import annotations

import asyncio
from base64 import b64decode
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import ssl
    from collections.abc import AsyncIterator


@asynccontextmanager
async def mail_server(
    rejected: str = "",
    rejection: str = "",
    data_reply: str = "250 accepted",
    *,
    mechanism: str = "PLAIN",
    tls: ssl.SSLContext | None = None,
) -> AsyncIterator[tuple[str, list[bytes]]]:
    """Serve SMTP; yield the URL, and the logins and mails. It can reject a receiver.

    With `tls`, it offers a login only after STARTTLS.
    """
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
                needs_tls = tls and not writer.get_extra_info("ssl_object")
                offer = "STARTTLS" if needs_tls else f"AUTH {mechanism}"
                writer.write(f"250-test\r\n250 {offer}\r\n".encode())
            elif command == b"STAR" and tls:
                writer.write(b"220 ready\r\n")
                await writer.start_tls(tls)
            elif command == b"AUTH":
                mails.append(await _read_login(line, reader, writer))
                writer.write(b"235 welcome\r\n")
            elif command == b"RCPT" and rejected and rejected.encode() in line:
                writer.write(f"{rejection}\r\n".encode())
            else:
                writer.write(b"221 bye\r\n" if command == b"QUIT" else b"250 ok\r\n")
        writer.close()

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        port = server.sockets[0].getsockname()[1]
        yield f"smtp://127.0.0.1:{port}", mails


async def _read_login(
    command: bytes, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
) -> bytes:
    """Return the user and password of AUTH PLAIN or LOGIN, in the form of the former."""
    _, mechanism, *responses = command.split()
    if mechanism == b"PLAIN":
        return b64decode(responses[0])
    for prompt in (b"VXNlcm5hbWU6", b"UGFzc3dvcmQ6")[len(responses) :]:
        writer.write(b"334 %s\r\n" % prompt)
        responses.append(await reader.readline())
    return b"".join(b"\0" + b64decode(response) for response in responses)
