"""The streams of a pod: logs, commands and forwarded ports, like client-go's `remotecommand`.

Commands and ports use SPDY, which every container runtime serves. Before version 2, containerd's
WebSockets cannot close the input of a command, and a WebSocket carries only one TCP connection.
"""

from __future__ import annotations

import asyncio
import itertools
import math
import re
from contextlib import aclosing, asynccontextmanager, suppress
from dataclasses import dataclass
from datetime import datetime, timedelta
from http import HTTPStatus
from typing import TYPE_CHECKING, Final
from urllib.parse import urlencode

import msgspec

from decube.client.http_client import Request
from decube.client.kubernetes.errors import error_from_response, error_from_status
from decube.client.kubernetes.resource import ObjectKey, Resource
from decube.client.responses import unexpected_response
from decube.kit.clock import SystemClock
from decube.kit.errors import Invalid, NotFound, Unavailable
from decube.kit.http.spdy import UPGRADE_HEADERS, SpdyConnection, SpdyStream
from decube.kit.tasks import cancel_and_wait, run_all

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterator, Callable, Mapping, Sequence

    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.reconnection import Reconnector

_PODS: Final = Resource("v1", "pods")
_LOG_IDLE_TIMEOUT_S: Final = 60.0
_PING_INTERVAL_S: Final = 15.0
_READ_BYTES: Final = 1 << 16
_LOG_OVERLAP: Final = timedelta(seconds=1)
"""A later line can have an earlier timestamp, because stdout and stderr are read separately."""
_TIMESTAMP: Final = re.compile(rb"[0-9]{4}-[-+:.0-9TZ]{16,32} ")
_TIMESTAMP_START: Final = re.compile(rb"[-+:.0-9TZ]{1,37}")


async def read_log(
    api: KubernetesClient, pod: ObjectKey, query: Mapping[str, str]
) -> AsyncGenerator[bytes]:
    """Yield the chunks of a container's log. `query` has `PodLogOptions`. Raises `DecubeError`.

    The first chunk is empty, and says that the log is open.
    """
    request = Request("GET", f"{_PODS.path(*pod, 'log')}?{urlencode(query)}")
    idle_timeout_s = math.inf if "follow" in query else _LOG_IDLE_TIMEOUT_S
    async with api.stream(request, idle_timeout_s) as (response, chunks):
        if response.status >= HTTPStatus.MULTIPLE_CHOICES:
            raise error_from_response(response.status, response.body)
        if response.status == HTTPStatus.NO_CONTENT:
            raise Invalid(f"pod {pod[1]} does not have a host assigned")
        yield b""
        async for chunk in chunks:
            yield chunk


async def follow_log(
    api: KubernetesClient, pod: ObjectKey, query: Mapping[str, str], reconnector: Reconnector
) -> AsyncGenerator[bytes]:
    """Like `read_log`, but continue after the last byte if the connection breaks."""
    cursor, start = LogCursor(keeps_timestamps="timestamps" in query), SystemClock().now()
    options = {**query, "timestamps": "true"}
    for attempt in itertools.count():
        if attempt:
            if age_s := options.pop("sinceSeconds", ""):
                options["sinceTime"] = (start - timedelta(seconds=int(age_s))).isoformat()
            if cursor.timestamp or options.get("tailLines") == "0":
                options.pop("tailLines", None)
                options["sinceTime"] = cursor.since_time or start.isoformat()
        async with reconnector.attempt(is_first=not attempt, is_relayed=True):
            if attempt and "previous" not in options:
                seen = datetime.fromisoformat(cursor.timestamp.decode() or start.isoformat())
                if await _has_restarted(api, pod, options, seen):
                    options["previous"] = "true"
            async with aclosing(read_log(api, pod, options)) as chunks:
                async for chunk in cursor.skip_delivered(chunks):
                    reconnector.mark_open()
                    yield chunk
            return


async def _has_restarted(
    api: KubernetesClient, pod: ObjectKey, options: Mapping[str, str], since: datetime
) -> bool:
    """Return whether the container's previous instance has logged a line at or after a time.

    The `restartCount` of the pod can be stale after an outage.
    """
    query = {name: options[name] for name in options.keys() & {"container", "timestamps"}}
    chunks = read_log(api, pod, query | {"previous": "true", "tailLines": "1"})
    try:
        match = _TIMESTAMP.match(b"".join([chunk async for chunk in chunks]))
    except Invalid, NotFound:
        return False
    return match is not None and datetime.fromisoformat(match[0].decode().strip()) >= since


class LogCursor:
    """A position in a log: a timestamp, and the received bytes of the lines that have it."""

    def __init__(self, *, keeps_timestamps: bool) -> None:
        self.timestamp = b""
        self._offset = 0
        self._timestamp_max = b""  # Lines of stdout and stderr can be out of order.
        self._keeps_timestamps = keeps_timestamps

    @property
    def since_time(self) -> str:
        """The `sinceTime` of a request that resumes the log, or "" before its first line."""
        last = self.timestamp.decode()
        return last and (datetime.fromisoformat(last) - _LOG_OVERLAP).isoformat()

    async def skip_delivered(self, chunks: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        """Yield the bytes after the position. Timestamps have a fixed width, so they sort."""
        skip, timestamp, rest, is_line_start = self._offset, b"", b"", True
        async for chunk in chunks:
            pieces, rest, output = re.findall(rb".*\n|.+", rest + chunk), b"", []
            for piece in pieces:
                if is_line_start and _TIMESTAMP_START.fullmatch(piece):
                    rest = piece
                    break
                start = 0
                if is_line_start and (match := _TIMESTAMP.match(piece)):
                    timestamp = match[0].strip()
                    start = 0 if self._keeps_timestamps else match.end()
                is_line_start = piece.endswith(b"\n")
                if timestamp != self.timestamp:
                    if skip and timestamp <= self._timestamp_max:
                        continue
                    self.timestamp, self._offset, skip = timestamp, 0, 0
                    self._timestamp_max = max(self._timestamp_max, timestamp)
                output.append(piece[max(start, skip) :])
                self._offset += max(0, len(piece) - skip)
                skip = max(0, skip - len(piece))
            yield b"".join(output)
        yield rest


@dataclass(frozen=True, kw_only=True)
class CommandStreams:
    """The input and output of a command.

    With `terminal_sizes` (columns and lines) it gets a terminal, and all its output is `stdout`.
    """

    stdout: Callable[[bytes], None]
    stderr: Callable[[bytes], None]
    stdin: AsyncIterator[bytes] | None = None
    terminal_sizes: AsyncIterator[tuple[int, int]] | None = None


async def execute_command(
    api: KubernetesClient,
    pod: ObjectKey,
    container: str,
    command: Sequence[str],
    streams: CommandStreams,
) -> int:
    """Run a command in a container, and return its exit code. Raises `DecubeError`."""
    has_tty = streams.terminal_sizes is not None
    outputs = {"stdout": streams.stdout} | ({} if has_tty else {"stderr": streams.stderr})
    inputs = {} if streams.stdin is None else {"stdin": streams.stdin}
    query = [("container", container), *(("command", word) for word in command)]
    query += [(name, "true") for name in (*outputs, *inputs, *["tty"] * has_tty)]
    if streams.terminal_sizes is not None:
        inputs["resize"] = (
            msgspec.json.encode({"Width": columns, "Height": lines})
            async for columns, lines in streams.terminal_sizes
        )
    path = f"{_PODS.path(*pod, 'exec')}?{urlencode(query)}"
    async with _connect(api, path, "v4.channel.k8s.io") as (connection, _):
        opened = {
            name: connection.open_stream({"streamtype": name})
            for name in ("error", *outputs, *inputs)
        }
        senders = [
            asyncio.create_task(_send_chunks(chunks, opened[name]), name=f"exec-{name}")
            for name, chunks in inputs.items()
        ]
        try:
            await run_all(*(_receive_chunks(opened[name], outputs[name]) for name in outputs))
            return _exit_code(await opened["error"].receive_all())
        finally:
            await cancel_and_wait(*senders)


async def _send_chunks(chunks: AsyncIterator[bytes], stream: SpdyStream) -> None:
    with suppress(OSError):  # the receiving side reports a lost connection
        async for chunk in chunks:
            await stream.send(chunk)
        await stream.finish()


async def _receive_chunks(stream: SpdyStream, write: Callable[[bytes], None]) -> None:
    while chunk := await stream.receive():
        write(chunk)


def _exit_code(result: bytes) -> int:
    """Return the exit code in the final `Status` of a command. Raises `DecubeError`."""
    hint = "the command may still run in the container"
    if not result.strip():
        raise Unavailable("the connection was lost before the command ended", hint=hint)
    try:
        status = msgspec.json.decode(result, type=dict)
    except msgspec.DecodeError as error:
        raise unexpected_response("a result that is not a Status") from error
    if status.get("status") == "Success":
        return 0
    if status.get("reason") == "ServiceUnavailable":
        raise Unavailable(str(status.get("message", "")), hint=hint)
    for cause in (status.get("details") or {}).get("causes") or ():
        if cause.get("reason") == "ExitCode":
            return int(cause["message"])
    raise error_from_status(status)


class PortForwarder:
    """Carries any number of TCP connections to the ports of one pod."""

    def __init__(self, connection: SpdyConnection, receiver: asyncio.Task[None]) -> None:
        self._connection = connection
        self._receiver = receiver
        self._request_ids = itertools.count()

    @classmethod
    @asynccontextmanager
    async def open(cls, api: KubernetesClient, pod: ObjectKey) -> AsyncGenerator[PortForwarder]:
        """Connect to a pod. Raises `DecubeError`."""
        async with _connect(api, _PODS.path(*pod, "portforward"), "portforward.k8s.io") as opened:
            yield cls(*opened)

    async def wait_until_closed(self) -> None:
        """Wait until the connection to the pod is lost."""
        await asyncio.wait((self._receiver,))

    async def forward(
        self, port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> str:
        """Relay a local connection until it ends, and return the runtime's error message or ""."""
        headers = {"port": str(port), "requestid": str(next(self._request_ids))}
        errors = self._connection.open_stream({**headers, "streamtype": "error"})
        data = self._connection.open_stream({**headers, "streamtype": "data"})

        async def send() -> None:
            try:
                while chunk := await reader.read(_READ_BYTES):
                    await data.send(chunk)
                await data.finish()
            except OSError:
                data.end()
                errors.end()

        sender = asyncio.create_task(send(), name="port-forward-send")
        try:
            await errors.finish()
            while chunk := await data.receive():
                writer.write(chunk)
                await writer.drain()
            await cancel_and_wait(sender)
            writer.close()
            data.close()  # a runtime can wait for this before it ends the error stream
            return (await errors.receive_all()).decode(errors="replace")
        except OSError:
            return ""  # the local client has disconnected, which is normal
        finally:
            data.close()
            errors.close()
            await cancel_and_wait(sender)


@asynccontextmanager
async def _connect(
    api: KubernetesClient, path: str, protocol: str
) -> AsyncGenerator[tuple[SpdyConnection, asyncio.Task[None]]]:
    """Open a SPDY connection; yield it with the task that receives until it is lost."""
    headers = (*UPGRADE_HEADERS, ("x-stream-protocol-version", protocol))
    async with api.upgrade(Request("POST", path, headers=headers)) as (reader, writer):
        connection = SpdyConnection(reader, writer, is_client=True)
        receiver = asyncio.create_task(connection.wait_until_closed(), name="spdy-receive")
        pinger = asyncio.create_task(_keep_alive(connection), name="spdy-ping")
        try:
            yield connection, receiver
        finally:
            await cancel_and_wait(receiver, pinger)


async def _keep_alive(connection: SpdyConnection) -> None:
    while True:
        await asyncio.sleep(_PING_INTERVAL_S)
        connection.ping()
