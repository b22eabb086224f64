"""Runs other programs."""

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
    """Run a program with a text as its input, and return its output. Raises `Unavailable`."""
    try:
        process = await asyncio.create_subprocess_exec(
            *command, stdin=PIPE if text else DEVNULL, stdout=PIPE, stderr=PIPE
        )
    except OSError as error:
        raise Unavailable(f"cannot run {command[0]}: {error.strerror}") from error
    try:
        output, problem = await process.communicate(text.encode() if text else None)
    except RuntimeError as error:
        # uvloop says this if the program ends before it has read everything.
        await process.wait()
        raise Unavailable(f"{command[0]} did not read its input") from error
    if process.returncode:
        reason = problem.decode(errors="replace").strip()[:_REASON_MAX]
        raise Unavailable(f"{command[0]} failed: {reason}")
    return output.decode(errors="replace")


def signal_at_parent_end(number: Signals) -> Callable[[], object] | None:
    """Return a function for a new process: Linux then signals it when this one ends."""
    if sys.platform != "linux":
        return None
    prctl = ctypes.CDLL(None).prctl
    return lambda: prctl(_PR_SET_PDEATHSIG, number)
