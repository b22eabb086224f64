"""Serves `kubectl logs` from the CRI log files, like the kubelet's `ReadLogs`."""

from __future__ import annotations

import asyncio
import os
from contextlib import ExitStack, suppress
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import TYPE_CHECKING, BinaryIO, Final, NamedTuple
from urllib.parse import parse_qs

from decube.agent.runtime.logs import offset_of_last_lines, pod_log_directory, rotated_logs
from decube.kit.errors import Invalid, NotFound

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from pathlib import Path

    from decube.agent.pods.context import PodWorkerDependencies
    from decube.agent.streams.connection import ApiServerStreamConnection, PodStreamRequest

_READ_BYTES: Final = 1 << 16
_POLL_INTERVAL_S: Final = 0.1
_SECONDS_END: Final = len("2006-01-02T15:04:05")
_RESPONSE_HEADERS: Final = [("content-type", "text/plain")]


class LogOptions(NamedTuple):
    """The parsed `PodLogOptions` of a request."""

    follow: bool = False
    is_previous: bool = False
    has_timestamps: bool = False
    since: datetime | None = None
    tail_lines: int | None = None
    limit_bytes: int | None = None


def parse_log_options(query: str, now: datetime) -> LogOptions:
    """Parse the query string of a log request. Raises `Invalid`."""
    parameters = {name: values[-1] for name, values in parse_qs(query).items()}

    def parse_integer_parameter(name: str) -> int | None:
        value = parameters.get(name)
        if value is not None and not value.isdecimal():
            raise Invalid(f'{name} is not a number: "{value}"', field=name)
        return None if value is None else int(value)

    since = None
    try:
        if (seconds := parse_integer_parameter("sinceSeconds")) is not None:
            since = now - timedelta(seconds=seconds)
        elif value := parameters.get("sinceTime"):
            since = datetime.fromisoformat(value).astimezone(UTC)
    except (ValueError, OverflowError) as error:
        value = parameters.get("sinceSeconds") or parameters["sinceTime"]
        raise Invalid(
            f'the start of the log is not a time: "{value}"', field="sinceTime"
        ) from error
    truthy = ("true", "1")
    return LogOptions(
        follow=parameters.get("follow") in truthy,
        is_previous=parameters.get("previous") in truthy,
        has_timestamps=parameters.get("timestamps") in truthy,
        since=since,
        tail_lines=parse_integer_parameter("tailLines"),
        limit_bytes=parse_integer_parameter("limitBytes"),
    )


async def stream_container_log(
    request: PodStreamRequest, node: PodWorkerDependencies, connection: ApiServerStreamConnection
) -> None:
    """Send a container's log, and with `follow` its new lines. Raises `DecubeError`."""
    options = parse_log_options(request.query, node.clock.now())
    state = await node.read_pod_runtime_state(request.pod["uid"])
    instance = state.latest_container_instance(request.container)
    # While a container waits for a restart, its latest instance counts as the previous one.
    is_waiting = request.container in node.waiting_reasons.get(request.pod["uid"], ())
    if (
        instance is not None
        and options.is_previous
        and not (is_waiting and instance.state == "exited")
    ):
        instance = state.previous_container_instance(instance)
    if instance is None:
        subject = f'container "{request.container}" in pod "{request.pod["name"]}"'
        qualifier = "previous terminated " if options.is_previous else ""
        raise NotFound(f"{qualifier}{subject} not found")
    directory = pod_log_directory({"metadata": request.pod}, node.config.log_root)
    path = directory / request.container / f"{instance.attempt}.log"

    await connection.send_response_headers(200, _RESPONSE_HEADERS, is_framed=True)
    with suppress(FileNotFoundError):  # The container has not started, or was just removed.
        await _send_log_file(
            path, options, partial(_is_container_running, node, instance.id), connection
        )
    await connection.send_end_of_body_frame()


async def _send_log_file(
    path: Path,
    options: LogOptions,
    is_running: Callable[[], Awaitable[bool]],
    connection: ApiServerStreamConnection,
) -> None:
    formatter, remaining_bytes = LogFormatter(options), options.limit_bytes
    with ExitStack() as files:
        file = files.enter_context(path.open("rb"))
        end = file.seek(0, os.SEEK_END)  # Without `follow`, later lines are not part of the log.
        file.seek(offset_of_last_lines(file, options.tail_lines, end))
        number = max(rotated_logs(path), default=0) + 1  # The open file gets it when rotated.
        partial_line, is_done = b"", False
        while True:
            data = file.read(_READ_BYTES if options.follow else min(_READ_BYTES, end - file.tell()))
            *lines, partial_line = (partial_line + data).split(b"\n")
            output = formatter.format(lines)
            if remaining_bytes is not None:
                output = output[:remaining_bytes]
                remaining_bytes -= len(output)
            if output:
                await connection.send_response_bytes(output)
            if remaining_bytes == 0 or (not data and (is_done or not options.follow)):
                return
            if not data:
                if _is_log_rotated_and_fully_read(file, path):
                    files.close()
                    # A slow reader can be several rotations behind.
                    later = (entry for entry in rotated_logs(path).items() if entry[0] > number)
                    number, next_path = next(later, (number + 1, path))
                    file = files.enter_context(next_path.open("rb"))
                    continue
                is_done = connection.is_closed or not await is_running()
                await asyncio.sleep(0 if is_done else _POLL_INTERVAL_S)


async def _is_container_running(node: PodWorkerDependencies, container_id: str) -> bool:
    try:
        return await node.runtime.get_container_exit(container_id) is None
    except NotFound:
        return False


def _is_log_rotated_and_fully_read(file: BinaryIO, path: Path) -> bool:
    """Return whether a log was rotated, and the open file has been read to its end."""
    with suppress(FileNotFoundError):  # The new file may not exist yet.
        new, old = path.stat(), os.fstat(file.fileno())
        return new.st_ino != old.st_ino and file.tell() >= old.st_size
    return False


class LogFormatter:
    """Converts the lines of a CRI log file to the output of `kubectl logs`.

    The runtime splits a long line into several, of which only the first gets a timestamp.
    """

    def __init__(self, options: LogOptions) -> None:
        self._options = options
        self._is_within_line = False

    def format(self, lines: list[bytes]) -> bytes:
        """Return the output for the next lines of the file."""
        options, output = self._options, []
        for line in lines:
            timestamp, _, tag, text = line.split(b" ", 3)
            # The runtime writes timestamps in the host's time zone.
            if options.since and datetime.fromisoformat(timestamp.decode()) < options.since:
                continue
            if options.has_timestamps and not self._is_within_line:
                output.append(_pad_timestamp_to_nanoseconds(timestamp) + b" ")
            self._is_within_line = tag.startswith(b"P")
            output.append(text if self._is_within_line else text + b"\n")
        return b"".join(output)


def _pad_timestamp_to_nanoseconds(timestamp: bytes) -> bytes:
    """Pad a log timestamp's fraction to nine digits, so that timestamps sort as text."""
    seconds, rest = timestamp[:_SECONDS_END], timestamp[_SECONDS_END:].removeprefix(b".")
    zone = rest.lstrip(b"0123456789")
    return seconds + b"." + rest.removesuffix(zone).ljust(9, b"0") + zone
