"""Detects that the local member's data is corrupt.

etcd then exits on every start. A port in use, a full disk or a wrong flag also make it exit, but
its last log lines tell these cases apart.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

import structlog

from decube.kit.errors import DecubeError
from decube.parts.etcd_clusters.upkeep.state import reason_to_keep_data

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.parts.etcd_clusters.context import ManagerContext

TRIES: Final = 3
_log = structlog.get_logger("decube.cluster")
# etcd panics on inconsistent data, with many different messages, and verifies its WAL checksums.
_CORRUPTION: Final = re.compile(
    r"^panic: |^fatal error: fault|crc mismatch|invalid database|snapshot file doesn't exist"
    r"|file not found|unexpected EOF",
)
_OTHER_FAILURE: Final = re.compile(
    r"no space left|address already in use|permission denied|read-only file system"
    r"|too many open files|cannot allocate memory|out of memory|flag provided but not defined"
    r"|invalid downgrade|cluster version",
    re.IGNORECASE,
)


def indicates_corruption(log_lines: Iterable[str]) -> bool:
    """Return whether etcd's last log lines show that it exited because of corrupt data."""
    lines = list(log_lines)
    return any(map(_CORRUPTION.search, lines)) and not any(map(_OTHER_FAILURE.search, lines))


class CorruptionDetector:
    """Counts etcd starts that failed on corrupt data. `waits_for` is why the data is kept."""

    def __init__(self, context: ManagerContext) -> None:
        self._context = context
        self._failures = 0
        self.waits_for = ""

    def record_exit(self, log_lines: Iterable[str], *, has_responded: bool) -> None:
        """Record an exit of etcd. An exit after etcd has responded does not count as corruption."""
        self._failures = (
            0 if has_responded or not indicates_corruption(log_lines) else self._failures + 1
        )
        if not self._failures:
            self.waits_for = ""

    async def should_replace_data(self) -> bool:
        """Return whether the data is corrupt, and the other members can safely replace it."""
        if self._failures < TRIES:
            return False
        try:
            reason = await reason_to_keep_data(self._context)
        except DecubeError as error:
            reason = error.message
        if reason:
            reason = f"the data is damaged, but stays: {reason}"
            if reason != self.waits_for:
                _log.error(reason)
        else:
            self._failures = 0
        self.waits_for = reason
        return not reason
