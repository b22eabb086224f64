"""Connections from this server to ports of pods, through the agents of their nodes.

The agent only passes bytes on, so TLS reaches from the server to the pod. The caller gets one end
of a pair of sockets, and uses it like a connection of its own.
"""

from __future__ import annotations

import asyncio
import socket
from contextlib import asynccontextmanager, closing
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.errors import Unavailable
from decube.parts.orchestrator.model.errors import StatusError

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.parts.orchestrator.apiserver.links import Link, Links
    from decube.parts.orchestrator.model.metadata import Object

_SWITCHING: Final = 101
_BYTES: Final = 1 << 16


class _Status(msgspec.Struct):
    message: str


class Tunnels:
    """Opens connections to pods."""

    def __init__(self, links: Links) -> None:
        self._links = links

    @asynccontextmanager
    async def open(self, pod: Object, port: int) -> AsyncIterator[socket.socket | None]:
        """Yield a connection to a port, or None if the pod's agent is not available here.

        Raises `Unavailable` if the agent cannot reach the port. The caller limits the duration.
        """
        link = await self._link(pod, port)
        if link is None:
            yield None
            return
        with closing(link):
            await _wait_until_connected(link)
            near, far = socket.socketpair()
            with near:
                reader, writer = await asyncio.open_unix_connection(sock=far)
                ways = (_pass_up(link, writer), _pass_down(reader, link))
                tasks = [asyncio.create_task(way, name="tunnel") for way in ways]
                try:
                    yield near
                finally:
                    for task in tasks:
                        task.cancel()
                    writer.transport.abort()
                    await asyncio.gather(*tasks, return_exceptions=True)

    async def _link(self, pod: Object, port: int) -> Link | None:
        task = {
            "kind": "tunnel",
            "method": "CONNECT",
            "pod": {name: pod["metadata"][name] for name in ("namespace", "name", "uid")},
            "container": "",
            "query": "",
            "headers": {},
            "port": port,
        }
        try:
            return await self._links.open(pod["spec"].get("nodeName", ""), task)
        except StatusError:
            return None


async def _wait_until_connected(link: Link) -> None:
    """Return when the agent has reached the port. Raises `Unavailable` with its reason."""
    try:
        if (await link.head()).status == _SWITCHING:
            return
        text = b""
        while len(text) < _BYTES and (piece := await link.read()):
            text += piece
        reason = msgspec.json.decode(text, type=_Status).message
    except StatusError as error:
        reason = error.message
    except msgspec.DecodeError:
        reason = "the answer of the node's agent cannot be read"
    raise Unavailable(reason)


async def _pass_up(link: Link, writer: asyncio.StreamWriter) -> None:
    """Pass on what the pod sends, and its end."""
    with closing(writer):
        while data := await link.read():
            writer.write(data)
            await writer.drain()


async def _pass_down(reader: asyncio.StreamReader, link: Link) -> None:
    while data := await reader.read(_BYTES):
        await link.write(data)
