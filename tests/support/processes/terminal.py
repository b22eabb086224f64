"""A program in a terminal of its own, as a person uses it."""

from __future__ import annotations

import re
import shlex
import subprocess
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence
    from pathlib import Path

_CONTROL: Final = re.compile(rb"\x1b\[[0-9;?]*[A-Za-z]|\x1b[()][A-Z0-9]|\x1b.")


class Terminal:
    """What a program has written to its terminal, and its keyboard."""

    def __init__(self, process: subprocess.Popen[bytes], output: Path) -> None:
        self._process = process
        self._output = output
        self._read = 0

    def press(self, keys: str) -> None:
        """Press keys, and forget what was shown before."""
        self._read = self._output.stat().st_size
        assert self._process.stdin is not None
        self._process.stdin.write(keys.encode())
        self._process.stdin.flush()

    def text(self) -> str:
        """Return what was shown since the last key, without colours and positions."""
        shown = self._output.read_bytes()[self._read :]
        return _CONTROL.sub(b"", shown).decode(errors="replace")


@contextmanager
def terminal(
    command: Sequence[str], environment: Mapping[str, str], output: Path
) -> Iterator[Terminal]:
    """Run a program in a terminal with 50 lines, and end it."""
    output.touch()
    line = f"stty rows 50 cols 160; exec {shlex.join(command)}"
    with subprocess.Popen(
        ["script", "--quiet", "--flush", "--command", line, str(output)],
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        env={**environment, "TERM": "xterm-256color", "SHELL": "/bin/sh"},
    ) as process:
        try:
            yield Terminal(process, output)
        finally:
            process.terminate()
            process.wait(timeout=30)
