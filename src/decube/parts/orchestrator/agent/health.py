"""The port on which a node says that it is well, as Mube's agent did.

GET /healthz    {"status": "ok"}
GET /status     the node, its runtime, and the server
GET /metrics    for Prometheus
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final

import msgspec
import structlog

from decube.client.http_client import HttpClient, Request
from decube.client.rest import RestClient
from decube.kit.durations import parse_duration
from decube.kit.errors import DecubeError
from decube.kit.http import server as http_server

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from decube.kit.clock import Clock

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

    async def handle(request: http_server.Request) -> http_server.Response:
        return _respond(request, status, metrics)

    http = http_server.HttpServer(handle, http_server.HEALTH_CHECK_LIMITS)
    try:
        listener = await asyncio.start_server(http.serve, *address)
    except OSError as error:
        _log.warning("the health port cannot be opened", port=address[1], reason=error.strerror)
        return
    async with listener:
        await listener.serve_forever()


def _respond(
    request: http_server.Request, status: dict[str, Any], metrics: Callable[[], str]
) -> http_server.Response:
    """Return the response to a request on the health port."""
    body = {"/healthz": {"status": "ok"}, "/status": status, "/metrics": metrics()}.get(
        request.path
    )
    code = HTTPStatus.OK
    if body is None:
        code, body = HTTPStatus.NOT_FOUND, {"error": "not found"}
    elif request.method not in ("GET", "HEAD"):
        code, body = HTTPStatus.METHOD_NOT_ALLOWED, {"error": "only GET is possible"}
    if isinstance(body, str):
        return http_server.Response(code, body.encode(), "text/plain; version=0.0.4")
    return http_server.Response(code, msgspec.json.encode(body))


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
