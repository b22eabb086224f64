"""Remembers what the latest runs have produced.

Outputs and lists of files are repeated after a rollback of the store. The content of small files
spares the next step on this executor a download.
"""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING, Final

import msgspec

if TYPE_CHECKING:
    from decube.jobs.protocol import Artifacts

BYTES_MAX: Final = 256 << 10
"""All of them must fit into one registration, with the results."""
SMALL_FILE_BYTES_MAX: Final = 64 << 10
_SMALL_FILES_MAX: Final = 16


class RecentArtifacts:
    """The artifacts that a server has accepted. The oldest ones make room for new ones."""

    def __init__(self) -> None:
        self._entries: dict[str, tuple[Artifacts, int]] = {}
        self._size_bytes = 0

    def add(self, run: str, artifacts: Artifacts) -> None:
        """Remember the artifacts of a run, instead of those of its earlier attempt."""
        if run in self._entries:
            self._remove(run)
        size_bytes = len(msgspec.json.encode({run: artifacts}))
        self._entries[run] = (artifacts, size_bytes)
        self._size_bytes += size_bytes
        while self._size_bytes > BYTES_MAX:
            self._remove(next(iter(self._entries)))

    def by_run(self) -> dict[str, Artifacts]:
        """Return all remembered artifacts."""
        return {run: artifacts for run, (artifacts, _) in self._entries.items()}

    def _remove(self, run: str) -> None:
        self._size_bytes -= self._entries.pop(run)[1]


class RecentFiles:
    """The content of the latest small result files, by run and SHA-256. It is thread-safe.

    Another executor can list any digest as its result, so a digest alone must find nothing.
    """

    def __init__(self) -> None:
        self._contents: dict[tuple[str, str], bytes] = {}
        self._lock = threading.Lock()

    def add(self, run: str, sha256: str, content: bytes) -> None:
        """Remember a file instead of the oldest one."""
        with self._lock:
            self._contents[run, sha256] = content
            if len(self._contents) > _SMALL_FILES_MAX:
                del self._contents[next(iter(self._contents))]

    def get(self, run: str, sha256: str) -> bytes | None:
        """Return the content of a result, or None if it must be downloaded."""
        with self._lock:
            return self._contents.get((run, sha256))
