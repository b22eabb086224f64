"""Connects this process's terminal to a remote program: raw input, and the window size."""

import asyncio
import os
import shutil
import signal
import sys
from collections.abc import AsyncGenerator, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from functools import partial
from typing import Final

from decube.cli.terminal.windows_console import raw_console
from decube.kit.tasks import run_in_network_thread

_READ_BYTES: Final = 1 << 16
_SIZE_POLL_S: Final = 0.25
"""Windows has no signal for a new size. kubectl asks as often."""


def raw_terminal() -> AbstractContextManager[None]:
    """Pass all keys on unchanged, including Ctrl-C."""
    return _raw_unix_terminal() if hasattr(signal, "SIGWINCH") else raw_console()


@contextmanager
def _raw_unix_terminal() -> Iterator[None]:
    """Set the raw mode. The terminal is also restored at SIGTERM."""
    import termios
    import tty

    terminal = sys.stdin.fileno()
    saved = termios.tcgetattr(terminal)

    def restore() -> None:
        signal.signal(signal.SIGTERM, previous_handler)
        with suppress(termios.error):  # the terminal was closed
            termios.tcsetattr(terminal, termios.TCSADRAIN, saved)

    def restore_and_terminate(number: int, _frame: object) -> None:
        restore()
        signal.raise_signal(number)

    previous_handler = signal.signal(signal.SIGTERM, restore_and_terminate)
    try:
        tty.setraw(terminal, termios.TCSANOW)  # keeps what was typed ahead
        yield
    finally:
        restore()


async def read_input_chunks() -> AsyncGenerator[bytes]:
    """Yield standard input as it arrives, until it ends or cannot be read."""
    if getattr(sys, "stdin", None) is None:
        return
    # A thread, because files cannot be polled, and O_NONBLOCK would also affect the user's shell.
    read = partial(os.read, sys.stdin.fileno(), _READ_BYTES)
    if sys.platform == "win32":  # only this gives the keys of a console in UTF-8
        read = partial(sys.stdin.buffer.raw.read, _READ_BYTES)
    with suppress(OSError):
        while chunk := await run_in_network_thread(read):
            yield chunk


async def watch_terminal_size() -> AsyncGenerator[tuple[int, int]]:
    """Yield the columns and lines of the terminal, now and after each change."""
    if not hasattr(signal, "SIGWINCH"):
        previous = None
        while True:
            if (size := shutil.get_terminal_size()) != previous:
                previous = size
                yield size.columns, size.lines
            await asyncio.sleep(_SIZE_POLL_S)
    loop, is_changed = asyncio.get_running_loop(), asyncio.Event()
    loop.add_signal_handler(signal.SIGWINCH, is_changed.set)
    try:
        while True:
            is_changed.clear()
            size = os.get_terminal_size(sys.stdin.fileno())
            yield size.columns, size.lines
            await is_changed.wait()
    finally:
        loop.remove_signal_handler(signal.SIGWINCH)
