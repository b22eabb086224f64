"""TCP tunnels from this server to pods, through their agents. Webhook calls use them.

The agent only relays bytes, so TLS runs end to end. The caller gets one end of a socket pair, and
uses it like a direct connection.
"""

from __future__ import annotations

import asyncio
import socket
from contextlib import asynccontextmanager, closing
from typing import TYPE_CHECKING, Final

import msgspec

from decube.apiserver.streaming.agent_connections import (
    AgentConnection,
    AgentConnectionBroker,
    pod_reference_for_agent,
)
from decube.kit.errors import Unavailable
from decube.kube.errors import StatusError

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.kube.api import Pod

_SWITCHING: Final = 101
_READ_BYTES: Final = 1 << 16


class _TunnelErrorResponse(msgspec.Struct):
    message: str


class AgentTunnelDialer:
    """Opens TCP connections to the ports of pods, tunnelled through their node agents."""

    def __init__(self, links: AgentConnectionBroker) -> None:
        self._links = links

    @asynccontextmanager
    async def dial_pod_port(self, pod: Pod, port: int) -> AsyncIterator[socket.socket | None]:
        """Yield a socket connected to a pod's port, None if its node agent is not connected.

        Raises `Unavailable` if the agent cannot reach the port. The caller sets the timeout.
        """
        link = await self._request_tunnel_from_agent(pod, port)
        if link is None:
            yield None
            return
        with closing(link):
            await _wait_for_tunnel_established(link)
            local, remote = socket.socketpair()
            with local:
                reader, writer = await asyncio.open_unix_connection(sock=remote)
                relays = (_relay_from_pod(link, writer), _relay_to_pod(reader, link))
                tasks = [asyncio.create_task(relay, name="tunnel") for relay in relays]
                try:
                    yield local
                finally:
                    for task in tasks:
                        task.cancel()
                    writer.transport.abort()
                    await asyncio.gather(*tasks, return_exceptions=True)

    async def _request_tunnel_from_agent(self, pod: Pod, port: int) -> AgentConnection | None:
        task = {
            "kind": "tunnel",
            "method": "CONNECT",
            "pod": pod_reference_for_agent(pod),
            "container": "",
            "query": "",
            "headers": {},
            "port": port,
        }
        try:
            return await self._links.request_dial_back_connection(
                pod["spec"].get("nodeName", ""), task
            )
        except StatusError:
            return None


async def _wait_for_tunnel_established(link: AgentConnection) -> None:
    """Wait until the node agent has connected to the pod's port. Raises `Unavailable`."""
    try:
        if (await link.read_response_headers()).status == _SWITCHING:
            return
        body = b""
        while len(body) < _READ_BYTES and (chunk := await link.read()):
            body += chunk
        reason = msgspec.json.decode(body, type=_TunnelErrorResponse).message
    except StatusError as error:
        reason = error.message
    except msgspec.DecodeError:
        reason = "the response of the node's agent cannot be read"
    raise Unavailable(reason)


async def _relay_from_pod(link: AgentConnection, writer: asyncio.StreamWriter) -> None:
    """Relay bytes from a pod to the local socket, and close the socket at the end of the stream."""
    with closing(writer):
        while data := await link.read():
            writer.write(data)
            await writer.drain()


async def _relay_to_pod(reader: asyncio.StreamReader, link: AgentConnection) -> None:
    while data := await reader.read(_READ_BYTES):
        await link.write(data)
