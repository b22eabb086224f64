"""Runs subprocesses."""

from __future__ import annotations

import asyncio
import ctypes
import sys
from asyncio.subprocess import DEVNULL, PIPE
from typing import TYPE_CHECKING, Final

from decube.kit.errors import Unavailable

if TYPE_CHECKING:
    from collections.abc import Callable
    from signal import Signals

_PR_SET_PDEATHSIG: Final = 1
_REASON_MAX: Final = 500


async def run_program(*command: str, text: str = "") -> str:
    """Run a command with `text` on stdin, and return its stdout. Raises `Unavailable`."""
    try:
        process = await asyncio.create_subprocess_exec(
            *command, stdin=PIPE if text else DEVNULL, stdout=PIPE, stderr=PIPE
        )
    except OSError as error:
        raise Unavailable(f"cannot run {command[0]}: {error.strerror}") from error
    try:
        output, stderr = await process.communicate(text.encode() if text else None)
    except RuntimeError as error:
        # uvloop says this if the program ends before it has read everything.
        await process.wait()
        raise Unavailable(f"{command[0]} did not read its input") from error
    if process.returncode:
        reason = stderr.decode(errors="replace").strip()[:_REASON_MAX]
        raise Unavailable(f"{command[0]} failed: {reason}")
    return output.decode(errors="replace")


def parent_death_signal(signal: Signals) -> Callable[[], object] | None:
    """Return a `preexec_fn` that has Linux signal the child when this process exits."""
    if sys.platform != "linux":
        return None
    prctl = ctypes.CDLL(None).prctl
    return lambda: prctl(_PR_SET_PDEATHSIG, signal)
