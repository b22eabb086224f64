"""Answers at the `healthCheckNodePort` of Services, as kube-proxy does.

With `externalTrafficPolicy: Local`, a balancer sends connections only to nodes that answer 200
there: those with a ready endpoint. The others answer 503.
"""

from __future__ import annotations

import asyncio
from functools import partial
from http import HTTPStatus
from typing import TYPE_CHECKING

import msgspec

from decube.kit.errors import system_reason
from decube.kit.http.server import HEALTH_CHECK_LIMITS, HttpServer, Request, Response

if TYPE_CHECKING:
    from decube.parts.orchestrator.service_proxy.desired_state import DesiredState


class HealthCheckServer:
    """The open ports of one node."""

    def __init__(self, wanted: DesiredState) -> None:
        self._wanted = wanted
        self._servers: dict[int, asyncio.Server] = {}
        self.failures: dict[int, str] = {}
        """The ports that cannot be opened, with the reasons."""

    async def update(self) -> None:
        """Open the ports that Services have now, and close the others."""
        ports = set(self._wanted.health_ports.values())
        for port in self._servers.keys() - ports:
            self._servers.pop(port).close()
        self.failures = {}
        for port in ports - self._servers.keys():
            try:
                self._servers[port] = await asyncio.start_server(
                    HttpServer(partial(self._respond, port), HEALTH_CHECK_LIMITS).serve,
                    "0.0.0.0",  # noqa: S104 - balancers are other machines
                    port,
                )
            except OSError as error:
                self.failures[port] = f"cannot open the health port {port}: {system_reason(error)}"

    def close(self) -> None:
        """Close all ports."""
        while self._servers:
            self._servers.popitem()[1].close()

    async def _respond(self, port: int, _: Request) -> Response:
        ports = self._wanted.health_ports
        key = next((key for key, one in ports.items() if one == port), ("", ""))
        count = self._wanted.ready_here(key)
        service = {"namespace": key[0], "name": key[1]}
        body = msgspec.json.encode(
            {"service": service, "localEndpoints": count, "serviceProxyHealthy": True}
        )
        status = HTTPStatus.OK if count else HTTPStatus.SERVICE_UNAVAILABLE
        return Response(status, body, headers=(("x-load-balancing-endpoint-weight", str(count)),))
