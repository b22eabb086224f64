"""Connections that agents open for logs, `exec`, port-forward and webhooks.

Nodes need no open port. An agent keeps one request open, on which it gets tasks. For each task it
opens a connection of its own, which begins with a line of JSON: the status and headers for the
client. The bytes after it pass in both directions as they are.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, NamedTuple, cast

import msgspec

from decube.parts.orchestrator.model.errors import StatusError
from decube.serving.rest.transport.connection import (
    abort_connection,
    on_disconnect,
    take_over_connection,
)

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Awaitable, Callable

    from litestar.types import Scope as LitestarScope

    from decube.kit.ids import Ids

    Scope = dict[str, Any]
    Send = Callable[[dict[str, Any]], Awaitable[None]]

_SWITCHING: Final = 101
_OPEN_S_MAX: Final = 10.0
_ALIVE_S: Final = 15.0
_TASKS_MAX: Final = 100
_START: Final = "http.response.start"
_BODY: Final = "http.response.body"


class Head(NamedTuple):
    """How the answer to the client begins."""

    status: int
    headers: list[tuple[str, str]]


class Link:
    """One connection of an agent."""

    def __init__(self, scope: Scope, send: Send) -> None:
        self._received = take_over_connection(cast("LitestarScope", scope))
        self._send = send
        self._rest = b""
        self.is_over = asyncio.Event()

    async def head(self) -> Head:
        """Return how the answer begins. Raises `StatusError` if the agent has gone."""
        while b"\n" not in self._rest:
            piece = await self._received.get()
            if not piece:
                raise StatusError(
                    "ServiceUnavailable", "the agent of the node has closed the stream"
                )
            self._rest += piece
        line, _, self._rest = self._rest.partition(b"\n")
        return msgspec.json.decode(line, type=Head)

    async def read(self) -> bytes:
        """Return the next bytes, b"" at the end."""
        if self._rest:
            rest, self._rest = self._rest, b""
            return rest
        return await self._received.get()

    async def write(self, data: bytes) -> None:
        """Send bytes to the agent."""
        await self._send({"type": _BODY, "body": data, "more_body": True})

    def close(self) -> None:
        """End the connection."""
        self.is_over.set()


class Links:
    """The agents that are connected to this server."""

    def __init__(self, ids: Ids) -> None:
        self._ids = ids
        self._agents: defaultdict[str, list[asyncio.Queue[bytes]]] = defaultdict(list)
        """The open requests of each agent, the latest last."""
        self._wanted: dict[str, asyncio.Future[Link]] = {}

    async def tasks(self, node: str) -> AsyncGenerator[bytes]:
        """Yield the tasks of an agent as lines. An empty one shows that the server is alive."""
        queue: asyncio.Queue[bytes] = asyncio.Queue(_TASKS_MAX)
        self._agents[node].append(queue)
        try:
            yield b"\n"
            while True:
                line = b"\n"
                with suppress(TimeoutError):
                    async with asyncio.timeout(_ALIVE_S):
                        line = await queue.get()
                yield line
        finally:
            self._agents[node].remove(queue)
            if not self._agents[node]:
                del self._agents[node]

    async def open(self, node: str, task: dict[str, Any]) -> Link:
        """Let an agent begin a task, and return its connection. Raises `StatusError`."""
        queues = self._agents.get(node)
        if not queues or (queue := queues[-1]).full():
            text = f'the agent of node "{node}" is not connected to this server'
            raise StatusError("ServiceUnavailable", text)
        link_id = self._ids.uid()
        wanted: asyncio.Future[Link] = asyncio.get_running_loop().create_future()
        self._wanted[link_id] = wanted
        queue.put_nowait(msgspec.json.encode({"id": link_id, **task}) + b"\n")
        try:
            async with asyncio.timeout(_OPEN_S_MAX):
                return await wanted
        except TimeoutError as error:
            text = f'the agent of node "{node}" did not answer in time'
            raise StatusError("ServiceUnavailable", text) from error
        except asyncio.CancelledError:
            if wanted.done() and not wanted.cancelled():
                wanted.result().close()
            raise
        finally:
            del self._wanted[link_id]

    async def serve(self, link_id: str, scope: Scope, send: Send) -> None:
        """Serve the connection of an agent until the client of its task has gone."""
        wanted = self._wanted.get(link_id)
        if wanted is None or wanted.done():
            await send({"type": _START, "status": 404, "headers": [(b"content-length", b"0")]})
            await send({"type": _BODY, "body": b""})
            return
        link = Link(scope, send)
        on_disconnect(cast("LitestarScope", scope), link.close)
        headers = [(b"connection", b"Upgrade"), (b"upgrade", b"decube")]
        await send({"type": _START, "status": _SWITCHING, "headers": headers})
        if not wanted.done():
            wanted.set_result(link)
            await link.is_over.wait()
        abort_connection(cast("LitestarScope", scope))


async def pass_on(link: Link, scope: Scope, send: Send) -> None:
    """Pass the answer of an agent to a client, and with `101` also what the client sends."""
    try:
        head = await link.head()
        fields = [(name.encode("latin-1"), value.encode("latin-1")) for name, value in head.headers]
        litestar = cast("LitestarScope", scope)
        if head.status != _SWITCHING:
            on_disconnect(litestar, link.close)
            await send({"type": _START, "status": head.status, "headers": fields})
            await _pass_down(link, send)
            await send({"type": _BODY, "body": b""})
            return
        received = take_over_connection(litestar)
        await send({"type": _START, "status": _SWITCHING, "headers": fields})

        async def pass_up() -> None:
            while data := await received.get():
                await link.write(data)

        tasks = {
            asyncio.create_task(one, name="link") for one in (_pass_down(link, send), pass_up())
        }
        try:
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
        abort_connection(litestar)
    finally:
        link.close()


async def _pass_down(link: Link, send: Send) -> None:
    """Pass bytes to the client until the agent or the client ends."""
    over = asyncio.create_task(link.is_over.wait(), name="link-over")
    try:
        while True:
            reading = asyncio.create_task(link.read(), name="link-read")
            try:
                await asyncio.wait({over, reading}, return_when=asyncio.FIRST_COMPLETED)
            finally:
                is_unfinished = reading.cancel()
            if is_unfinished or not (data := reading.result()):
                return
            await send({"type": _BODY, "body": data, "more_body": True})
    finally:
        over.cancel()
