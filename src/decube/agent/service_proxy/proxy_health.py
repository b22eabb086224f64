"""Serves the proxy's own health on kube-proxy's ports, like its `ProxyHealthServer`.

Load balancers ask port 10256 whether a node can take the traffic of Services whose
`externalTrafficPolicy` is `Cluster`. Port 10249 is for programs on the node itself.
"""

from __future__ import annotations

from http import HTTPStatus
from typing import TYPE_CHECKING, Final

from decube.kit.errors import system_reason
from decube.kit.http.server import HEALTH_CHECK_LIMITS, HttpServer, Request, Response, json_response
from decube.kit.net.addresses import ALL_INTERFACES
from decube.kit.net.ip_families import IPV6
from decube.kube.metadata import is_terminating
from decube.kube.nodes import PROXY_HEALTH_PORT
from decube.kube.taints import taints_of
from decube.model.timestamps import rfc3339

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.client.kubernetes.informer import Change
    from decube.kit.clock import Clock
    from decube.kit.net.ip_families import IpFamily
    from decube.kube.api import Node

STATUS_PORT: Final = 10249
_TO_BE_DELETED_TAINT: Final = "ToBeDeletedByClusterAutoscaler"
_NEVER: Final = "0001-01-01T00:00:00Z"
_TEXT: Final = "text/plain; charset=utf-8"


class ProxyHealthServer:
    """Responds to `/livez`, `/healthz` and `/proxyMode`.

    `/livez` fails while the rules of an IP family are not up to date. `/healthz` also fails while
    the node is being removed, so that load balancers drain it.
    """

    def __init__(self, node: str, families: Iterable[IpFamily], mode: str, clock: Clock) -> None:
        self._node = node
        self._mode = mode
        self._clock = clock
        self._is_synced_by_family = dict.fromkeys(families, False)
        self._last_updated = _NEVER
        self._is_node_eligible = False
        self._http = HttpServer(self._handle_health_request, HEALTH_CHECK_LIMITS)
        self._open_addresses: set[tuple[str, int]] = set()
        self.errors_by_port: dict[str, str] = {}
        """Why a port is not open."""

    async def listen(self) -> None:
        """Listen on the health ports that are not open yet, and record port conflicts."""
        hosts = ["::" if family == IPV6 else ALL_INTERFACES for family in self._is_synced_by_family]
        errors = {}
        for address in (*((host, PROXY_HEALTH_PORT) for host in hosts), ("127.0.0.1", STATUS_PORT)):
            if address not in self._open_addresses:
                try:
                    await self._http.listen(*address)
                    self._open_addresses.add(address)
                except OSError as error:
                    errors[f"port {address[1]}"] = system_reason(error)
        self.errors_by_port = errors

    def close(self) -> None:
        """Close the ports and their connections."""
        self._http.close()

    def record_sync_result(self, family: IpFamily, *, has_succeeded: bool) -> None:
        """Record the result of an attempt to update the rules of an IP family."""
        self._is_synced_by_family[family] = has_succeeded
        if has_succeeded:
            self._last_updated = rfc3339(self._clock.now())

    def is_healthy(self) -> bool:
        """Return whether the rules of all IP families are up to date."""
        return all(self._is_synced_by_family.values())

    def update_node(self, changes: Iterable[Change[Node]]) -> None:
        """Record whether this node is being removed."""
        for (_, name), node in changes:
            if name == self._node:
                self._is_node_eligible = node is not None and not _is_node_being_removed(node)

    async def _handle_health_request(self, request: Request) -> Response:
        if request.path == "/proxyMode":
            return Response(body=self._mode.encode(), media_type=_TEXT)
        if request.path not in ("/healthz", "/livez"):
            return Response(HTTPStatus.NOT_FOUND, b"404 page not found\n", _TEXT)
        is_available = self.is_healthy()
        health = {
            "lastUpdated": self._last_updated,
            "currentTime": rfc3339(self._clock.now()),
            "healthy": is_available,
        }
        if request.path == "/healthz":
            health["nodeEligible"] = self._is_node_eligible
            is_available &= self._is_node_eligible
        status = HTTPStatus.OK if is_available else HTTPStatus.SERVICE_UNAVAILABLE
        return json_response(health, status)


def _is_node_being_removed(node: Node) -> bool:
    taints = (taint["key"] for taint in taints_of(node))
    return is_terminating(node) or _TO_BE_DELETED_TAINT in taints
