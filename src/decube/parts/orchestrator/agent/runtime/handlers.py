"""One check of a container: a command in it, or a request to it."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import quote

from decube.client.tls import insecure_tls_context
from decube.kit.http.messages import MalformedMessage, encode_request_head, read_status

if TYPE_CHECKING:
    from decube.containers.client import ContainerRuntime
    from decube.parts.orchestrator.model.metadata import Object

_OK, _REDIRECTS_END = 200, 400
_HEADER_BYTES_MAX: Final = 16 * 1024
_OUTPUT_MAX: Final = 1024


class Target(NamedTuple):
    """The container of a check, and the address of its pod."""

    runtime: ContainerRuntime
    container_id: str
    address: str
    container: Object


async def check(wanted: Object, target: Target, timeout_s: float) -> str:
    """Do a check, and return what is wrong, "" if nothing is. Raises `DecubeError`."""
    if command := wanted.get("exec"):
        code, output = await target.runtime.exec_sync(
            target.container_id, command.get("command", ()), timeout_s
        )
        return "" if not code else output.decode(errors="replace")[:_OUTPUT_MAX] or f"exit {code}"
    kind = next((name for name in _REQUESTS if wanted.get(name)), "")
    if not kind:
        return ""
    try:
        async with asyncio.timeout(timeout_s):
            return await _REQUESTS[kind](wanted[kind], target)
    except TimeoutError:
        return f"no answer within {timeout_s:g} s"
    except (OSError, ValueError) as error:
        return str(error)


def _port(port: int | str, container: Object) -> int:
    """Return the number of a port. Raises `ValueError`."""
    if isinstance(port, int) or port.isdecimal():
        return int(port)
    for one in container.get("ports", ()):
        if one.get("name") == port:
            return int(one["containerPort"])
    raise ValueError(f"the container has no port named {port}")


async def _connect(request: Object, target: Target) -> str:
    """Open a connection, and close it."""
    host = request.get("host") or target.address
    _, writer = await asyncio.open_connection(host, _port(request["port"], target.container))
    writer.close()
    return ""


async def _get(request: Object, target: Target) -> str:
    """Send a GET, and judge by the status. Certificates are not checked, as on Kubernetes."""
    host = request.get("host") or target.address
    port = _port(request["port"], target.container)
    context = insecure_tls_context() if request.get("scheme", "HTTP").upper() == "HTTPS" else None
    fields = {one["name"].lower(): one["value"] for one in request.get("httpHeaders", ())}
    fields = {"host": f"{host}:{port}", "user-agent": "kube-probe/1.37", "accept": "*/*", **fields}
    path = quote("/" + request.get("path", "").removeprefix("/"), safe="/?&=%:@+,;!$'()*~#[]")
    reader, writer = await asyncio.open_connection(host, port, ssl=context, limit=_HEADER_BYTES_MAX)
    try:
        writer.write(encode_request_head("GET", path, (*fields.items(), ("connection", "close"))))
        status = await read_status(reader)
    except (EOFError, MalformedMessage):
        return "the response is not HTTP"
    finally:
        writer.close()
    return "" if _OK <= status < _REDIRECTS_END else f"HTTP probe failed with statuscode: {status}"


async def _ask(request: Object, target: Target) -> str:
    """Ask the health service of gRPC."""
    import grpc  # noqa: PLC0415 - few containers have it
    from grpc_health.v1 import health_pb2, health_pb2_grpc  # noqa: PLC0415

    address = f"{target.address}:{request['port']}"
    async with grpc.aio.insecure_channel(address, (("grpc.enable_http_proxy", 0),)) as channel:
        stub = health_pb2_grpc.HealthStub(channel)
        wanted = health_pb2.HealthCheckRequest(service=request.get("service") or "")
        try:
            answer = await stub.Check(wanted)  # type: ignore[attr-defined]
        except grpc.aio.AioRpcError as error:
            return error.details() or error.code().name
    is_good = answer.status == health_pb2.HealthCheckResponse.SERVING
    return "" if is_good else "the service is not serving"


_REQUESTS: Final = {"httpGet": _get, "tcpSocket": _connect, "grpc": _ask}
