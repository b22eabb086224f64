"""Serves the WebSocket protocols of `exec`, `attach` and port forwarding that runtimes lack.

The agent is asked for a SPDY connection instead. `v5.channel.k8s.io`, which can close stdin, is
translated like in kube-apiserver's `StreamTranslatorHandler`. A port forwarding of kubectl is
already SPDY, in binary messages, like in `TunnelingHandler`. Older protocols pass unchanged.

With `hangup=true`, the node ends the command when the connection closes. The client then has to
respond to pings, since TCP takes more than ten minutes to notice that it is gone.
"""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.apiserver.http.websockets import offered_websocket_subprotocols
from decube.apiserver.streaming.agent_connections import PAUSE_S_MAX
from decube.apiserver.streaming.command_status import CONNECTION_LOST_STATUS
from decube.kit.http.spdy import SpdyConnection, SpdyStream
from decube.kit.tasks import cancel_and_wait, run_all, wait_at_most, wait_for_any
from decube.serving.rest.websocket import NORMAL, WebSocket

if TYPE_CHECKING:
    from decube.apiserver.http.request import ApiRequest
    from decube.apiserver.streaming.agent_connections import AgentConnection, UpgradeHandler
    from decube.serving.rest.asgi import Scope, Send

_COMMAND_PROTOCOL: Final = b"v5.channel.k8s.io"
_TUNNEL_PROTOCOL: Final = b"SPDY/3.1+portforward.k8s.io"
_STREAM_TYPES: Final = ("stdin", "stdout", "stderr", "error", "resize")
"""By channel, which is the first byte of a message."""
_STDIN, _STDOUT, _STDERR, _ERROR, _RESIZE = range(len(_STREAM_TYPES))
_CLOSE_SIGNAL: Final = 255
_PING_INTERVAL_S: Final = 15.0
_MISSED_PINGS_MAX: Final = 4
_LINGER_S_MAX: Final = 5.0
_BYTES_BETWEEN_PONGS: Final = 32 << 10
"""client-go gives up after a minute without a pong, and those for its pings queue behind output."""


class WebSocketTranslation(NamedTuple):
    """The SPDY protocol to use with the container runtime, and its WebSocket-to-SPDY handler."""

    spdy_protocol: str
    serve: UpgradeHandler


def select_websocket_translation(
    subresource: str, request: ApiRequest
) -> WebSocketTranslation | None:
    """Pick the WebSocket-to-SPDY translation for exec, attach or port-forward; None if unneeded."""
    offered = offered_websocket_subprotocols(request)
    if subresource == "portforward" and _TUNNEL_PROTOCOL in offered:
        return WebSocketTranslation("portforward.k8s.io", _tunnel_spdy_over_websocket)
    if subresource in ("exec", "attach") and _COMMAND_PROTOCOL in offered:
        flag = request.query.get_bool
        channels = {
            _ERROR: True,
            _STDIN: flag("stdin"),
            _STDOUT: flag("stdout"),
            _STDERR: flag("stderr") and not flag("tty"),
            _RESIZE: flag("tty"),
        }
        requested = [channel for channel, is_requested in channels.items() if is_requested]
        serve = partial(_translate_websocket_exec_to_spdy, requested, hangs_up=flag("hangup"))
        return WebSocketTranslation("v4.channel.k8s.io", serve)
    return None


async def _tunnel_spdy_over_websocket(link: AgentConnection, scope: Scope, send: Send) -> None:
    socket = await WebSocket.accept(scope, send, _TUNNEL_PROTOCOL, link.write)

    async def relay_to_client() -> None:
        while data := await link.read():
            await socket.send_bytes(data)

    await wait_for_any(relay_to_client(), socket.wait_until_closed())
    await _close_agent_connection_and_websocket(link, socket)


async def _translate_websocket_exec_to_spdy(
    channels: list[int], link: AgentConnection, scope: Scope, send: Send, *, hangs_up: bool
) -> None:
    transport = _SpdyTransport(link)
    connection = SpdyConnection(transport, transport, is_client=True)
    streams = {
        channel: connection.open_stream({"streamtype": _STREAM_TYPES[channel]})
        for channel in channels
    }
    await transport.drain()
    inputs = {channel: streams.pop(channel) for channel in (_STDIN, _RESIZE) if channel in streams}
    socket = await WebSocket.accept(
        scope,
        send,
        _COMMAND_PROTOCOL,
        partial(_relay_stdin_or_resize_message, inputs),
    )

    async def keep_alive() -> None:
        while True:
            await asyncio.sleep(_PING_INTERVAL_S)
            # Otherwise the agent may have closed its socket, whose output a ping would discard.
            if transport.is_waiting_for_agent:
                connection.ping()
                await transport.drain()

    async def wait_for_client_to_leave() -> None:
        if hangs_up:
            silence = socket.ping_until_silent(_PING_INTERVAL_S, _MISSED_PINGS_MAX)
            await wait_for_any(socket.wait_until_closed(), silence)
            return
        await socket.wait_until_closed()
        if _STDIN in inputs:  # Clients upload a file and close at once. The command must get all.
            await wait_at_most(finish_stdin_and_wait(), _LINGER_S_MAX)

    async def finish_stdin_and_wait() -> None:
        await inputs[_STDIN].finish()
        await link.closed.wait()

    receiver = asyncio.create_task(connection.wait_until_closed(), name="spdy-receive")
    try:
        await wait_for_any(
            _relay_output_streams_to_websocket(streams, socket),
            wait_for_client_to_leave(),
            keep_alive(),
        )
    finally:
        await cancel_and_wait(receiver)
    await _close_agent_connection_and_websocket(link, socket)


async def _close_agent_connection_and_websocket(link: AgentConnection, socket: WebSocket) -> None:
    """Close the kubelet connection, and the WebSocket once the client has read all output.

    If it closed earlier, a ping from the client would cause a TCP reset and lose unsent output.
    """
    link.close()
    await socket.close(NORMAL, wait_s_max=PAUSE_S_MAX)


async def _relay_stdin_or_resize_message(inputs: dict[int, SpdyStream], message: bytes) -> None:
    """Forward a WebSocket stdin or resize message to its SPDY stream. Ignore other channels."""
    match list(message[:2]):
        case [signal, channel] if signal == _CLOSE_SIGNAL and channel in inputs:
            await inputs[channel].finish()
        case [channel, _] if channel in inputs:
            await inputs[channel].send(message[1:])


async def _relay_output_streams_to_websocket(
    outputs: dict[int, SpdyStream], socket: WebSocket
) -> None:
    """Send a command's output to the client, and then its `Status`."""
    bytes_since_pong = 0

    async def relay(channel: int) -> None:
        nonlocal bytes_since_pong
        while data := await outputs[channel].receive():
            if bytes_since_pong >= _BYTES_BETWEEN_PONGS:
                bytes_since_pong = 0
                await socket.pong()
            bytes_since_pong += len(data)
            await socket.send_bytes(bytes([channel]) + data)

    await socket.send_bytes(bytes([min(outputs)]))  # Clients can wait for this empty message.
    await run_all(*(relay(channel) for channel in outputs if channel != _ERROR))
    # Without a status, client-go would report success.
    status = await outputs[_ERROR].receive_all() or CONNECTION_LOST_STATUS
    await socket.send_bytes(bytes([_ERROR]) + status)


class _SpdyTransport:
    """Adapts a node agent's connection to the reader and writer that `SpdyConnection` needs."""

    def __init__(self, link: AgentConnection) -> None:
        self._link = link
        self._received = bytearray()
        self._unsent = bytearray()
        self.is_waiting_for_agent = False

    async def readexactly(self, size: int) -> bytes:
        while len(self._received) < size:
            self.is_waiting_for_agent = True
            data = await self._link.read()
            self.is_waiting_for_agent = False
            if not data:
                raise asyncio.IncompleteReadError(bytes(self._received), size)
            self._received += data
        data = bytes(self._received[:size])
        del self._received[:size]
        return data

    def write(self, data: bytes) -> None:
        self._unsent += data

    async def drain(self) -> None:
        data, self._unsent = bytes(self._unsent), bytearray()
        await self._link.write(data)

    def is_closing(self) -> bool:
        return self._link.closed.is_set()
