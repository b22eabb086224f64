"""The server of a simulated runtime for `exec`, `attach` and port-forward.

It listens on loopback. A call of the CRI creates an address that works once.
"""

from __future__ import annotations

import asyncio
import json
import signal
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from decube.containers.simulated.processes import CannotStart, Streams
from decube.containers.simulated.spdy import Connection
from decube.pb.cri import runtime_pb2 as pb

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.containers.simulated.containers import SimulatedContainer, SimulatedPod
    from decube.containers.simulated.processes import Sink
    from decube.containers.simulated.runtime import Machine
    from decube.containers.simulated.spdy import Stream

if TYPE_CHECKING:
    from decube.containers.simulated.runtime import Machine
    from decube.kit.ids import Ids

    _Request = pb.ExecRequest | pb.AttachRequest | pb.PortForwardRequest

_OFFERED_MAX: Final = 1000
_HEAD_S_MAX: Final = 10.0
_PROTOCOLS: Final = ("v4.channel.k8s.io", "portforward.k8s.io")


class StreamingServer:
    """Serves the addresses that it has offered."""

    def __init__(self, machine: Machine, ids: Ids) -> None:
        self._machine = machine
        self._ids = ids
        self._offered: dict[str, _Request] = {}
        self._server: asyncio.Server
        self._address = ""

    async def start(self) -> None:
        """Listen on a free port."""
        self._server = await asyncio.start_server(self._serve, "127.0.0.1", 0)
        host, port = self._server.sockets[0].getsockname()
        self._address = f"http://{host}:{port}"

    def close(self) -> None:
        """Listen no more."""
        self._server.close()

    def offer(self, request: _Request) -> str:
        """Return an address for a request."""
        if len(self._offered) >= _OFFERED_MAX:
            del self._offered[next(iter(self._offered))]
        path = f"/{self._ids.token()}"
        self._offered[path] = request
        return self._address + path

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            with suppress(OSError, asyncio.IncompleteReadError, TimeoutError):
                async with asyncio.timeout(_HEAD_S_MAX):
                    head = (await reader.readuntil(b"\r\n\r\n")).decode("latin-1")
                await self._answer(head, reader, writer)
        finally:
            writer.close()

    async def _answer(
        self, head: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        lines = head.lower().splitlines()[1:]
        path = head.split()[1]
        fields = [(name, value.strip()) for name, _, value in (one.partition(":") for one in lines)]
        if ("upgrade", "spdy/3.1") not in fields:
            # Clients then try SPDY instead of WebSocket.
            refusal = "HTTP/1.1 400 Bad Request\r\ncontent-length: 0\r\nconnection: close\r\n\r\n"
            writer.write(refusal.encode())
            return
        request = self._offered.pop(path, None)
        if request is None:
            writer.write(b"HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\n\r\n")
            return
        protocol = _PROTOCOLS[isinstance(request, pb.PortForwardRequest)]
        answer = ("HTTP/1.1 101 Switching Protocols", "connection: Upgrade", "upgrade: SPDY/3.1")
        writer.write(
            "\r\n".join((*answer, f"x-stream-protocol-version: {protocol}\r\n\r\n")).encode()
        )
        connection = Connection(reader, writer)
        if isinstance(request, pb.PortForwardRequest):
            await forward(self._machine, request, connection)
        else:
            await run(self._machine, request, connection)


# MERGED What clients do over the streams of a connection: run a command, attach, or reach ports.

_OPEN_S_MAX: Final = 30.0
_BYTES: Final = 1 << 16
_SUCCESS: Final = {"metadata": {}, "status": "Success"}


async def run(
    machine: Machine, request: pb.ExecRequest | pb.AttachRequest, connection: Connection
) -> None:
    """Serve `exec` or `attach` until the process or the client ends."""
    accepted = connection.accept()
    streams = await _named(accepted, request)
    rest = asyncio.create_task(_drain(accepted), name="runtime-connection")
    container = machine.containers[request.container_id]

    async def take(name: str, data: bytes) -> None:
        if name in streams:
            await streams[name].send(data)

    if isinstance(request, pb.ExecRequest):
        work = _execute(machine, request, streams, take)
    else:
        work = _attach(container, streams, take)
    working = asyncio.create_task(work, name="runtime-session")
    await asyncio.wait((working, rest), return_when=asyncio.FIRST_COMPLETED)
    if working.done():
        await streams["error"].send(json.dumps(working.result()).encode())
        for stream in streams.values():
            await stream.finish()
        # The client closes the connection when it has read everything.
        await asyncio.wait((rest,), timeout=_OPEN_S_MAX)
    working.cancel()
    rest.cancel()
    await asyncio.gather(working, rest, return_exceptions=True)


async def _named(
    accepted: AsyncIterator[Stream], request: pb.ExecRequest | pb.AttachRequest
) -> dict[str, Stream]:
    """Wait for all streams that a client opens at first."""
    wanted = {"error"} | ({"resize"} if request.tty else set())
    wanted |= {name for name in ("stdin", "stdout", "stderr") if getattr(request, name)}
    if request.tty:
        wanted.discard("stderr")
    found: dict[str, Stream] = {}
    async with asyncio.timeout(_OPEN_S_MAX):
        while wanted - found.keys():
            stream = await anext(accepted, None)
            if stream is None:
                raise ConnectionResetError("the client has gone")
            found[stream.headers.get("streamtype", "")] = stream
    return found


async def _drain(accepted: AsyncIterator[Stream]) -> None:
    async for _ in accepted:
        pass


async def _execute(
    machine: Machine, request: pb.ExecRequest, streams: dict[str, Stream], take: Sink
) -> dict[str, Any]:
    """Run a command, and return how it ended for the client."""
    container = machine.containers[request.container_id]
    own = Streams(has_terminal=request.tty, has_input=request.stdin)
    try:
        process = await machine.execute(container, request.cmd, own, has_terminal=request.tty)
    except CannotStart as error:
        return {
            "metadata": {},
            "status": "Failure",
            "reason": "InternalError",
            "message": str(error),
        }
    if process is None:
        return _SUCCESS
    feeding = asyncio.create_task(_feed(streams, own), name="runtime-input")
    try:
        await own.copy(take)
        await process.ended.wait()
    finally:
        process.send(signal.SIGKILL)
        feeding.cancel()
        await asyncio.gather(feeding, return_exceptions=True)
        own.end_input()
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


async def _attach(
    container: SimulatedContainer, streams: dict[str, Stream], take: Sink
) -> dict[str, Any]:
    """Follow the first process of a container until it ends."""
    container.sinks.add(take)
    feeding = asyncio.create_task(_feed(streams, container.streams), name="runtime-input")
    try:
        if "stdin" in streams and container.config.stdin_once:
            await asyncio.wait((feeding,))
        await container.ended.wait()
    finally:
        container.sinks.discard(take)
        feeding.cancel()
        await asyncio.gather(feeding, return_exceptions=True)
    return _SUCCESS


async def _feed(streams: dict[str, Stream], own: Streams | None) -> None:
    """Pass input and sizes of the terminal to a process."""
    if own is None:
        return

    async def feed() -> None:
        while data := await streams["stdin"].receive():
            await own.write(data)
        own.end_input()

    async def resize() -> None:
        while data := await streams["resize"].receive():
            size = json.loads(data)
            own.resize(size["Width"], size["Height"])

    wanted = [work() for name, work in (("stdin", feed), ("resize", resize)) if name in streams]
    await asyncio.gather(*wanted)


async def forward(machine: Machine, request: pb.PortForwardRequest, connection: Connection) -> None:
    """Connect each pair of streams with the port of a pod that it names."""
    pod = machine.pods[request.pod_sandbox_id]
    errors: dict[str, Stream] = {}
    working: set[asyncio.Task[None]] = set()
    try:
        async for stream in connection.accept():
            number = stream.headers.get("requestid", "")
            if stream.headers.get("streamtype") == "error":
                errors[number] = stream
            elif number in errors:
                port = int(stream.headers["port"])
                work = _connect(machine, pod, port, stream, errors.pop(number))
                task = asyncio.create_task(work, name="runtime-port")
                working.add(task)
                task.add_done_callback(working.discard)
    finally:
        for task in working:
            task.cancel()
        await asyncio.gather(*working, return_exceptions=True)


async def _connect(
    machine: Machine, pod: SimulatedPod, port: int, stream: Stream, errors: Stream
) -> None:
    try:
        reader, writer = await machine.connect(pod, port)
    except OSError as error:
        text = f"failed to connect to localhost:{port} inside pod {pod.id}: {error.strerror}"
        await errors.send(text.encode())
    else:
        await _exchange(stream, reader, writer)
    await errors.finish()
    await stream.finish()


async def _exchange(
    stream: Stream, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
) -> None:
    """Copy both ways until the server has sent everything."""

    async def send() -> None:
        while data := await stream.receive():
            writer.write(data)
            await writer.drain()
        writer.write_eof()

    sending = asyncio.create_task(send(), name="runtime-port-input")
    try:
        while data := await reader.read(_BYTES):
            await stream.send(data)
    except ConnectionError:
        pass
    finally:
        sending.cancel()
        await asyncio.gather(sending, return_exceptions=True)
        writer.close()
