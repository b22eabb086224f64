"""Locates container logs on disk, and reads their last lines."""

from __future__ import annotations

import os
from contextlib import suppress
from typing import TYPE_CHECKING, BinaryIO, Final

from decube.containers.logs import parse_log_line
from decube.parts.orchestrator.model.metadata import AnyObject, name_of, namespace_of, uid_of

if TYPE_CHECKING:
    from pathlib import Path

_BLOCK_BYTES: Final = 1 << 16
_MESSAGE_LINES_MAX: Final = 80
_MESSAGE_BYTES_MAX: Final = 2048


def pod_log_directory(pod: AnyObject, log_root: Path) -> Path:
    """Return the directory of a pod's logs, like the kubelet's `BuildPodLogsDirectory`."""
    return log_root / f"{namespace_of(pod)}_{name_of(pod)}_{uid_of(pod)}"


def termination_message_from_log(log: Path) -> str:
    """Return the tail of a log, for `terminationMessagePolicy: FallbackToLogsOnError`."""
    with suppress(FileNotFoundError), log.open("rb") as file:
        file.seek(offset_of_last_lines(file, _MESSAGE_LINES_MAX))
        output = [parse_log_line(line[:-1]) for line in file if line.endswith(b"\n")]
        return b"".join(output)[-_MESSAGE_BYTES_MAX:].decode(errors="replace")
    return ""


def offset_of_last_lines(file: BinaryIO, lines: int | None) -> int:
    """Return the offset at which a file's last `lines` lines start, or 0 if `lines` is None."""
    if lines is None:
        return 0
    end = offset = file.seek(0, os.SEEK_END)
    count = -1  # The last line also ends with a newline.
    while offset > 0:
        size = min(_BLOCK_BYTES, offset)
        offset -= size
        file.seek(offset)
        block = file.read(size)
        index = len(block)
        while (index := block.rfind(b"\n", 0, index)) >= 0:
            count += 1
            if count == lines:
                return offset + index + 1
    return 0 if lines else end
