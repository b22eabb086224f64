"""Passes an HTTP request of a client, or a connection of the server, on to a port of a pod."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from ipaddress import ip_address
from typing import TYPE_CHECKING, Final
from urllib.parse import parse_qs, urlsplit

from decube.client.tls import insecure_tls_context
from decube.kit.errors import Denied, NotFound, Unavailable
from decube.kit.http.messages import (
    HEAD_BYTES_MAX,
    MalformedMessage,
    encode_request_head,
    read_response_head,
)
from decube.parts.orchestrator.agent.streams.connection import copy_both

if TYPE_CHECKING:
    from decube.parts.orchestrator.agent.pods.context import NodeContext
    from decube.parts.orchestrator.agent.streams.connection import Upstream
    from decube.parts.orchestrator.agent.streams.server import Task

_CONNECT_S_MAX: Final = 10.0
_HEAD_S_MAX: Final = 300.0
_SWITCHING: Final = 101


async def pass_request(task: Task, node: NodeContext, upstream: Upstream) -> None:
    """Send the request, and then the answer of the pod. Raises `DecubeError`.

    The version is 1.0, so the answer has no chunks and ends with its connection.
    """
    target = f"{task.path}?{task.query}" if task.query else task.path
    request_headers = [
        ("host", f"{task.pod['name']}:{task.port}"),
        *((name, value) for name, values in task.headers.items() for value in values),
    ]
    reader, writer = await _connect(task, node)
    try:
        writer.write(encode_request_head(task.method, target, request_headers, "HTTP/1.0"))
        length = int(task.headers.get("content-length", ["0"])[0])
        writer.write(await upstream.reader.readexactly(length))
        await writer.drain()
        try:
            async with asyncio.timeout(_HEAD_S_MAX):
                status, headers = await read_head(reader)
        except (OSError, EOFError, MalformedMessage) as error:
            text = f"port {task.port} of pod {task.pod['name']} gives no answer in HTTP"
            raise Unavailable(text) from error
        await upstream.begin(status, headers)
        # The second way ends when the client has gone, also if the pod is silent.
        await copy_both(reader, writer, upstream)
    finally:
        with suppress(OSError):
            writer.close()


async def pass_bytes(task: Task, node: NodeContext, upstream: Upstream) -> None:
    """Connect the server with a port of a pod until one of them ends. Raises `DecubeError`."""
    reader, writer = await _connect(task, node)
    try:
        await upstream.begin(_SWITCHING, ())
        await copy_both(reader, writer, upstream)
    finally:
        with suppress(OSError):
            writer.close()


async def _connect(
    task: Task, node: NodeContext
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Connect to the port of a task. Raises `DecubeError`."""
    address = await _address(task, node)
    try:
        async with asyncio.timeout(_CONNECT_S_MAX):
            return await asyncio.open_connection(
                address,
                task.port,
                limit=HEAD_BYTES_MAX,
                ssl=insecure_tls_context() if task.is_secure else None,
            )
    except (OSError, TimeoutError) as error:
        text = f"pod {task.pod['name']} does not answer on port {task.port}"
        raise Unavailable(text) from error


async def _address(task: Task, node: NodeContext) -> str:
    """Return the address of a pod. Raises `Unavailable`, and `Denied` for one of this machine."""
    runs = await node.runtime_state(task.pod["uid"])
    if runs.ready_sandbox is None:
        raise Unavailable(f"pod {task.pod['name']} does not run")
    found = await node.runtime.sandbox_ips(runs.ready_sandbox.id)
    address = next(iter(found), node.address)
    known = ip_address(address)
    if known.is_loopback or known.is_link_local or known.is_unspecified:
        raise Denied(f"the address {address} is not one of a pod")
    return address


# MERGED Connects a client with the container runtime, for commands, terminals and ports.
# MERGED
# MERGED The runtime offers an address on this machine that speaks WebSocket and SPDY like the client. So the
# MERGED agent repeats the client's request there, and passes all bytes on.

_OWN: Final = ("content-length", "transfer-encoding", "date")


async def connect_runtime(task: Task, node: NodeContext, upstream: Upstream) -> None:
    """Serve `exec`, `attach` and port-forward. Raises `DecubeError`."""
    parts = urlsplit(await _address(task, node))
    target = f"{parts.path}?{parts.query}" if parts.query else parts.path
    is_websocket = "sec-websocket-key" in task.headers
    headers = [
        ("host", parts.netloc),
        ("connection", "Upgrade"),
        ("upgrade", "websocket" if is_websocket else "SPDY/3.1"),
        *((name, value) for name, values in task.headers.items() for value in values),
    ]
    reader, writer = await asyncio.open_connection(parts.hostname, parts.port, limit=HEAD_BYTES_MAX)
    try:
        writer.write(encode_request_head(task.method, target, headers))
        await upstream.begin(*await read_head(reader))
        await copy_both(reader, writer, upstream)
    finally:
        with suppress(OSError):
            writer.close()


async def read_head(reader: asyncio.StreamReader) -> tuple[int, list[tuple[str, str]]]:
    """Read the status of an answer, and the headers for the client."""
    status, headers = await read_response_head(reader)
    return status, [(name, value) for name, value in headers if name and name.lower() not in _OWN]


async def _address(task: Task, node: NodeContext) -> str:
    """Return the runtime's address for a task."""
    runs, query = await node.runtime_state(task.pod["uid"]), parse_qs(task.query)
    if runs.ready_sandbox is None:
        raise Unavailable(f"pod {task.pod['name']} does not run")
    if task.kind == "portforward":
        return await node.runtime.port_forward_url(runs.ready_sandbox.id)
    run = runs.latest(task.container)
    if run is None or run.state != "running":
        raise NotFound(f"container {task.container} of pod {task.pod['name']} does not run")

    def wants(name: str) -> bool:
        return query.get(name, ["false"])[-1].lower() in ("true", "1")

    has_terminal = wants("tty")
    wanted = {
        "has_tty": has_terminal,
        "has_stdin": wants("stdin"),
        "has_stdout": wants("stdout"),
        # A terminal has one output.
        "has_stderr": wants("stderr") and not has_terminal,
    }
    return await node.runtime.streaming_url(run.id, query.get("command"), **wanted)
