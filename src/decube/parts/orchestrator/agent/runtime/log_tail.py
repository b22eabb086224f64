"""The last lines of a container's log."""

from __future__ import annotations

import os
from contextlib import suppress
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from pathlib import Path
    from typing import BinaryIO

_BYTES: Final = 1 << 16
_LINES_OF_MESSAGE: Final = 80
_MESSAGE_BYTES_MAX: Final = 2048


def last_words(log: Path) -> str:
    """Return the end of a log as the message of a container that left none."""
    with suppress(FileNotFoundError), log.open("rb") as file:
        file.seek(start_of(file, _LINES_OF_MESSAGE))
        texts = [line.split(b" ", 3)[3] for line in file if line.count(b" ") > 2]  # noqa: PLR2004
        return b"".join(texts)[-_MESSAGE_BYTES_MAX:].decode(errors="replace")
    return ""


def start_of(file: BinaryIO, lines: int | None) -> int:
    """Return where the last lines of a file begin."""
    if lines is None:
        return 0
    end = at = file.seek(0, os.SEEK_END)
    found = -1  # the last line ends with a line break, too
    while at > 0:
        size = min(_BYTES, at)
        at -= size
        file.seek(at)
        block = file.read(size)
        place = len(block)
        while (place := block.rfind(b"\n", 0, place)) >= 0:
            found += 1
            if found == lines:
                return at + place + 1
    return 0 if lines else end
