"""Pass the data of connections on to endpoints, in this process."""

from __future__ import annotations

import asyncio
import socket
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Callable, Collection

_PIECE: Final = 65536
_CONNECT_S_MAX: Final = 10.0
_SILENCE_S_MAX: Final = 60.0
_CLIENTS_MAX: Final = 10_000


def _place(endpoint: str) -> tuple[str, int]:
    host, port = endpoint.split(" . ")
    return host, int(port)


class TcpRelay:
    """TCP connections to endpoints. They continue when their address is served no more."""

    def __init__(self) -> None:
        self._running: set[asyncio.Task[None]] = set()

    async def listen(self, choose: Callable[[str], str], host: str, port: int) -> asyncio.Server:
        """Serve an address. Raises `OSError`.

        `choose` returns the endpoint for a client's address; empty: none.
        """

        def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            task = asyncio.create_task(_relay(choose, reader, writer), name="relay")
            self._running.add(task)
            task.add_done_callback(self._running.discard)

        return await asyncio.start_server(accept, host, port)

    def close(self) -> None:
        """End all connections."""
        for task in self._running:
            task.cancel()


async def _relay(
    choose: Callable[[str], str], reader: asyncio.StreamReader, writer: asyncio.StreamWriter
) -> None:
    """Serve a TCP connection until both sides have ended."""
    to_endpoint: asyncio.StreamWriter | None = None
    try:
        if endpoint := choose(writer.get_extra_info("peername")[0]):
            async with asyncio.timeout(_CONNECT_S_MAX):
                from_endpoint, to_endpoint = await asyncio.open_connection(*_place(endpoint))
            await asyncio.gather(_pass(reader, to_endpoint), _pass(from_endpoint, writer))
    except OSError:
        # The client sees a reset, as from the endpoint itself.
        writer.transport.abort()
    finally:
        writer.close()
        if to_endpoint is not None:
            to_endpoint.close()


async def _pass(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    while piece := await reader.read(_PIECE):
        writer.write(piece)
        await writer.drain()
    writer.write_eof()


class _Client(NamedTuple):
    """The socket that stands for a client, and the end of its silence."""

    endpoint: str
    socket: socket.socket
    end: asyncio.TimerHandle


class UdpRelay(asyncio.DatagramProtocol):
    """Serves a UDP address. Each client has a socket of its own, until it is silent."""

    def __init__(self, choose: Callable[[str], str]) -> None:
        self._choose = choose
        self._loop = asyncio.get_running_loop()
        self._clients: dict[tuple[str, int], _Client] = {}
        self._transport: asyncio.DatagramTransport

    def connection_made(self, transport: asyncio.DatagramTransport) -> None:  # type: ignore[override]
        """Remember where answers leave."""
        self._transport = transport

    def datagram_received(self, data: bytes, address: tuple[str, int]) -> None:
        """Pass a datagram of a client to its endpoint."""
        known = self._clients.pop(address, None)
        if known is not None:
            known.end.cancel()
            endpoint, opened = known.endpoint, known.socket
        elif len(self._clients) < _CLIENTS_MAX and (endpoint := self._choose(address[0])):
            opened = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
            opened.settimeout(0)
            opened.connect(_place(endpoint))
            self._loop.add_reader(opened, self._answer, address, opened)
        else:
            return
        end = self._loop.call_later(_SILENCE_S_MAX, self._forget, address)
        self._clients[address] = _Client(endpoint, opened, end)
        with suppress(OSError):  # Datagrams can be lost.
            opened.send(data)

    def _answer(self, client: tuple[str, int], opened: socket.socket) -> None:
        with suppress(OSError):
            self._transport.sendto(opened.recv(_PIECE), client)

    def _forget(self, client: tuple[str, int]) -> None:
        known = self._clients.pop(client)
        known.end.cancel()
        self._loop.remove_reader(known.socket)
        known.socket.close()

    def keep(self, endpoints: Collection[str]) -> None:
        """Let the clients of all other endpoints choose again."""
        for client, known in list(self._clients.items()):
            if known.endpoint not in endpoints:
                self._forget(client)

    def close(self) -> None:
        """Stop serving."""
        self.keep(())
        self._transport.close()
