"""The port on which a node says that it is well, as Mube's agent did.

GET /healthz    {"status": "ok"}
GET /status     the node, its runtime, and the server
GET /metrics    for Prometheus
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

import msgspec
import structlog

from decube.client.http_client import HttpClient, Request
from decube.client.rest import RestClient
from decube.kit.durations import parse_duration
from decube.kit.errors import DecubeError

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from decube.kit.clock import Clock

_HEAD_S_MAX: Final = 5.0
_HEAD_BYTES_MAX: Final = 16 * 1024
_TIMEOUT_S: Final = 5.0
_INTERVAL_S: Final = 10.0
_HEARTBEAT: Final = "/api/v1/nodes/heartbeat"
_log = structlog.get_logger("decube.agent")


def heartbeat_s_of(variables: Mapping[str, str]) -> float:
    """Return the interval of heartbeats. As in Mube, a wrong value means the default."""
    try:
        seconds = parse_duration(variables.get("MUBELET_HEARTBEAT_INTERVAL", "")).seconds
    except ValueError:
        return _INTERVAL_S
    return seconds if seconds > 0 else _INTERVAL_S


def reported_of(variables: Mapping[str, str]) -> dict[str, str | int]:
    """Return the fields of the status that Mube's variables replace. Wrong values are ignored."""
    found: dict[str, str | int] = {
        name: text
        for name in ("runtime", "version")
        if (text := variables.get(f"MUBELET_{name.upper()}"))
    }
    with suppress(ValueError):
        if (capacity := int(variables.get("MUBELET_CAPACITY", ""))) > 0:
            found["capacity"] = capacity
    return found


async def serve_health(
    address: tuple[str, int], status: dict[str, Any], metrics: Callable[[], str]
) -> None:
    """Answer until cancelled. Without the port, the agent works all the same."""

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError, TimeoutError, asyncio.IncompleteReadError, ValueError):
            async with asyncio.timeout(_HEAD_S_MAX):
                head = await reader.readuntil(b"\r\n\r\n")
                writer.write(answer_to(head, status, metrics))
                await writer.drain()
        writer.close()

    try:
        server = await asyncio.start_server(serve, *address, limit=_HEAD_BYTES_MAX)
    except OSError as error:
        _log.warning("the health port cannot be opened", port=address[1], reason=error.strerror)
        return
    async with server:
        await server.serve_forever()


def answer_to(head: bytes, status: dict[str, Any], metrics: Callable[[], str]) -> bytes:
    """Return the response to a request."""
    method, target = (*head.split(b"\r\n", 1)[0].split(b" "), b"", b"")[:2]
    pages = {b"/healthz": {"status": "ok"}, b"/status": status, b"/metrics": metrics()}
    line, body = "200 OK", pages.get(target.partition(b"?")[0])
    if body is None:
        line, body = "404 Not Found", {"error": "not found"}
    elif method not in (b"GET", b"HEAD"):
        line, body = "405 Method Not Allowed", {"error": "only GET is possible"}
    media_type, content = "application/json", msgspec.json.encode(body)
    if isinstance(body, str):
        media_type, content = "text/plain; version=0.0.4", body.encode()
    fields = f"content-type: {media_type}\r\ncontent-length: {len(content)}\r\n"
    text = f"HTTP/1.1 {line}\r\n{fields}connection: close\r\n\r\n".encode()
    return text if method == b"HEAD" else text + content


async def send_heartbeats(
    server: str, status: dict[str, Any], period_s: float, clock: Clock
) -> None:
    """Tell a server of Mube's interface that this node is alive, until cancelled."""
    http = HttpClient(RestClient(server, _TIMEOUT_S).destination)
    known = {"name": status["node"]}
    body = msgspec.json.encode(
        known | {name: status[name] for name in ("runtime", "version", "capacity")}
    )
    try:
        while True:
            try:
                request = Request("POST", _HEARTBEAT, body)
                answer = await http.send(request, token="", timeout_s=_TIMEOUT_S)
            except DecubeError as error:
                _log.warning("a heartbeat was not sent", error=error.message)
            else:
                if answer.status >= 300:  # noqa: PLR2004 - no success
                    _log.warning("a heartbeat was refused", status=answer.status)
            await clock.sleep(period_s)
    finally:
        http.close()
