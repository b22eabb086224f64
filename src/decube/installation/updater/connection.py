"""Reaches the servers with the credential of one of this machine's roles."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from decube.client.http_client import Request
from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.errors import error_from_response
from decube.client.kubernetes.kubeconfig import ClientConfig
from decube.client.rest import RestClient
from decube.client.routes import KUBERNETES_MOUNT
from decube.client.tls import ClientTls
from decube.installation.components import load_failover_config
from decube.jobs.executor.options import ExecutorOptions
from decube.jobs.executor.servers import ServerTracker
from decube.kit.errors import DecubeError, Internal
from decube.kit.http.messages import is_success
from decube.kit.net.unix_sockets import OWNER_SOCKET
from decube.machine_updates import PLAN_PATH
from decube.machine_updates.types import Assignment

if TYPE_CHECKING:
    from decube.installation.layout import Installation, Layout, Role
    from decube.machine_updates.types import ReleaseFile, Report

TIMEOUT_S: Final = 15.0
_PREFERENCE: Final[tuple[Role, ...]] = ("node", "executor", "server")
"""The first two know all servers, and so outlast the restart of this machine's own."""


class ClusterConnection:
    """After a failure, it reads the next role's credential and servers anew from their files."""

    def __init__(self, layout: Layout, installation: Installation) -> None:
        self._layout = layout
        self._installation = installation
        self._roles = [role for role in _PREFERENCE if role in installation.roles]
        self._client: KubernetesClient | None = None

    async def exchange(self, report: Report) -> Assignment:
        """Send a report, and return what this machine is to do. Raises `DecubeError`."""
        path = f"{PLAN_PATH}/machines/{self._installation.name}"
        response = await self._send(Request("POST", path, msgspec.json.encode(report)))
        try:
            return msgspec.json.decode(response, type=Assignment)
        except msgspec.DecodeError as error:
            raise Internal(f"this release does not understand its order: {error}") from error

    async def read_chunk(self, file: ReleaseFile, index: int) -> bytes:
        """Download a piece of a release. Raises `DecubeError`."""
        return await self._send(Request("GET", file.chunk_path(index)))

    async def _send(self, request: Request) -> bytes:
        try:
            if (client := self._client) is None:
                self._client = client = self._connect(self._roles[0])
                await client.select_ready_server()
            response = await client.send(request)
            if not is_success(response.status):
                raise error_from_response(response.status, response.body)
        except DecubeError:
            self.close()
            self._roles.append(self._roles.pop(0))
            raise
        return response.body

    def close(self) -> None:
        """Close the idle connections."""
        if self._client is not None:
            self._client.close()
        self._client = None

    def _connect(self, role: Role) -> KubernetesClient:
        layout = self._layout
        if role == "node":
            config = load_failover_config(layout.agent_kubeconfig)
            return KubernetesClient(config, timeout_s=TIMEOUT_S)
        if role == "server":
            rest = RestClient(f"unix:{layout.server_data / OWNER_SOCKET}", TIMEOUT_S)
        else:
            installation = layout.read_installation() or self._installation  # Servers can move.
            options = ExecutorOptions(
                server=",".join(installation.rest_urls),
                tls=ClientTls(cacert=layout.executor_ca),
                token_file=layout.executor_token,
                name=self._installation.name,
            )
            rest = ServerTracker(options, layout.executor_runs).connect()
        mounted = rest.destination._replace(base=rest.destination.base + KUBERNETES_MOUNT)
        return KubernetesClient(ClientConfig(mounted, rest.token, ""), timeout_s=TIMEOUT_S)
