"""Proxies streams to a port of a pod or the node, or to the container runtime's streaming server.

For `exec`, `attach` and port forwarding, the runtime returns a local URL that speaks WebSocket and
SPDY. The agent replays the client's upgrade request there, and then only copies bytes.
"""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack, suppress
from http import HTTPStatus
from ipaddress import ip_address
from typing import TYPE_CHECKING, Final
from urllib.parse import parse_qs, urlsplit

from decube.agent.streams.hangup import hang_up_afterwards
from decube.agent.streams.relay import SocketRelay, open_reset_tolerant_connection
from decube.client.tls import insecure_tls_context
from decube.kit.errors import Denied, NotFound, Unavailable
from decube.kit.http.messages import (
    HEAD_BYTES_MAX,
    Headers,
    MalformedMessage,
    encode_request_head,
    read_response_body,
    read_response_head,
)
from decube.kit.tasks import wait_for_any

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.agent.pods.context import PodWorkerDependencies
    from decube.agent.streams.connection import ApiServerStreamConnection, PodStreamRequest

_CONNECT_S_MAX: Final = 10.0
_HEAD_S_MAX: Final = 300.0
_PER_HOP_HEADERS: Final[tuple[str, ...]] = ("transfer-encoding", "date")
_DROPPED_HEADERS: Final = (*_PER_HOP_HEADERS, "content-length")
_STATUSES_WITHOUT_BODY: Final = (HTTPStatus.NO_CONTENT, HTTPStatus.NOT_MODIFIED)


async def proxy_http_to_pod_or_node(
    request: PodStreamRequest, node: PodWorkerDependencies, connection: ApiServerStreamConnection
) -> None:
    """Relay an HTTP request to a pod or the node, and its response. Raises `DecubeError`."""
    reader, writer = await _connect_to_pod_or_node_port(request, node)
    try:
        length = int(request.headers.get("content-length", ["0"])[0])
        body = await connection.reader.readexactly(length)
        writer.write(_encode_proxied_request_head(request) + body)
        status, headers = await _read_backend_response_headers(request, reader)
        # Except for HEAD, the API server frames the body itself.
        dropped = _PER_HOP_HEADERS if request.method == "HEAD" else _DROPPED_HEADERS
        if status == HTTPStatus.SWITCHING_PROTOCOLS:
            await connection.send_response_headers(status, _without_headers(headers, dropped))
            await SocketRelay(reader, writer, connection).run()
            return
        dropped += ("connection", "keep-alive", "trailer", "upgrade")
        has_body = request.method != "HEAD" and status not in _STATUSES_WITHOUT_BODY
        await connection.send_response_headers(
            status,
            _without_headers(headers, dropped),
            is_framed=has_body,
        )
        if has_body:
            # Reading from the client detects its disconnect while the pod sends nothing.
            await wait_for_any(
                _relay_response_body(reader, headers, connection), connection.wait_until_closed()
            )
    finally:
        with suppress(OSError):
            writer.close()


def _encode_proxied_request_head(request: PodStreamRequest) -> bytes:
    target = f"{request.path}?{request.query}" if request.query else request.path
    headers = [
        ("host", f"{request.pod['name']}:{request.port}"),
        ("connection", "Upgrade" if "upgrade" in request.headers else "close"),
        *((name, value) for name, values in request.headers.items() for value in values),
    ]
    return encode_request_head(request.method, target, headers)


async def _read_backend_response_headers(
    request: PodStreamRequest, reader: asyncio.StreamReader
) -> tuple[int, Headers]:
    """Read a backend's HTTP status and headers, skipping interim responses.

    Raises `Unavailable`.
    """
    try:
        async with asyncio.timeout(_HEAD_S_MAX):
            while True:
                status, headers = await read_response_head(reader)
                is_upgrade = status == HTTPStatus.SWITCHING_PROTOCOLS
                if status >= HTTPStatus.OK or (is_upgrade and "upgrade" in request.headers):
                    return status, headers
    except (OSError, EOFError, MalformedMessage) as error:
        message = (
            f"port {request.port} of {_describe_proxy_target(request)} does not respond with HTTP"
        )
        raise Unavailable(message) from error


async def _relay_response_body(
    reader: asyncio.StreamReader, headers: Headers, connection: ApiServerStreamConnection
) -> None:
    """Relay the body of a proxied HTTP response to the API server.

    If the body is truncated, omits the end marker, so that the API server aborts its response too.
    """
    with suppress(OSError, EOFError, MalformedMessage):
        async for data in read_response_body(reader, headers):
            await connection.send_response_bytes(data)
        await connection.send_end_of_body_frame()


def _without_headers(headers: Headers, names: tuple[str, ...]) -> Headers:
    return [(name, value) for name, value in headers if name and name.lower() not in names]


def _describe_proxy_target(request: PodStreamRequest) -> str:
    return f"{'node' if request.kind == 'node' else 'pod'} {request.pod['name']}"


async def tunnel_tcp_to_pod(
    request: PodStreamRequest, node: PodWorkerDependencies, connection: ApiServerStreamConnection
) -> None:
    """Connect the API server to a port of a pod until either side closes. Raises `DecubeError`."""
    reader, writer = await _connect_to_pod_or_node_port(request, node)
    try:
        await connection.send_response_headers(HTTPStatus.SWITCHING_PROTOCOLS, ())
        await SocketRelay(reader, writer, connection).run()
    finally:
        with suppress(OSError):
            writer.close()


async def _connect_to_pod_or_node_port(
    request: PodStreamRequest, node: PodWorkerDependencies
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Connect to the requested port of a pod or of the node. Raises `DecubeError`."""
    address = node.primary_node_ip if request.kind == "node" else await _fetch_pod_ip(request, node)
    parsed = ip_address(address)
    if parsed.is_loopback or parsed.is_link_local or parsed.is_unspecified:
        raise Denied(
            f"the address {address} of {_describe_proxy_target(request)} cannot be proxied to"
        )
    try:
        async with asyncio.timeout(_CONNECT_S_MAX):
            return await asyncio.open_connection(
                address,
                request.port,
                limit=HEAD_BYTES_MAX,
                ssl=insecure_tls_context() if request.is_secure else None,
            )
    except (OSError, TimeoutError) as error:
        message = f"{_describe_proxy_target(request)} does not respond on port {request.port}"
        raise Unavailable(message) from error


async def _fetch_pod_ip(request: PodStreamRequest, node: PodWorkerDependencies) -> str:
    """Return a pod's IP, or the node's IP for a `hostNetwork` pod. Raises `DecubeError`."""
    state = await node.read_pod_runtime_state(request.pod["uid"])
    if state.ready_sandbox is None:
        raise Unavailable(f"pod {request.pod['name']} does not run")
    return next(iter(await node.runtime.sandbox_ips(state.ready_sandbox.id)), node.primary_node_ip)


async def proxy_to_cri_streaming_server(
    request: PodStreamRequest, node: PodWorkerDependencies, connection: ApiServerStreamConnection
) -> None:
    """Serve `exec`, `attach` or port forwarding through the runtime. Raises `DecubeError`."""
    await node.pauses.wait_until_resumed(request.pod["namespace"])  # runc would reject an `exec`.
    async with AsyncExitStack() as afterwards:
        url = await _get_cri_streaming_url(request, node, afterwards)
        await _relay_to_runtime(request, url, connection)


async def _relay_to_runtime(
    request: PodStreamRequest, streaming_url: str, connection: ApiServerStreamConnection
) -> None:
    url = urlsplit(streaming_url)
    target = f"{url.path}?{url.query}" if url.query else url.path
    is_websocket = "sec-websocket-key" in request.headers
    headers = [
        ("host", url.netloc),
        ("connection", "Upgrade"),
        ("upgrade", "websocket" if is_websocket else "SPDY/3.1"),
        *((name, value) for name, values in request.headers.items() for value in values),
    ]
    reader, writer = await open_reset_tolerant_connection(url.hostname or "", url.port or 0)
    try:
        writer.write(encode_request_head(request.method, target, headers))
        status, fields = await read_response_head(reader)
        await connection.send_response_headers(
            status, _without_headers(fields, _DROPPED_HEADERS), is_framed=True
        )
        relay = SocketRelay(reader, writer, connection, is_runtime=True)
        await (relay.run() if is_websocket or request.kind == "portforward" else relay.run_spdy())
    finally:
        with suppress(OSError):
            writer.close()
    await connection.send_end_of_body_frame()
    await connection.drain_input_before_close()


async def _get_cri_streaming_url(
    request: PodStreamRequest, node: PodWorkerDependencies, afterwards: AsyncExitStack
) -> str:
    """Return the container runtime's URL for an `exec`, `attach` or port-forward request."""
    state = await node.read_pod_runtime_state(request.pod["uid"])
    query = parse_qs(request.query, keep_blank_values=True)  # a command can have empty arguments
    if state.ready_sandbox is None:
        raise Unavailable(f"pod {request.pod['name']} does not run")
    if request.kind == "portforward":
        ports = [int(port) for port in query.get("ports", ())]
        return await node.runtime.port_forward_url(state.ready_sandbox.id, ports)
    instance = state.latest_container_instance(request.container)
    if instance is None or instance.state != "running":
        raise NotFound(f"container {request.container} of pod {request.pod['name']} does not run")

    def is_query_flag_true(name: str) -> bool:
        return query.get(name, ["false"])[-1].lower() in ("true", "1")

    async def run(script: Sequence[str], timeout_s: float) -> tuple[int, bytes]:
        await node.pauses.wait_until_resumed(request.pod["namespace"])
        return await node.runtime.exec_sync(instance.id, script, timeout_s)

    command = query.get("command")
    if command and is_query_flag_true("tty") and is_query_flag_true("hangup"):
        command = await afterwards.enter_async_context(hang_up_afterwards(command, request.id, run))
    return await node.runtime.streaming_url(
        instance.id,
        command,
        has_tty=is_query_flag_true("tty"),
        has_stdin=is_query_flag_true("stdin"),
        has_stdout=is_query_flag_true("stdout"),
        has_stderr=is_query_flag_true("stderr")
        and not is_query_flag_true("tty"),  # A TTY merges stderr into stdout.
    )
