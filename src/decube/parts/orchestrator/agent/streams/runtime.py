"""Connects a client with the container runtime, for commands, terminals and ports.

The runtime offers an address on this machine that speaks WebSocket and SPDY like the client. So the
agent repeats the client's request there, and passes all bytes on.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final
from urllib.parse import parse_qs, urlsplit

from decube.kit.errors import NotFound, Unavailable
from decube.kit.http.messages import HEAD_BYTES_MAX, encode_request_head, read_response_head
from decube.parts.orchestrator.agent.streams.upstream import copy_both

if TYPE_CHECKING:
    from decube.parts.orchestrator.agent.pods.context import NodeContext
    from decube.parts.orchestrator.agent.streams.tasks import Task
    from decube.parts.orchestrator.agent.streams.upstream import Upstream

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
