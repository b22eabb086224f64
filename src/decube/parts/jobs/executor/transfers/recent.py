"""Remembers the latest outputs and lists of files, to repeat them after a rollback of the store."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

if TYPE_CHECKING:
    from decube.parts.jobs.protocol import Artifacts

BYTES_MAX: Final = 256 << 10
"""All of them must fit into one registration, with the results."""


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
