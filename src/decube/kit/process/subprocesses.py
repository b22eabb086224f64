"""Runs subprocesses."""

from __future__ import annotations

import asyncio
import sys
from asyncio.subprocess import DEVNULL, PIPE
from functools import partial
from typing import TYPE_CHECKING, Final

from decube.kit.errors import Unavailable
from decube.kit.process.libc import LIBC

if TYPE_CHECKING:
    from collections.abc import Callable
    from signal import Signals

_PR_SET_PDEATHSIG: Final = 1
_PR_SET_THP_DISABLE: Final = 41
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
    return _prctl_in_child(_PR_SET_PDEATHSIG, signal)


def default_huge_pages() -> Callable[[], object] | None:
    """Return a `preexec_fn` that gives the child the system's setting of transparent huge pages.

    A process with an embedded store disables them, which all its descendants would inherit.
    """
    return _prctl_in_child(_PR_SET_THP_DISABLE, 0)


def _prctl_in_child(option: int, value: int) -> Callable[[], object] | None:
    return partial(LIBC.prctl, option, value, 0, 0, 0) if sys.platform == "linux" else None
