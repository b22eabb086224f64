"""Receives `logs`, `exec` and proxy requests from API servers, and connects back to serve them.

Unlike a kubelet, the agent listens on no port for streams, so API servers need no route to it.
"""

from __future__ import annotations

import asyncio
from http import HTTPStatus
from typing import TYPE_CHECKING, Final

import msgspec
import structlog

from decube.agent.streams.connection import ApiServerStreamConnection, PodStreamRequest
from decube.agent.streams.deleted_volumes import serve_deleted_volumes
from decube.agent.streams.logs import stream_container_log
from decube.agent.streams.proxy import (
    proxy_http_to_pod_or_node,
    proxy_to_cri_streaming_server,
    tunnel_tcp_to_pod,
)
from decube.client.http_client import HttpClient
from decube.cri.rpc import is_unreachable
from decube.kit.errors import DecubeError, Unavailable
from decube.kit.http.messages import MalformedMessage
from decube.kit.http.server import Request
from decube.kit.net.addresses import Address
from decube.kit.tasks import cancel_and_wait
from decube.kube import volume_snapshots
from decube.kube.deleted_volumes import AGENT_TASK

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.agent.api_servers import ApiServerAddressTracker
    from decube.agent.backups.activation import NodeBackups
    from decube.agent.kubelet_api.api import KubeletApi
    from decube.agent.pods.context import PodWorkerDependencies
    from decube.agent.replicas.activation import NodeReplicas
    from decube.client.destination import ServerAddress
    from decube.client.kubernetes.kubeconfig import ClientConfig

_IDLE_TIMEOUT_S: Final = 45.0
_RETRY_S: Final = 1.0
_CONCURRENT_STREAMS_MAX: Final = 500
_DECODER: Final = msgspec.json.Decoder(PodStreamRequest)
_log = structlog.get_logger("decube.agent")


def translate_cri_connection_error(error: DecubeError, node_name: str) -> DecubeError:
    """Return a user-friendly error if `error` means that the CRI is unreachable, else `error`."""
    if not is_unreachable(error):
        return error
    return Unavailable(
        f'the container runtime of node "{node_name}" does not respond: '
        "run `decube doctor` on that machine"
    )


class PodStreamingServer:
    """Watches all API servers for `logs`, `exec` and proxy requests, and serves each in a task."""

    def __init__(  # noqa: PLR0913, PLR0917 - its dependencies
        self,
        servers: ApiServerAddressTracker,
        node: PodWorkerDependencies,
        kubelet: KubeletApi,
        backups: NodeBackups,
        replicas: NodeReplicas,
        reconnection_jitter_s: Callable[[], float] = lambda: 0.0,
    ) -> None:
        self._reconnection_jitter_s = reconnection_jitter_s
        self._kubelet = kubelet
        self._backups, self._replicas = backups, replicas
        self._servers = servers
        self._node = node
        self._path = f"/decube/v1/agents/{node.name}"
        self._running: set[asyncio.Task[None]] = set()

    async def run(self) -> None:
        """Receive `logs`, `exec` and proxy requests from every API server until cancelled."""
        watches: dict[ServerAddress, asyncio.Task[None]] = {}
        addresses: frozenset[ServerAddress] = frozenset()
        try:
            while True:
                addresses = await self._servers.wait_for_change(addresses)
                for address in watches.keys() - addresses:
                    watches.pop(address).cancel()
                for address in addresses - watches.keys():
                    watches[address] = asyncio.create_task(
                        self._receive_requests_with_reconnect(address), name="agent-streams"
                    )
        finally:
            tasks = (*watches.values(), *self._running)
            await cancel_and_wait(*tasks)

    async def _receive_requests_with_reconnect(self, address: ServerAddress) -> None:
        """Receive `logs`, `exec` and proxy requests from one API server, reconnecting on errors."""
        config = self._servers.client_config
        destination = config.destination._replace(
            host=address.host, port=address.port, failover=None
        )
        config, http = config._replace(destination=destination), HttpClient(destination)
        try:
            while True:
                try:
                    await self._receive_requests_from_api_server(http, config)
                except DecubeError as error:
                    _log.debug(
                        "cannot watch stream requests", server=address.host, error=error.message
                    )
                except Exception:  # noqa: BLE001 - the root of this server's task
                    _log.exception("watching stream requests failed", server=address.host)
                await asyncio.sleep(_RETRY_S + self._reconnection_jitter_s())
        finally:
            http.close()

    async def _receive_requests_from_api_server(
        self, http: HttpClient, config: ClientConfig
    ) -> None:
        """Read `logs`, `exec` and proxy requests from one API server. Raises `DecubeError`."""
        path, token = f"{self._path}/tasks", config.token
        opened = http.stream(
            path, token=token, headers=config.headers, idle_timeout_s=_IDLE_TIMEOUT_S
        )
        async with opened as (response, batches):
            if response.status != HTTPStatus.OK:
                _log.warning(
                    "the server rejects the watch of stream requests", status=response.status
                )
                return
            async for lines in batches:
                for line in lines:
                    self._serve_request_in_background(_DECODER.decode(line), config)

    def _serve_request_in_background(self, request: PodStreamRequest, config: ClientConfig) -> None:
        if len(self._running) >= _CONCURRENT_STREAMS_MAX:
            return
        task = asyncio.create_task(
            self._connect_to_api_server_and_serve_request(request, config),
            name=f"agent-{request.kind}",
        )
        self._running.add(task)
        task.add_done_callback(self._running.discard)

    async def _connect_to_api_server_and_serve_request(
        self, request: PodStreamRequest, config: ClientConfig
    ) -> None:
        """Serve a `logs`, `exec` or proxy request on a new connection to the API server."""
        request.pod["uid"] = self._node.static_pods.translate_mirror_pod_uid(request.pod["uid"])
        path = f"{self._path}/links/{request.id}"
        try:
            async with ApiServerStreamConnection.open(config, path) as connection:
                try:
                    if request.kind == "log":
                        await stream_container_log(request, self._node, connection)
                    elif request.kind in ("proxy", "node"):
                        await proxy_http_to_pod_or_node(request, self._node, connection)
                    elif request.kind == "kubelet":
                        await _serve_node_proxy_request(request, self._kubelet, connection)
                    elif request.kind == "backup" and request.query in ("copies", "replicas"):
                        await self._serve_copies(request.query, connection)
                    elif request.kind == "backup":
                        server = Address(config.destination.host, config.destination.port or 0)
                        worker, write = self._backups.worker, connection.send_response_bytes
                        await connection.send_response_headers(HTTPStatus.OK, [])
                        await worker.serve(connection.reader, write, str(server))
                    elif request.kind in (AGENT_TASK, volume_snapshots.AGENT_TASK):
                        await self._serve_storage_request(request, connection)
                    elif request.kind == "tunnel":
                        await tunnel_tcp_to_pod(request, self._node, connection)
                    else:
                        await proxy_to_cri_streaming_server(request, self._node, connection)
                except DecubeError as error:
                    await connection.send_error(
                        translate_cri_connection_error(error, self._node.name)
                    )
        except (OSError, DecubeError, EOFError, MalformedMessage) as error:
            _log.debug("a stream ended early", kind=request.kind, error=str(error))

    async def _serve_copies(self, kind: str, connection: ApiServerStreamConnection) -> None:
        """Serve a link for copies of backups or of volumes. Its status tells the server which."""
        write = connection.send_response_bytes
        if kind == "copies":
            await connection.send_response_headers(HTTPStatus.ACCEPTED, [])
            await self._backups.copies.serve(connection.reader, write)
        else:
            await connection.send_response_headers(HTTPStatus.CREATED, [])
            await self._replicas.tasks.serve(connection.reader, write)

    async def _serve_storage_request(
        self, request: PodStreamRequest, connection: ApiServerStreamConnection
    ) -> None:
        if request.kind == AGENT_TASK:
            await serve_deleted_volumes(request, self._node.trash, connection)
        else:
            await connection.send_json(await self._backups.snapshots.serve(request.query))


async def _serve_node_proxy_request(
    request: PodStreamRequest, kubelet: KubeletApi, connection: ApiServerStreamConnection
) -> None:
    """Serve `nodes/proxy`, which the API server has authorized. Raises `DecubeError`."""
    headers = {name: ", ".join(values) for name, values in request.headers.items()}
    target = f"{request.path}?{request.query}"
    response = await kubelet.respond(Request.parse(request.method, target, headers))
    length = ("Content-Length", str(len(response.body)))
    await connection.send_response_headers(
        response.status, [("Content-Type", response.media_type), length, *response.headers]
    )
    await connection.send_response_bytes(response.body)
