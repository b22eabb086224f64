"""Serves the `healthCheckNodePort` of Services, like kube-proxy's `ServiceHealthServer`.

With `externalTrafficPolicy: Local`, a load balancer uses only the nodes that respond with 200,
which means that they have a ready endpoint and up-to-date rules. The other nodes respond with 503.
"""

from __future__ import annotations

from functools import partial
from http import HTTPStatus
from typing import TYPE_CHECKING

import msgspec

from decube.kit.errors import system_reason
from decube.kit.http.server import HEALTH_CHECK_LIMITS, HttpServer, Request, Response
from decube.kit.net.addresses import ALL_INTERFACES
from decube.kit.net.ip_families import IPV6

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.agent.service_proxy.desired_state import DesiredProxyState


class HealthCheckNodePortServer:
    """Listens on the `healthCheckNodePort` of every Service, in one IP family."""

    def __init__(self, desired: DesiredProxyState, is_proxy_healthy: Callable[[], bool]) -> None:
        self._is_proxy_healthy = is_proxy_healthy
        self._desired = desired
        self._servers: dict[int, HttpServer] = {}
        self.errors: dict[int, str] = {}
        """An error message for each port that could not be opened."""

    async def sync(self) -> None:
        """Open the health check ports of new Services, and close the unused ones."""
        ports = set(self._desired.health_ports.values())
        for port in self._servers.keys() - ports:
            self._servers.pop(port).close()
        self.errors = {}
        host = "::" if self._desired.family == IPV6 else ALL_INTERFACES
        for port in ports - self._servers.keys():
            http = HttpServer(partial(self._handle_health_check_request, port), HEALTH_CHECK_LIMITS)
            try:
                await http.listen(host, port)
                self._servers[port] = http
            except OSError as error:
                self.errors[port] = f"cannot open the health port {port}: {system_reason(error)}"

    def close(self) -> None:
        """Stop listening on all health check node ports."""
        while self._servers:
            self._servers.popitem()[1].close()

    async def _handle_health_check_request(self, port: int, _: Request) -> Response:
        ports = self._desired.health_ports
        key = next((key for key in ports if ports[key] == port), ("", ""))
        count = self._desired.count_local_ready_endpoints(key)
        is_healthy = self._is_proxy_healthy()
        service = {"namespace": key[0], "name": key[1]}
        body = msgspec.json.encode(
            {"service": service, "localEndpoints": count, "serviceProxyHealthy": is_healthy}
        )
        status = HTTPStatus.OK if count and is_healthy else HTTPStatus.SERVICE_UNAVAILABLE
        return Response(status, body, headers=(("x-load-balancing-endpoint-weight", str(count)),))
