"""Sends the log of a container, also while it grows."""

from __future__ import annotations

import asyncio
import os
from contextlib import ExitStack, suppress
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import parse_qs

from decube.kit.errors import Invalid, NotFound
from decube.parts.orchestrator.agent.runtime.logs import log_directory, tail_offset

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path
    from typing import BinaryIO

    from decube.parts.orchestrator.agent.pods.context import NodeContext
    from decube.parts.orchestrator.agent.streams.connection import Upstream
    from decube.parts.orchestrator.agent.streams.server import Task

_BYTES: Final = 1 << 16
_POLL_S: Final = 0.1
_PLAIN: Final = [("content-type", "text/plain")]


class Wanted(NamedTuple):
    """Which part of a log a client wants, and whether with times."""

    follows: bool = False
    is_previous: bool = False
    has_times: bool = False
    since: datetime | None = None
    lines: int | None = None
    bytes_max: int | None = None


def read_wanted(query: str, now: datetime) -> Wanted:
    """Read the parameters of a request. Raises `Invalid`."""
    found = {name: values[-1] for name, values in parse_qs(query).items()}

    def number(name: str) -> int | None:
        text = found.get(name)
        if text is not None and not text.isdecimal():
            raise Invalid(f'{name} is not a number: "{text}"', field=name)
        return None if text is None else int(text)

    since = None
    try:
        if (seconds := number("sinceSeconds")) is not None:
            since = now - timedelta(seconds=seconds)
        elif text := found.get("sinceTime"):
            since = datetime.fromisoformat(text).astimezone(UTC)
    except (ValueError, OverflowError) as error:
        text = found.get("sinceSeconds") or found["sinceTime"]
        raise Invalid(f'the start of the log is not a time: "{text}"', field="sinceTime") from error
    true = ("true", "1")
    return Wanted(
        follows=found.get("follow") in true,
        is_previous=found.get("previous") in true,
        has_times=found.get("timestamps") in true,
        since=since,
        lines=number("tailLines"),
        bytes_max=number("limitBytes"),
    )


async def send_log(task: Task, node: NodeContext, upstream: Upstream) -> None:
    """Send a log. Raises `DecubeError`."""
    wanted = read_wanted(task.query, node.clock.now())
    runs = await node.runtime_state(task.pod["uid"])
    run = runs.latest(task.container)
    # While a container waits for its next run, the latest one is the previous one.
    is_waiting = task.container in node.waiting_reasons.get(task.pod["uid"], ())
    if run is not None and wanted.is_previous and not (is_waiting and run.state == "exited"):
        run = runs.previous(run)
    if run is None:
        place = f'container "{task.container}" in pod "{task.pod["name"]}"'
        what = "previous terminated " if wanted.is_previous else ""
        raise NotFound(f"{what}{place} not found")
    directory = log_directory({"metadata": task.pod}, node.config.log_root)
    path = directory / task.container / f"{run.attempt}.log"

    await upstream.begin(200, _PLAIN)
    left = wanted.bytes_max
    with ExitStack() as files:
        file = files.enter_context(path.open("rb"))
        file.seek(tail_offset(file, wanted.lines))
        rest, has_ended = b"", False
        while True:
            data = file.read(_BYTES)
            *lines, rest = (rest + data).split(b"\n")
            text = b"".join(shown(lines, wanted))
            if left is not None:
                text, left = text[:left], left - len(text[:left])
            if text:
                await upstream.send(text)
            if left == 0 or (not data and (has_ended or not wanted.follows)):
                return
            if not data:
                if _is_rotated(file, path):
                    files.close()
                    file = files.enter_context(path.open("rb"))
                    continue
                has_ended = upstream.is_closed or not await _is_running(node, run.id)
                await asyncio.sleep(0 if has_ended else _POLL_S)


async def _is_running(node: NodeContext, run_id: str) -> bool:
    try:
        return await node.runtime.exit_of(run_id) is None
    except NotFound:
        return False


def _is_rotated(file: BinaryIO, path: Path) -> bool:
    """Return whether the runtime has begun a new file, and nothing is left in the old one."""
    with suppress(FileNotFoundError):  # It is renamed before that.
        new, old = path.stat(), os.fstat(file.fileno())
        return new.st_ino != old.st_ino and file.tell() >= old.st_size
    return False


def shown(lines: list[bytes], wanted: Wanted) -> Iterator[bytes]:
    """Return the texts of lines in a log file: `TIME STREAM TAG TEXT`."""
    for line in lines:
        time, _, tag, text = line.split(b" ", 3)
        # The runtime writes the time of the machine's zone.
        if wanted.since and datetime.fromisoformat(time.decode()) < wanted.since:
            continue
        start = time + b" " if wanted.has_times else b""
        yield start + text + (b"" if tag.startswith(b"P") else b"\n")
