"""The simulated runtime's streaming server for `exec`, `attach` and port forwarding.

It listens on loopback and speaks SPDY. Each CRI call registers a URL that works once.
"""

from __future__ import annotations

import asyncio
import json
import signal
from contextlib import suppress
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final

from decube.cri.simulated.processes import SpawnError, StandardStreams
from decube.kit.http.messages import (
    Headers,
    MalformedMessage,
    encode_response_head,
    read_request_head,
)
from decube.kit.http.spdy import UPGRADE_HEADERS, SpdyConnection, SpdyStream
from decube.kit.tasks import cancel_and_wait, wait_for_any
from decube.pb.cri import runtime_pb2 as pb

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from decube.cri.simulated.containers import SimulatedContainer, SimulatedSandbox
    from decube.cri.simulated.processes import Sink
    from decube.cri.simulated.runtime import SimulatedRuntime
    from decube.kit.ids import Ids

    _Request = pb.ExecRequest | pb.AttachRequest | pb.PortForwardRequest

_PENDING_MAX: Final = 1000
_HEAD_S_MAX: Final = 10.0
_NO_BODY: Final = (("content-length", "0"), ("connection", "close"))
_PROTOCOLS: Final = ("v4.channel.k8s.io", "portforward.k8s.io")
_OPEN_S_MAX: Final = 30.0
_READ_BYTES: Final = 1 << 16
_SUCCESS: Final = {"metadata": {}, "status": "Success"}


class StreamingServer:
    """Serves the streaming URLs that CRI calls have returned."""

    def __init__(self, runtime: SimulatedRuntime, ids: Ids) -> None:
        self._runtime = runtime
        self._ids = ids
        self._pending: dict[str, _Request] = {}
        self._server: asyncio.Server
        self._address = ""

    async def start(self) -> None:
        """Listen on a free port."""
        self._server = await asyncio.start_server(self._serve_http, "127.0.0.1", 0)
        host, port = self._server.sockets[0].getsockname()
        self._address = f"http://{host}:{port}"

    def close(self) -> None:
        """Stop listening."""
        self._server.close()

    def offer(self, request: _Request) -> str:
        """Register an exec, attach or port-forward request, and return its single-use URL."""
        if len(self._pending) >= _PENDING_MAX:
            del self._pending[next(iter(self._pending))]
        path = f"/{self._ids.token()}"
        self._pending[path] = request
        return self._address + path

    async def _serve_http(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            with suppress(OSError, EOFError, MalformedMessage):
                async with asyncio.timeout(_HEAD_S_MAX):
                    path, headers = await read_request_head(reader)
                await self._upgrade_to_spdy(path, headers, reader, writer)
        finally:
            writer.close()

    async def _upgrade_to_spdy(
        self,
        path: str,
        headers: Headers,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
    ) -> None:
        """Upgrade a connection to SPDY, and serve the request that was offered at `path`."""
        lowercase = [(name.lower(), value.lower()) for name, value in headers]
        if ("upgrade", "spdy/3.1") not in lowercase:
            # Clients then try SPDY instead of WebSocket.
            writer.write(encode_response_head(HTTPStatus.BAD_REQUEST, _NO_BODY))
            return
        request = self._pending.pop(path, None)
        if request is None:
            writer.write(encode_response_head(HTTPStatus.NOT_FOUND, _NO_BODY))
            return
        protocol = _PROTOCOLS[isinstance(request, pb.PortForwardRequest)]
        upgrade = (*UPGRADE_HEADERS, ("x-stream-protocol-version", protocol))
        writer.write(encode_response_head(HTTPStatus.SWITCHING_PROTOCOLS, upgrade))
        connection = SpdyConnection(reader, writer)
        if isinstance(request, pb.PortForwardRequest):
            await _serve_port_forward(self._runtime, request, connection)
        else:
            await _serve_process(self._runtime, request, connection)


async def _serve_process(
    runtime: SimulatedRuntime,
    request: pb.ExecRequest | pb.AttachRequest,
    connection: SpdyConnection,
) -> None:
    """Serve `exec` or `attach` until the process exits or the client disconnects."""
    accepted = connection.accept()
    streams = await _accept_streams(accepted, request)
    draining = asyncio.create_task(_discard_new_streams(accepted), name="runtime-connection")
    container = runtime.containers[request.container_id]

    async def send_output(name: str, data: bytes) -> None:
        if name in streams:
            await streams[name].send(data)

    if isinstance(request, pb.ExecRequest):
        session = _execute_command(runtime, request, streams, send_output)
    else:
        session = _attach_to_container(container, streams, send_output)
    session_task = asyncio.create_task(session, name="runtime-session")
    await asyncio.wait((session_task, draining), return_when=asyncio.FIRST_COMPLETED)
    if session_task.done():
        await streams["error"].send(json.dumps(session_task.result()).encode())
        for stream in streams.values():
            await stream.finish()
        # The client closes the connection when it has read everything.
        await asyncio.wait((draining,), timeout=_OPEN_S_MAX)
    await cancel_and_wait(session_task, draining)


async def _accept_streams(
    accepted: AsyncIterator[SpdyStream], request: pb.ExecRequest | pb.AttachRequest
) -> dict[str, SpdyStream]:
    """Wait for the streams that the request needs, and return them by `streamtype`."""
    expected = {"error"} | ({"resize"} if request.tty else set())
    expected |= {name for name in ("stdin", "stdout", "stderr") if getattr(request, name)}
    if request.tty:
        expected.discard("stderr")
    streams: dict[str, SpdyStream] = {}
    async with asyncio.timeout(_OPEN_S_MAX):
        while expected - streams.keys():
            stream = await anext(accepted, None)
            if stream is None:
                raise ConnectionResetError("the client has gone")
            streams[stream.headers.get("streamtype", "")] = stream
    return streams


async def _discard_new_streams(accepted: AsyncIterator[SpdyStream]) -> None:
    async for _ in accepted:
        pass


async def _execute_command(
    runtime: SimulatedRuntime,
    request: pb.ExecRequest,
    streams: dict[str, SpdyStream],
    send_output: Sink,
) -> dict[str, Any]:
    """Run a command, and return the `Status` for the client's error stream."""
    container = runtime.containers[request.container_id]
    stdio = StandardStreams(has_tty=request.tty, has_stdin=request.stdin)
    try:
        process = await runtime.execute(container, request.cmd, stdio, has_tty=request.tty)
    except SpawnError as error:
        return {
            "metadata": {},
            "status": "Failure",
            "reason": "InternalError",
            "message": str(error),
        }
    if process is None:
        return _SUCCESS
    feeding = asyncio.create_task(_forward_input(streams, stdio), name="runtime-input")
    try:
        await stdio.copy(send_output)
        await process.exited.wait()
    finally:
        process.send(signal.SIGKILL)
        await cancel_and_wait(feeding)
        stdio.close_stdin()
    if not process.code:
        return _SUCCESS
    causes = [{"reason": "ExitCode", "message": str(process.code)}]
    return {
        "metadata": {},
        "status": "Failure",
        "reason": "NonZeroExitCode",
        "message": f"command terminated with non-zero exit code: exit status {process.code}",
        "details": {"causes": causes},
    }


async def _attach_to_container(
    container: SimulatedContainer, streams: dict[str, SpdyStream], send_output: Sink
) -> dict[str, Any]:
    """Attach to the main process of a container until it exits.

    As in containerd, the end of the input closes stdin only with `stdinOnce` and without a
    terminal. Otherwise it detaches the client, and a later one can write again.
    """
    container.sinks.add(send_output)
    closes_stdin = container.config.stdin_once and not container.config.tty
    detached = asyncio.Event()
    forwarding = _forward_input(streams, container.streams, None if closes_stdin else detached.set)
    feeding = asyncio.create_task(forwarding, name="runtime-input")
    try:
        if closes_stdin:
            await asyncio.wait((feeding,))
        await wait_for_any(container.exited.wait(), detached.wait())
    finally:
        container.sinks.discard(send_output)
        await cancel_and_wait(feeding)
    return _SUCCESS


async def _forward_input(
    streams: dict[str, SpdyStream],
    stdio: StandardStreams | None,
    on_eof: Callable[[], None] | None = None,
) -> None:
    """Forward stdin and terminal sizes to a process. By default, EOF closes its stdin."""
    if stdio is None:
        return

    async def feed() -> None:
        while data := await streams["stdin"].receive():
            await stdio.write(data)
        (on_eof or stdio.close_stdin)()

    async def resize() -> None:
        rest = b""
        while data := await streams["resize"].receive():
            *objects, rest = (rest + data).split(b"}")  # Frames need not end with an object.
            for size in (json.loads(text + b"}") for text in objects):
                stdio.resize(size["Width"], size["Height"])

    copiers = [
        copier() for name, copier in (("stdin", feed), ("resize", resize)) if name in streams
    ]
    await asyncio.gather(*copiers)


async def _serve_port_forward(
    runtime: SimulatedRuntime, request: pb.PortForwardRequest, connection: SpdyConnection
) -> None:
    """Connect each pair of data and error streams to the sandbox port that it names."""
    sandbox = runtime.sandboxes[request.pod_sandbox_id]
    errors: dict[str, SpdyStream] = {}
    tasks: set[asyncio.Task[None]] = set()
    try:
        async for stream in connection.accept():
            request_id = stream.headers.get("requestid", "")
            if stream.headers.get("streamtype") == "error":
                errors[request_id] = stream
            elif request_id in errors:
                port = int(stream.headers["port"])
                forwarding = _forward_port(runtime, sandbox, port, stream, errors.pop(request_id))
                task = asyncio.create_task(forwarding, name="runtime-port")
                tasks.add(task)
                task.add_done_callback(tasks.discard)
    finally:
        await cancel_and_wait(*tasks)


async def _forward_port(
    runtime: SimulatedRuntime,
    sandbox: SimulatedSandbox,
    port: int,
    stream: SpdyStream,
    errors: SpdyStream,
) -> None:
    try:
        reader, writer = await runtime.connect(sandbox, port)
    except OSError as error:
        message = f"failed to connect to localhost:{port} inside pod {sandbox.id}: {error.strerror}"
        await errors.send(message.encode())
    else:
        await _copy_both_ways(stream, reader, writer)
    await errors.finish()
    await stream.finish()


async def _copy_both_ways(
    stream: SpdyStream, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
) -> None:
    """Copy in both directions until the server in the sandbox closes the connection."""

    async def send() -> None:
        while data := await stream.receive():
            writer.write(data)
            await writer.drain()
        writer.write_eof()

    sending = asyncio.create_task(send(), name="runtime-port-input")
    try:
        while data := await reader.read(_READ_BYTES):
            await stream.send(data)
    except ConnectionError:
        pass
    finally:
        await cancel_and_wait(sending)
        writer.close()
