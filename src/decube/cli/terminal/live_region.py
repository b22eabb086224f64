"""Lines at the bottom of a terminal that are redrawn in place, while other output scrolls above."""

import os
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Final, TextIO

_SIZE_DEFAULT: Final = os.terminal_size((80, 24))


def can_redraw(output: TextIO) -> bool:
    """Return whether a stream is a terminal that moves its cursor."""
    return output.isatty() and os.environ.get("TERM") != "dumb"


class LiveRegion:
    """The redrawn lines of a terminal. Until `show` is called, it only serializes other output."""

    def __init__(self, output: TextIO) -> None:
        self._output = output
        self._lock = threading.Lock()
        self._lines: Sequence[str] = ()

    def size(self) -> os.terminal_size:
        """Return the largest region: longer lines would wrap, and more would scroll away."""
        columns, lines = os.get_terminal_size(self._output.fileno())
        return os.terminal_size(
            ((columns or _SIZE_DEFAULT.columns) - 1, (lines or _SIZE_DEFAULT.lines) - 1)
        )

    def show(self, lines: Sequence[str]) -> None:
        """Replace the lines. They must fit into `size`, unless they are the last."""
        with self._lock:
            if lines != self._lines:
                erase, self._lines = self._erase_sequence(), lines
                self._write(erase + self._text())

    def close(self) -> None:
        """Leave the lines on the screen, and block all threads that still want to write.

        Python aborts if a daemon thread is writing to standard output as it exits.
        """
        self._lock.acquire()

    @contextmanager
    def suspended(self) -> Iterator[None]:
        """Remove the region while one thread writes whole lines to the terminal."""
        with self._lock:
            self._write(self._erase_sequence())
            try:
                yield
            finally:
                self._write(self._text())

    def _erase_sequence(self) -> str:
        return f"\r\x1b[{len(self._lines)}A\x1b[J" if self._lines else ""

    def _text(self) -> str:
        return "".join(f"{line}\n" for line in self._lines)

    def _write(self, text: str) -> None:
        self._output.write(text)
        self._output.flush()
