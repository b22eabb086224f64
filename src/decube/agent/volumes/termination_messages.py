"""The termination messages of containers: a file for each instance, or the tail of its log."""

from __future__ import annotations

import os
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.agent.runtime.logs import offset_of_last_lines
from decube.cri.logs import parse_log_line
from decube.kit.presence import path_exists

if TYPE_CHECKING:
    from pathlib import Path

_FILE_BYTES_MAX: Final = 4096
_LOG_BYTES_MAX: Final = 2048
_LOG_LINES_MAX: Final = 80


def create_termination_message_file(pod_directory: Path, container: str, attempt: int) -> Path:
    """Create the empty file that a container instance has at its `terminationMessagePath`."""
    # `lastState` needs only the previous one.
    _termination_message_path(pod_directory, container, attempt - 2).unlink(missing_ok=True)
    path = _termination_message_path(pod_directory, container, attempt)
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(b"")
    path.chmod(0o666)
    return path


def termination_message_from_file(pod_directory: Path, container: str, attempt: int) -> str:
    """Return the last 4 KiB of a container instance's `terminationMessagePath`."""
    path = _termination_message_path(pod_directory, container, attempt)
    if not path_exists(path):  # The instances of earlier releases share one file.
        path = path.with_name(container)
    with suppress(FileNotFoundError), path.open("rb") as file:
        file.seek(max(0, file.seek(0, os.SEEK_END) - _FILE_BYTES_MAX))
        return file.read(_FILE_BYTES_MAX).decode(errors="replace")
    return ""


def termination_message_from_log(log: Path) -> str:
    """Return the tail of a log, for `terminationMessagePolicy: FallbackToLogsOnError`."""
    with suppress(FileNotFoundError), log.open("rb") as file:
        file.seek(offset_of_last_lines(file, _LOG_LINES_MAX))
        output = [parse_log_line(line[:-1]) for line in file if line.endswith(b"\n")]
        return b"".join(output)[-_LOG_BYTES_MAX:].decode(errors="replace")
    return ""


def _termination_message_path(pod_directory: Path, container: str, attempt: int) -> Path:
    return pod_directory / "messages" / f"{container}.{attempt}"
