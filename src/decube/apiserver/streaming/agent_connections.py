"""Reverse connections from agents, for logs, `exec`, port-forward, proxies and webhooks.

Nodes need no open port. Each agent keeps one request open, on which the server asks it for
connections (*tasks*). For each, the agent opens a connection (a *link*) and sends a line of JSON:
the status and headers for the client's response. Then bytes are relayed in both directions. The
body of a proxied response is in frames with a four-byte length; an empty frame ends it.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

from decube.apiserver.streaming.command_status import SpdyStatusGuard, expects_spdy_status
from decube.client.kubernetes.errors import AGENT_UNREACHABLE
from decube.kit.tasks import wait_for_any
from decube.kube.errors import StatusError
from decube.kube.metadata import name_of, namespace_of, uid_of
from decube.serving.rest.streams import keepalive_delay_s
from decube.serving.rest.transport.connection import (
    abort_connection,
    allow_pause,
    on_disconnect,
    take_over_connection,
)

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Awaitable, Callable, Collection

    from decube.kit.ids import Ids
    from decube.kube.api import Pod
    from decube.serving.rest.asgi import Scope, Send

    UpgradeHandler = Callable[["AgentConnection", Scope, Send], Awaitable[None]]

SLOW_READER_S_MAX: Final = 300.0
"""How long a pod may go on reading an upgraded connection after its client has left."""
PAUSE_S_MAX: Final = 3600
"""How long a client may stop reading, as in `kubectl logs | less`."""
_SWITCHING: Final = 101
_OPEN_S_MAX: Final = 8.0
"""Below the default `--timeout` of `decube exec`, which would otherwise blame the server."""
_KEEPALIVE_S: Final = 15.0
_TASKS_MAX: Final = 500
"""As many as an agent serves at once."""
_FRAME_LENGTH_BYTES: Final = 4
_START: Final = "http.response.start"
_BODY: Final = "http.response.body"


class ResponseStatusAndHeaders(NamedTuple):
    """The HTTP status and headers of a node agent's response, to be relayed to the client."""

    status: int
    headers: list[tuple[str, str]]
    is_framed: bool = False


class AgentConnection:
    """A reverse connection from a node agent (kubelet), for one `exec`, log or TCP tunnel."""

    def __init__(self, scope: Scope, send: Send) -> None:
        self._received = take_over_connection(scope)
        self._send = send
        self._buffer = b""
        self._last_bytes = b""
        self._is_framed = False
        self._frame_bytes_left = 0
        self.is_incomplete = False
        """Whether the last frame of a body is still missing."""
        self.closed = asyncio.Event()

    async def read_response_headers(self) -> ResponseStatusAndHeaders:
        """Read the status and headers. Raises `StatusError` if the agent disconnects first."""
        while b"\n" not in self._buffer:
            chunk = await self._receive()
            if not chunk:
                raise _agent_unreachable_error("the agent of the node has closed the stream")
            self._buffer += chunk
        line, _, self._buffer = self._buffer.partition(b"\n")
        head = msgspec.json.decode(line, type=ResponseStatusAndHeaders)
        self._is_framed = self.is_incomplete = head.is_framed
        return head

    async def read(self) -> bytes:
        """Return the next bytes from the agent, b"" at the end of the stream."""
        return await (self._read_frame_payload() if self._is_framed else self._read_raw_bytes())

    async def _read_frame_payload(self) -> bytes:
        if not self._frame_bytes_left:
            start = b""
            while len(start) < _FRAME_LENGTH_BYTES:
                if not (data := await self._read_raw_bytes()):
                    return b""
                start += data
            length, self._buffer = start[:_FRAME_LENGTH_BYTES], start[_FRAME_LENGTH_BYTES:]
            self._frame_bytes_left = int.from_bytes(length)
            if not self._frame_bytes_left:
                self.is_incomplete = False
                return b""
        data = await self._read_raw_bytes()
        data, self._buffer = data[: self._frame_bytes_left], data[self._frame_bytes_left :]
        self._frame_bytes_left -= len(data)
        return data

    async def _read_raw_bytes(self) -> bytes:
        if self._buffer:
            buffered, self._buffer = self._buffer, b""
            return buffered
        return await self._receive()

    async def _receive(self) -> bytes:
        if not (data := await self._received.get()):
            data, self._last_bytes = self._last_bytes, b""
        return data

    async def write(self, data: bytes) -> None:
        """Send bytes to the agent."""
        await self._send({"type": _BODY, "body": data, "more_body": True})

    def close(self) -> None:
        """Close the connection to the node agent, which ends the agent's HTTP request."""
        self.closed.set()

    def close_after_agent(self) -> None:
        """Close a connection that the agent has closed. What it has sent stays readable."""
        self._last_bytes = self._received.get_nowait()
        self.close()


class AgentConnectionBroker:
    """Gets connections to node agents (kubelets) by asking them to dial back, like Konnectivity."""

    def __init__(self, ids: Ids) -> None:
        self._ids = ids
        self._agents: defaultdict[str, list[asyncio.Queue[bytes]]] = defaultdict(list)
        """The task queue of each open request, by node, newest last."""
        self._pending: dict[str, asyncio.Future[AgentConnection]] = {}

    @property
    def nodes(self) -> Collection[str]:
        """The nodes whose agents are connected to this server."""
        return self._agents.keys()

    async def stream_dial_back_requests(self, node: str) -> AsyncGenerator[bytes]:
        """Stream requests to a node agent (kubelet) to connect back to this API server.

        Each is a JSON line for one `exec`, log, port-forward or tunnel. Empty lines are keepalives.
        """
        queue: asyncio.Queue[bytes] = asyncio.Queue(_TASKS_MAX)
        self._agents[node].append(queue)
        try:
            yield b"\n"
            while True:
                line = b"\n"
                with suppress(TimeoutError):
                    async with asyncio.timeout(keepalive_delay_s(_KEEPALIVE_S)):
                        line = await queue.get()
                yield line
        finally:
            self._agents[node].remove(queue)
            if not self._agents[node]:
                del self._agents[node]

    async def request_dial_back_connection(
        self, node: str, task: dict[str, Any]
    ) -> AgentConnection:
        """Ask a node's agent to connect back, and return that connection. Raises `StatusError`."""
        queues = self._agents.get(node)
        if not queues:
            message = f'the agent of node "{node}" is not connected to this server'
            raise _agent_unreachable_error(message)
        if (queue := queues[-1]).full():
            raise _agent_unreachable_error(f'too many requests wait for the agent of node "{node}"')
        link_id = self._ids.uid()
        pending: asyncio.Future[AgentConnection] = asyncio.get_running_loop().create_future()
        self._pending[link_id] = pending
        queue.put_nowait(msgspec.json.encode({"id": link_id, **task}) + b"\n")
        try:
            async with asyncio.timeout(_OPEN_S_MAX):
                return await pending
        except TimeoutError as error:
            message = f'the agent of node "{node}" did not respond in time'
            raise _agent_unreachable_error(message) from error
        except asyncio.CancelledError:
            if pending.done() and not pending.cancelled():
                pending.result().close()
            raise
        finally:
            del self._pending[link_id]

    async def is_agent_responding(self, node: str) -> bool:
        """Return whether a node's agent connects back when it is asked to."""
        pod = {"namespace": "", "name": node, "uid": ""}
        task = {"kind": "kubelet", "method": "GET", "path": "/healthz", "pod": pod}
        try:
            link = await self.request_dial_back_connection(
                node, {**task, "container": "", "query": "", "headers": {}}
            )
        except StatusError:
            return False
        link.close()
        return True

    async def accept_dial_back_connection(self, link_id: str, scope: Scope, send: Send) -> None:
        """Accept the connection that a node agent was asked to open, and hold it until closed."""
        pending = self._pending.get(link_id)
        if pending is None or pending.done():
            await send({"type": _START, "status": 404, "headers": [(b"content-length", b"0")]})
            await send({"type": _BODY, "body": b""})
            return
        link = AgentConnection(scope, send)
        on_disconnect(scope, link.close_after_agent)
        headers = [(b"connection", b"Upgrade"), (b"upgrade", b"decube")]
        await send({"type": _START, "status": _SWITCHING, "headers": headers})
        if not pending.done():
            pending.set_result(link)
            await link.closed.wait()
        abort_connection(scope)


async def relay_agent_response_to_client(
    link: AgentConnection,
    scope: Scope,
    send: Send,
    *,
    on_upgrade: UpgradeHandler | None = None,
    is_command: bool = False,
) -> None:
    """Relay a node agent's response to the client; after a protocol upgrade, relay both ways.

    If given, `on_upgrade` replaces the two-way relay, as for translating WebSocket to SPDY.
    """
    try:
        head = await link.read_response_headers()
        fields = [(name.encode("latin-1"), value.encode("latin-1")) for name, value in head.headers]
        if on_upgrade is None:  # A closed tunnel lingers as long. A translation awaits its client.
            allow_pause(scope, PAUSE_S_MAX)
        if head.status == _SWITCHING:
            guard = SpdyStatusGuard() if is_command and expects_spdy_status(fields) else None
            serve = on_upgrade or partial(_relay_upgraded_connection, fields, guard)
            await _serve_client_after_protocol_upgrade(serve, link, scope, send)
            return
        on_disconnect(scope, link.close)
        await send({"type": _START, "status": head.status, "headers": fields})
        await _relay_agent_bytes_to_client(link, send)
        if link.is_incomplete:
            abort_connection(scope)
        else:
            await send({"type": _BODY, "body": b""})
    finally:
        link.close()


async def _serve_client_after_protocol_upgrade(
    serve: UpgradeHandler, link: AgentConnection, scope: Scope, send: Send
) -> None:
    is_client_gone = asyncio.Event()

    async def close_link_after_client() -> None:
        """End a relay that cannot see the disconnect, because the pod leaves its input unread."""
        await is_client_gone.wait()
        await asyncio.sleep(SLOW_READER_S_MAX)
        link.close()

    on_disconnect(scope, is_client_gone.set)
    closer = asyncio.create_task(close_link_after_client(), name="link-closer")
    try:
        await serve(link, scope, send)
    finally:
        closer.cancel()


async def _relay_upgraded_connection(
    headers: list[tuple[bytes, bytes]],
    guard: SpdyStatusGuard | None,
    link: AgentConnection,
    scope: Scope,
    send: Send,
) -> None:
    received = take_over_connection(scope)
    await send({"type": _START, "status": _SWITCHING, "headers": headers})

    async def relay_to_agent() -> None:
        while data := await received.get():
            if guard:
                guard.observe_input(data)
            await link.write(data)

    await wait_for_any(_relay_agent_bytes_to_client(link, send, guard), relay_to_agent())
    if guard and (failure := guard.end_output()):
        await send({"type": _BODY, "body": failure, "more_body": True})
    abort_connection(scope)


async def _relay_agent_bytes_to_client(
    link: AgentConnection, send: Send, guard: SpdyStatusGuard | None = None
) -> None:
    """Relay bytes from the agent to the client until either side closes."""
    closed = asyncio.create_task(link.closed.wait(), name="link-over")
    try:
        while True:
            reading = asyncio.create_task(link.read(), name="link-read")
            try:
                await asyncio.wait({closed, reading}, return_when=asyncio.FIRST_COMPLETED)
            finally:
                is_unfinished = reading.cancel()
            if is_unfinished or not (data := reading.result()):
                return
            if body := guard.filter_output(data) if guard else data:
                await send({"type": _BODY, "body": body, "more_body": True})
    finally:
        closed.cancel()


def pod_reference_for_agent(pod: Pod) -> dict[str, str]:
    """Return a pod's namespace, name and UID, as sent in a request to its node agent."""
    return {"namespace": namespace_of(pod), "name": name_of(pod), "uid": uid_of(pod)}


def _agent_unreachable_error(message: str) -> StatusError:
    return StatusError("ServiceUnavailable", message, causes=[{"reason": AGENT_UNREACHABLE}])
