"""Runs the actions of probes and lifecycle hooks: `exec`, `httpGet`, `tcpSocket` and `grpc`."""

from __future__ import annotations

import asyncio
from contextlib import ExitStack, closing
from typing import TYPE_CHECKING, Final, NamedTuple, cast
from urllib.parse import SplitResult, quote, urljoin, urlsplit

from decube.client.tls import insecure_tls_context
from decube.kit.errors import DecubeError, Internal, Invalid
from decube.kit.grpc.status import RpcError
from decube.kit.grpc.transport import Call, ConnectOptions, Transport
from decube.kit.http.messages import (
    CONNECTION_ERRORS,
    Headers,
    MalformedMessage,
    encode_request_head,
    has_response_body,
    read_final_response_head,
    read_response_body,
)
from decube.kit.net.addresses import Address
from decube.kube.docker.hidden_commands import variables_of_command
from decube.kube.version import KUBERNETES_VERSION

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from decube.agent.events import NodeEventRecorder
    from decube.cri.client import ContainerRuntime
    from decube.kube.api import (
        Container,
        GRPCAction,
        HTTPGetAction,
        LifecycleHandler,
        Pod,
        Probe,
        TCPSocketAction,
    )

_SUCCESS_MIN, _ERROR_MIN = 200, 400
_REDIRECT_STATUSES: Final = (301, 302, 303, 307, 308)
_REDIRECTS_MAX: Final = 10
_DEFAULT_PORTS: Final = {"http": 80, "https": 443}
_URL_CHARACTERS: Final = "/?&=%:@+,;!$'()*~#[]"
_GRPC_RESPONSE_BYTES_MAX: Final = 4 * 1024 * 1024
"""gRPC's default. The response takes the memory of the agent, not of its pod."""
_OUTPUT_MAX: Final = 1024
_BODY_BYTES_MAX: Final = 10 * 1024
_HOOK_S_MAX: Final = 3600.0
_MINOR_VERSION: Final = KUBERNETES_VERSION.removeprefix("v").rpartition(".")[0]


class ProbeOrHookTarget(NamedTuple):
    """The container that a probe or hook runs against."""

    runtime: ContainerRuntime
    container_id: str
    pod_ip: str
    container: Container


async def run_probe_or_hook(
    handler: Probe,
    target: ProbeOrHookTarget,
    timeout_s: float,
    warn: Callable[[str], None] = lambda _: None,
    *,
    is_hook: bool = False,
) -> str:
    """Run a probe or hook. Return its failure message, "" on success. Raises `DecubeError`.

    `warn` is called if an `httpGet` succeeds only with a redirect that is not followed.
    """
    if command := handler.get("exec"):
        return await _run_exec_action(command.get("command", ()), target, timeout_s)
    try:
        if http_get := handler.get("httpGet"):
            return await _run_http_get_action(http_get, target, timeout_s, warn, is_hook=is_hook)
        async with asyncio.timeout(timeout_s):
            if tcp_socket := handler.get("tcpSocket"):
                return await _run_tcp_socket_action(tcp_socket, target)
            grpc = handler.get("grpc")
            return await _run_grpc_health_check(grpc, target) if grpc else ""
    except TimeoutError:
        return f"no response within {timeout_s:g} s"
    except (OSError, ValueError) as error:
        return str(error)


async def _run_exec_action(
    command: Sequence[str], target: ProbeOrHookTarget, timeout_s: float
) -> str:
    if names := variables_of_command(command):
        values = await target.runtime.container_environment(target.container_id)
        if values.keys() >= set(names):
            command = [values[name] for name in names]
    code, output = await target.runtime.exec_sync(target.container_id, command, timeout_s)
    return "" if not code else output.decode(errors="replace")[:_OUTPUT_MAX] or f"exit {code}"


def _resolve_container_port(port: int | str, container: Container) -> int:
    """Resolve a port number or the name of a container port. Raises `Invalid`."""
    if isinstance(port, int) or port.isdecimal():
        return int(port)
    for named in container.get("ports", ()):
        if named.get("name") == port:
            return named["containerPort"]
    raise Invalid(f"the container has no port named {port}")


async def _open_tcp_connection(
    address: Address, *, is_tls: bool = False
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Open a connection. "Connection refused" has the kubelet's wording, which users search for."""
    try:
        return await asyncio.open_connection(
            address.host, address.port, ssl=insecure_tls_context() if is_tls else None
        )
    except ConnectionRefusedError as error:
        raise OSError(f"dial tcp {address}: connect: connection refused") from error


async def _run_tcp_socket_action(action: TCPSocketAction, target: ProbeOrHookTarget) -> str:
    """Run a `tcpSocket` action: open a connection and close it."""
    host = action.get("host") or target.pod_ip
    _, writer = await _open_tcp_connection(
        Address(host, _resolve_container_port(action["port"], target.container))
    )
    writer.close()
    return ""


async def _run_http_get_action(
    action: HTTPGetAction,
    target: ProbeOrHookTarget,
    timeout_s: float,
    warn: Callable[[str], None],
    *,
    is_hook: bool,
) -> str:
    """Run an `httpGet` action. Like the kubelet, it follows redirects only to the same host.

    A hook only has to be delivered, as with `runHTTPHandler`. A probe without the first 10 KiB of
    its body has no result, as with `DoHTTPProbe`: that raises `Internal`.
    """
    deadline_s = asyncio.get_running_loop().time() + timeout_s
    port = _resolve_container_port(action["port"], target.container)
    address = Address(action.get("host") or target.pod_ip, port)
    path = action.get("path", "").removeprefix("/")
    url = urlsplit(f"{action.get('scheme', 'HTTP').lower()}://{address}/{path}")
    headers = [(field["name"].lower(), field["value"]) for field in action.get("httpHeaders", ())]
    user_agent = f"kube-{'lifecycle' if is_hook else 'probe'}/{_MINOR_VERSION}"
    for _ in range(_REDIRECTS_MAX):
        with ExitStack() as connection:
            try:
                async with asyncio.timeout_at(deadline_s):
                    reader = await _send_http_get(url, headers, user_agent, connection)
                    status, fields, _ = await read_final_response_head(reader)
            except EOFError, MalformedMessage:
                return "the response is not HTTP"
            if not is_hook and not _SUCCESS_MIN <= status < _ERROR_MIN:
                return f"HTTP probe failed with statuscode: {status}"
            location = dict(fields).get("location") if status in _REDIRECT_STATUSES else None
            previous, url = url, urlsplit(urljoin(url.geturl(), location))
            if location and url.hostname == previous.hostname and url.scheme in _DEFAULT_PORTS:
                continue
            needs_body = not is_hook and has_response_body(status)
            body = await _read_probe_body(reader, fields, deadline_s) if needs_body else ""
        if location:
            warn(f"Probe terminated redirects, Response body: {body}")
        return ""
    return f"stopped after {_REDIRECTS_MAX} redirects"


async def _send_http_get(
    url: SplitResult, custom_headers: Headers, user_agent: str, connection: ExitStack
) -> asyncio.StreamReader:
    """Request a URL without verifying TLS. The response is readable until `connection` ends."""
    custom_names = {name for name, _ in custom_headers}
    defaults = (("host", url.netloc), ("user-agent", user_agent), ("accept", "*/*"))
    headers = [
        *(header for header in defaults if header[0] not in custom_names),
        *(header for header in custom_headers if header != ("accept", "")),
        ("connection", "close"),
    ]
    # Go's spelling: the simple servers behind some probes compare names exactly.
    headers = [("-".join(map(str.capitalize, name.split("-"))), value) for name, value in headers]
    target = (url.path or "/") + (f"?{url.query}" if url.query else "")
    address = Address(url.hostname or "", url.port or _DEFAULT_PORTS[url.scheme])
    reader, writer = await _open_tcp_connection(address, is_tls=url.scheme == "https")
    connection.callback(writer.close)
    writer.write(encode_request_head("GET", quote(target, safe=_URL_CHARACTERS), headers))
    return reader


async def _read_probe_body(reader: asyncio.StreamReader, fields: Headers, deadline_s: float) -> str:
    """Read up to 10 KiB of a response's body, and return its beginning. Raises `Internal`."""
    body, pieces = b"", read_response_body(reader, fields)
    try:
        async with asyncio.timeout_at(deadline_s):
            while len(body) < _BODY_BYTES_MAX and (piece := await anext(pieces, b"")):
                body += piece
    except CONNECTION_ERRORS as error:
        raise Internal(f"cannot read the response body: {str(error) or 'timeout'}") from error
    return body[:_OUTPUT_MAX].decode(errors="replace")


async def _run_grpc_health_check(action: GRPCAction, target: ProbeOrHookTarget) -> str:
    """Run a `grpc` action with the gRPC health checking protocol."""
    from decube.pb.grpc import health_pb2  # noqa: PLC0415 - few containers have gRPC probes

    request = health_pb2.HealthCheckRequest(service=action.get("service") or "")
    call = Call(
        "/grpc.health.v1.Health/Check",
        request.SerializeToString(),
        (),
        None,
        _GRPC_RESPONSE_BYTES_MAX,
    )
    options = ConnectOptions(host=target.pod_ip, port=action["port"])
    with closing(Transport("the probe")) as transport:
        try:
            channel = await transport.connect(options)
            response, _ = await transport.unary(
                channel, call, health_pb2.HealthCheckResponse.FromString
            )
        except RpcError as error:
            return error.reason[:_OUTPUT_MAX]
    is_serving = response.status == health_pb2.HealthCheckResponse.SERVING
    return "" if is_serving else "the service is not serving"


class LifecycleHookRunner:
    """Runs `postStart` and `preStop` hooks, like the kubelet's `lifecycle.HandlerRunner`."""

    def __init__(self, runtime: ContainerRuntime, events: NodeEventRecorder) -> None:
        self._runtime = runtime
        self._events = events

    async def run_post_start_hook(self, pod: Pod, container: Container, container_id: str) -> str:
        """Run a container's `postStart` hook, if it has one. Return why it failed, or ""."""
        hook = container.get("lifecycle", {}).get("postStart")
        if not hook:
            return ""
        target = self._build_hook_target(pod, container, container_id)
        return await self._run_lifecycle_hook(pod, target, hook, None, "FailedPostStartHook")

    async def run_pre_stop_hook(
        self, pod: Pod, container: Container, container_id: str, grace_s: float
    ) -> None:
        """Run a container's `preStop` hook, for at most the grace period."""
        target = self._build_hook_target(pod, container, container_id)
        hook = container["lifecycle"]["preStop"]
        await self._run_lifecycle_hook(pod, target, hook, grace_s, "FailedPreStopHook")

    def _build_hook_target(
        self, pod: Pod, container: Container, container_id: str
    ) -> ProbeOrHookTarget:
        pod_ip = pod.get("status", {}).get("podIP", "")
        return ProbeOrHookTarget(self._runtime, container_id, pod_ip, container)

    async def _run_lifecycle_hook(
        self,
        pod: Pod,
        target: ProbeOrHookTarget,
        hook: LifecycleHandler,
        timeout_s: float | None,
        failure_reason: str,
    ) -> str:
        try:
            async with asyncio.timeout(timeout_s):
                if "sleep" in hook:
                    await asyncio.sleep(hook["sleep"]["seconds"])
                    return ""
                # The other actions of a hook are those of a probe.
                failure = await run_probe_or_hook(
                    cast("Probe", hook), target, timeout_s or _HOOK_S_MAX, is_hook=True
                )
        except TimeoutError:
            failure = "it takes longer than the grace period"
        except DecubeError as error:
            failure = error.message
        if failure:
            name = target.container["name"]
            self._events.record_pod_event(
                pod, failure_reason, failure, container=name, is_warning=True
            )
        return failure
