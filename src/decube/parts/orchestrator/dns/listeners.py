"""Receives questions by UDP and TCP.

Each question that has to wait is a task. Their number is limited, and so is that of connections,
so a flood of questions gets failures and takes no memory.
"""

from __future__ import annotations

import asyncio
import socket
from contextlib import suppress
from typing import TYPE_CHECKING, Final, TypeAlias

from decube.kit.errors import Invalid
from decube.parts.orchestrator.dns.messages import (
    SERVFAIL_RESPONSE,
    TCP_SIZE_MAX,
    encode_error,
    encode_response,
    parse_query,
)

if TYPE_CHECKING:
    from decube.parts.orchestrator.dns.messages import Query
    from decube.parts.orchestrator.dns.resolver import Resolver

_Client: TypeAlias = tuple[str | int, ...]
_CONNECTIONS_MAX: Final = 100
_IDLE_S_MAX: Final = 10.0
_AT_ONCE: Final = 64
"""Questions that are read before other tasks of the process run."""
_SIZE_MAX: Final = 4096
IP_FREEBIND: Final = 15
_IPV6_FREEBIND: Final = 78


def listening_sockets(address: str, port: int) -> tuple[socket.socket, socket.socket]:
    """Return sockets for UDP and TCP. The machine can get the address later. Raises `OSError`."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    stream = socket.socket(family, socket.SOCK_STREAM)
    datagrams = socket.socket(family, socket.SOCK_DGRAM)
    try:
        stream.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        for one in (stream, datagrams):
            one.settimeout(0)
            if family == socket.AF_INET:
                one.setsockopt(socket.IPPROTO_IP, IP_FREEBIND, 1)
            else:
                one.setsockopt(socket.IPPROTO_IPV6, _IPV6_FREEBIND, 1)
            one.bind((address, port or stream.getsockname()[1]))
        stream.listen(_CONNECTIONS_MAX)
    except OSError:
        stream.close()
        datagrams.close()
        raise
    return datagrams, stream


class UdpListener:
    """Answers by UDP. At most `waiting_max` questions wait for other servers."""

    def __init__(
        self, listener: socket.socket, answers: Resolver, *, waiting_max: int = 1000
    ) -> None:
        self._listener = listener
        self._waiting_max = waiting_max
        self._answers = answers
        self._waiting: set[asyncio.Task[None]] = set()

    async def run(self) -> None:
        """Answer until cancelled."""
        # A transport of asyncio keeps answers in memory that cannot be sent, without a limit.
        loop = asyncio.get_running_loop()
        loop.add_reader(self._listener, self._read)
        try:
            await loop.create_future()
        finally:
            loop.remove_reader(self._listener)
            for task in self._waiting:
                task.cancel()
            await asyncio.gather(*self._waiting, return_exceptions=True)

    def _read(self) -> None:
        for _ in range(_AT_ONCE):
            try:
                message, client = self._listener.recvfrom(_SIZE_MAX)
            except OSError:
                return
            try:
                question = parse_query(message)
            except Invalid:
                self._send(encode_error(message), client)
                continue
            answer = self._answers.known(question)
            if answer is None and len(self._waiting) < self._waiting_max:
                task = asyncio.create_task(self._find(question, client), name="dns-question")
                self._waiting.add(task)
                task.add_done_callback(self._waiting.discard)
            else:
                self._send(
                    encode_response(question, answer or SERVFAIL_RESPONSE, question.size_max),
                    client,
                )

    async def _find(self, question: Query, client: _Client) -> None:
        answer = await self._answers.found(question)
        self._send(encode_response(question, answer, question.size_max), client)

    def _send(self, message: bytes, client: _Client) -> None:
        # The client asks again if an answer is lost.
        if message:
            with suppress(OSError):
                self._listener.sendto(message, client)


class TcpListener:
    """Answers by TCP, one question after the other."""

    def __init__(self, listener: socket.socket, answers: Resolver) -> None:
        self._listener = listener
        self._answers = answers
        self._connections: set[asyncio.Task[None]] = set()

    async def run(self) -> None:
        """Answer until cancelled."""
        server = await asyncio.start_server(self._accept, sock=self._listener)
        try:
            await asyncio.get_running_loop().create_future()
        finally:
            server.close()
            for task in self._connections:
                task.cancel()
            await asyncio.gather(*self._connections, return_exceptions=True)

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if len(self._connections) >= _CONNECTIONS_MAX:
            writer.close()
            return
        task = asyncio.create_task(self._serve(reader, writer), name="dns-connection")
        self._connections.add(task)
        task.add_done_callback(self._connections.discard)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            while True:
                async with asyncio.timeout(_IDLE_S_MAX):
                    size = int.from_bytes(await reader.readexactly(2), "big")
                    answer = await self._answer(await reader.readexactly(min(size, _SIZE_MAX)))
                    writer.write(len(answer).to_bytes(2, "big") + answer)
                    await writer.drain()
        except (OSError, TimeoutError, asyncio.IncompleteReadError):
            pass
        finally:
            writer.close()

    async def _answer(self, message: bytes) -> bytes:
        try:
            question = parse_query(message)
        except Invalid:
            return encode_error(message)
        answer = self._answers.known(question) or await self._answers.found(question)
        return encode_response(question, answer, TCP_SIZE_MAX)
