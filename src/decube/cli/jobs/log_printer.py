r"""Prints the output of jobs: unchanged to files and pipes, and without harm to terminals.

A terminal gets colours, line ends and what progress bars need. Other control characters could set
its title, answer questions to it as if typed, or hide text. They are shown as `\x1b`, like bytes
that are not UTF-8.
"""

import codecs
import re
from typing import Final, TextIO

_COLOUR_RESET: Final = "\x1b[0m"
_COLOUR_OR_CONTROL: Final = re.compile(
    r"(\x1b\[[0-9;:]{0,64}m)|[\x00-\x07\x0b\x0c\x0e-\x1f\x7f-\x9f]"
)
_UNFINISHED: Final = re.compile(r"\x1b(\[[0-9;:]{0,64})?\Z")


class LogPrinter:
    """Writes pieces of a log to stdout or stderr."""

    def __init__(self, output: TextIO) -> None:
        self._output = output
        self._is_terminal = output.isatty()
        self._text = TerminalText()

    def write(self, piece: bytes) -> None:
        """Write the next bytes at once."""
        if self._is_terminal:
            self._output.write(self._text.next(piece))
        else:
            self._output.buffer.write(piece)
        self._output.flush()

    def end(self) -> None:
        """Write what was incomplete, and end colours."""
        if self._is_terminal:
            self._output.write(self._text.end())
            self._output.flush()


class TerminalText:
    """Turns the bytes of a log into harmless text."""

    def __init__(self) -> None:
        self._decoder = codecs.getincrementaldecoder("utf-8")("backslashreplace")
        self._unfinished = ""
        self._has_colours = False

    def next(self, piece: bytes) -> str:
        """Return text without characters and sequences that are not complete yet."""
        text = self._unfinished + self._decoder.decode(piece)
        unfinished = _UNFINISHED.search(text)
        self._unfinished = unfinished[0] if unfinished else ""
        return self._shown(text.removesuffix(self._unfinished))

    def end(self) -> str:
        """Return the rest."""
        rest = self._shown(self._unfinished + self._decoder.decode(b"", final=True))
        return rest + (_COLOUR_RESET if self._has_colours else "")

    def _shown(self, text: str) -> str:
        return _COLOUR_OR_CONTROL.sub(self._shown_control, text)

    def _shown_control(self, found: re.Match[str]) -> str:
        if found[1]:
            self._has_colours = True
            return found[1]
        return f"\\x{ord(found[0]):02x}"
