"""Hides the data directory of a server from a command, as if that ran on another machine.

A mount namespace would need root and a process for each command. An audit hook also works in the
process of the test, and in the forks of `fork_server.py`. A cold start has no hook.
"""

from __future__ import annotations

import errno
import os
import sys
from contextlib import contextmanager
from contextvars import ContextVar
from functools import cache
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterator

VARIABLE: Final = "TEST_HIDDEN_DIRECTORY"
_PATH_POSITIONS: Final = {"open": 0, "os.listdir": 0, "os.scandir": 0, "socket.connect": 1}
_hidden: ContextVar[str] = ContextVar("hidden", default="")


@contextmanager
def hiding_directory() -> Iterator[None]:
    """Let the directory that `VARIABLE` names, if any, be missing for the code in a block."""
    if directory := os.environ.get(VARIABLE, ""):
        _install_hook()
    previous = _hidden.set(directory)
    try:
        yield
    finally:
        _hidden.reset(previous)


@cache
def _install_hook() -> None:
    sys.addaudithook(_reject_hidden_path)


def _reject_hidden_path(event: str, arguments: tuple[object, ...]) -> None:
    if event not in _PATH_POSITIONS or not (directory := _hidden.get()):
        return
    path = arguments[_PATH_POSITIONS[event]]
    is_path = isinstance(path, str | bytes | os.PathLike)
    if is_path and f"{os.fsdecode(path)}/".startswith(f"{directory}/"):
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)
