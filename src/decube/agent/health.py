"""The agent's HTTP health endpoint and heartbeats, compatible with DeCube's predecessor Mube.

GET /healthz    {"status": "ok"}
GET /status     the node, its runtime, and the server
GET /metrics    for Prometheus
"""

from __future__ import annotations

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
_DEFAULT_INTERVAL_S: Final = 10.0
_HEARTBEAT_PATH: Final = "/api/v1/nodes/heartbeat"
_log = structlog.get_logger("decube.agent")


def legacy_heartbeat_interval_s(environment: Mapping[str, str]) -> float:
    """Parse `MUBELET_HEARTBEAT_INTERVAL`, the heartbeat period of DeCube's predecessor Mube.

    An invalid value yields the default.
    """
    try:
        seconds = parse_duration(environment.get("MUBELET_HEARTBEAT_INTERVAL", "")).seconds
    except ValueError:
        return _DEFAULT_INTERVAL_S
    return seconds if seconds > 0 else _DEFAULT_INTERVAL_S


def status_endpoint_overrides_from_env(
    environment: Mapping[str, str],
) -> dict[str, str | int]:
    """Return the fields of the agent's `/status` endpoint that are set by valid env vars.

    The variables are named `MUBELET_*`, as in DeCube's predecessor Mube.
    """
    overrides: dict[str, str | int] = {
        name: value
        for name in ("runtime", "version")
        if (value := environment.get(f"MUBELET_{name.upper()}"))
    }
    with suppress(ValueError):
        if (capacity := int(environment.get("MUBELET_CAPACITY", ""))) > 0:
            overrides["capacity"] = capacity
    return overrides


async def respond_to_health_request(
    status: dict[str, Any], metrics: Callable[[], str], request: http_server.Request
) -> http_server.Response:
    """Serve `/healthz`, `/status` or `/metrics`, the agent's endpoints in plain HTTP."""
    bodies = {"/healthz": {"status": "ok"}, "/status": status, "/metrics": metrics()}
    body = bodies.get(request.path)
    code = HTTPStatus.OK
    if body is None:
        code, body = HTTPStatus.NOT_FOUND, {"error": "not found"}
    elif request.method not in ("GET", "HEAD"):
        code, body = HTTPStatus.METHOD_NOT_ALLOWED, {"error": "only GET is possible"}
    if isinstance(body, str):
        return http_server.Response(code, body.encode(), "text/plain; version=0.0.4")
    return http_server.Response(code, msgspec.json.encode(body))


async def send_legacy_node_heartbeats(
    server: str, status: dict[str, Any], interval_s: float, clock: Clock
) -> None:
    """Send heartbeats to the node registry API of DeCube's predecessor Mube, until cancelled."""
    http = HttpClient(RestClient(server, _TIMEOUT_S).destination)
    identity = {"name": status["node"]}
    body = msgspec.json.encode(
        identity | {name: status[name] for name in ("runtime", "version", "capacity")}
    )
    try:
        while True:
            try:
                request = Request("POST", _HEARTBEAT_PATH, body)
                response = await http.send(request, token="", timeout_s=_TIMEOUT_S)
            except DecubeError as error:
                _log.warning("a heartbeat was not sent", error=error.message)
            else:
                if response.status >= HTTPStatus.MULTIPLE_CHOICES:
                    _log.warning("a heartbeat was rejected", status=response.status)
            await clock.sleep(interval_s)
    finally:
        http.close()
