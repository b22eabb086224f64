"""Runs a child process and captures a bounded amount of its output.

Threads read the output. asyncio's subprocesses would wait forever for a killed process if one of
its children still holds the pipe open.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import subprocess
from collections import deque
from functools import partial
from typing import IO, TYPE_CHECKING, Final, NamedTuple, cast

from decube.kit.tasks import run_in_network_thread

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

_REASON_LENGTH_MAX: Final = 500


class ProcessResult(NamedTuple):
    """The exit code and stdout of a process. `reason` is the last line of its stderr."""

    exit_code: int
    output: bytes
    reason: str


async def run(
    command: Sequence[str], environment: Mapping[str, str], *, output_bytes_max: int
) -> ProcessResult:
    """Run a program without a shell, and capture its output. Raises `OSError` if it cannot start.

    A program that exceeds the output limit is killed, and one byte more than the limit is returned.
    On cancellation, its whole process group is killed.
    """
    process = subprocess.Popen(  # noqa: ASYNC220, S603 - the start is short; a program of the settings
        command,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        env=environment,
        start_new_session=True,
    )
    try:
        (exit_code, output), reason = await asyncio.gather(
            run_in_network_thread(partial(_read_output_and_wait, process, output_bytes_max + 1)),
            run_in_network_thread(partial(_last_stderr_line, process)),
        )
    except asyncio.CancelledError:
        _kill_process_group(process)
        raise
    return ProcessResult(exit_code, output, reason)


def _read_output_and_wait(process: subprocess.Popen[bytes], size: int) -> tuple[int, bytes]:
    """Read up to `size` bytes of stdout and wait for the exit. Kills a process that writes more."""
    with cast(IO[bytes], process.stdout) as stream:
        output = stream.read(size)
        if len(output) == size:
            _kill_process_group(process)
    return process.wait(), output


def _last_stderr_line(process: subprocess.Popen[bytes]) -> str:
    with cast(IO[bytes], process.stderr) as stream:
        pieces = deque(iter(partial(stream.read, _REASON_LENGTH_MAX), b""), maxlen=2)
    lines = b"".join(pieces).decode(errors="replace").splitlines()
    last = next((line.strip() for line in reversed(lines) if line.strip()), "")
    return last[-_REASON_LENGTH_MAX:]


def _kill_process_group(process: subprocess.Popen[bytes]) -> None:
    """Kill a process and its whole process group."""
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
