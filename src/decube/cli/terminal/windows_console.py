"""The raw mode of a Windows console, in which it behaves like a terminal of Unix."""

import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Final

_PROCESSED_LINE_AND_ECHO_INPUT: Final = 0x1 | 0x2 | 0x4
_VIRTUAL_TERMINAL_INPUT: Final = 0x200
_VIRTUAL_TERMINAL_PROCESSING: Final = 0x4


@contextmanager
def raw_console() -> Iterator[None]:
    """Pass keys on as escape sequences, and interpret those of the output. Only on Windows."""
    with ExitStack() as restore:
        _change_mode(restore, 0, _VIRTUAL_TERMINAL_INPUT, _PROCESSED_LINE_AND_ECHO_INPUT)
        _change_mode(restore, 1, _VIRTUAL_TERMINAL_PROCESSING, 0)
        yield


def _change_mode(restore: ExitStack, descriptor: int, added: int, removed: int) -> None:
    if sys.platform == "win32":
        import ctypes
        import msvcrt
        from ctypes import wintypes

        kernel = ctypes.windll.kernel32
        handle, mode = wintypes.HANDLE(msvcrt.get_osfhandle(descriptor)), wintypes.DWORD()
        if kernel.GetConsoleMode(handle, ctypes.byref(mode)):  # fails for a file or a pipe
            kernel.SetConsoleMode(handle, mode.value & ~removed | added)
            restore.callback(kernel.SetConsoleMode, handle, mode.value)
