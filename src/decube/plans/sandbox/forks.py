"""Forks of a sandbox, and the limits that each process enforces on itself."""

from __future__ import annotations

import gc
import math
import os
import resource
import signal
import sys
import traceback
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.clock import SystemClock
from decube.plans.process import OUT_OF_MEMORY_EXIT_CODE

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.plans.types import SandboxLimits


_RSS_UNIT_BYTES: Final = 1 if sys.platform == "darwin" else 1024
_ORPHAN_MARGIN_S: Final = 2
_NICENESS: Final = 10


class ForkFailed(Exception):
    """A fork has raised an exception, or was killed."""


class ProcessLimits:
    """Ends this process when it is too large, or outlives the server that should have ended it."""

    def __init__(self, limits: SandboxLimits) -> None:
        self._memory_bytes = limits.memory_bytes
        self._deadline_s = SystemClock.monotonic_s() + limits.time_s + _ORPHAN_MARGIN_S
        os.nice(_NICENESS)
        self._set_alarm()
        os.register_at_fork(after_in_child=self._set_alarm)

    def _set_alarm(self) -> None:
        signal.alarm(max(1, math.ceil(self._deadline_s - SystemClock.monotonic_s())))

    def check_memory(self) -> None:
        """Exit at the limit. Controllers would catch the `MemoryError` of an rlimit, and go on."""
        if _resident_bytes() > self._memory_bytes:
            os._exit(OUT_OF_MEMORY_EXIT_CODE)


def _resident_bytes() -> int:
    try:
        return int(Path("/proc/self/statm").read_bytes().split()[1]) * resource.getpagesize()
    except OSError:  # On Linux, this peak would include the server's from before the `exec`.
        return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * _RSS_UNIT_BYTES


def run_in_fork[T](work: Callable[[], T], result_type: type[T]) -> T:
    """Call a function in a copy of this process, and return its result. Raises `ForkFailed`."""
    reading, writing = os.pipe()
    gc.freeze()  # A collection would copy every page.
    if not (pid := os.fork()):
        try:
            output, exit_code = msgspec.msgpack.encode(work()), 0
        except BaseException as error:  # noqa: BLE001 - it must not return into the parent's code
            output, exit_code = describe_failure(error).encode(), 1
        with os.fdopen(writing, "wb") as pipe:
            pipe.write(output)
        os._exit(exit_code)
    os.close(writing)
    with os.fdopen(reading, "rb") as pipe:
        output = pipe.read()
    exit_code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
    if exit_code in (OUT_OF_MEMORY_EXIT_CODE, -signal.SIGKILL):
        os._exit(OUT_OF_MEMORY_EXIT_CODE)
    if exit_code:
        raise ForkFailed(output.decode() or f"exit code {exit_code}")
    return msgspec.msgpack.decode(output, type=result_type)


def describe_failure(error: BaseException) -> str:
    """Name an exception and its line. Its text could tell of objects that the user may not read."""
    traceback.print_exception(error)
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    if isinstance(error, ForkFailed):
        return str(error)
    frame = traceback.extract_tb(error.__traceback__)[-1]
    return f"{type(error).__name__} in {Path(frame.filename).name}, line {frame.lineno}"
