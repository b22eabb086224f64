"""The limits of anonymous snapshots: those that a client without credentials makes in guarded mode.

Backup scripts of earlier releases send no token, and nothing tells them from a stranger. So such a
snapshot displaces no other, except anonymous ones after a retention that the owner has chosen.
Without room, the new one is rejected. See docs/internals/design/0052.
"""

from __future__ import annotations

import asyncio
import math
import shutil
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from typing import TYPE_CHECKING, Final

from decube.access.guarded_mode import ACCEPTS
from decube.kit.errors import Unauthenticated

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from decube.snapshots.manifest import Manifest

REMEDY: Final = (
    "let the client send a token of `decube access tokens create`, or delete old anonymous "
    "snapshots as the owner of the server"
)
_RESERVE_BYTES: Final = 512 << 20
_STORE_COPIES: Final = 3
"""The new snapshot, a checkpoint of the store on the same disk, and one of the owner."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AnonymousLimits:
    """How much room anonymous snapshots may take. The default allows none.

    `directory` is the location if it is on a disk, where `scheduled_count` snapshots must fit too.
    """

    count_max: int = 0
    bytes_max: int = 0
    retention_s: float = math.inf
    directory: Path | None = None
    scheduled_count: int = 0

    async def plan_room(
        self, manifests: Sequence[Manifest], store_bytes: int, now: datetime
    ) -> list[str]:
        """Return the fewest snapshots to delete for a new one. Raises `Unauthenticated`.

        `manifests` are those of this store, newest first. The newest anonymous one always stays,
        because the new one may fail.
        """
        kept = [manifest for manifest in manifests if manifest.anonymous]
        spare_bytes = await asyncio.to_thread(self._spare_bytes, manifests, store_bytes)
        expired: list[str] = []
        while reason := self._find_exceeded_limit(kept, store_bytes, spare_bytes):
            if len(kept) <= 1 or not self.count_max or not self._is_expired(kept[-1], now):
                raise limit_error(reason)
            spare_bytes += kept[-1].stored_bytes
            expired.append(kept.pop().id)
        return expired

    def _is_expired(self, manifest: Manifest, now: datetime) -> bool:
        age = now - datetime.fromisoformat(manifest.created_at)
        return age.total_seconds() >= self.retention_s

    def _find_exceeded_limit(
        self, anonymous: Sequence[Manifest], store_bytes: int, spare_bytes: float
    ) -> str:
        if len(anonymous) >= self.count_max:
            return f"snapshot.anonymous_count_max allows {self.count_max} anonymous ones"
        if sum(manifest.stored_bytes for manifest in anonymous) + store_bytes > self.bytes_max:
            return "one more anonymous one could exceed snapshot.anonymous_bytes_max"
        if spare_bytes < 0:
            return "the free space of the disk is reserved for the store and other snapshots"
        return ""

    def _spare_bytes(self, manifests: Sequence[Manifest], store_bytes: int) -> float:
        """Return the free space that a new snapshot leaves beyond the reserve; negative if none."""
        if self.directory is None:
            return math.inf
        scheduled = sum(manifest.kind == "automatic" for manifest in manifests)
        # The schedule deletes its oldest snapshot only after it has written a new one.
        copies = _STORE_COPIES + max(self.scheduled_count - scheduled, 0) + 1
        return _free_bytes(self.directory) - copies * store_bytes - _RESERVE_BYTES


def limit_error(reason: str) -> Unauthenticated:
    """Return the error for a snapshot that a client with credentials would get."""
    return Unauthenticated(
        f"a snapshot now needs a token: {reason}",
        reason="anonymous_limit",
        accepts=ACCEPTS,
        hint=REMEDY,
    )


def prefer_trusted(is_anonymous_by_id: dict[str, bool]) -> list[str]:
    """Return the snapshots that a name refers to: anonymous ones only if no other one has it."""
    trusted = [key for key, is_anonymous in is_anonymous_by_id.items() if not is_anonymous]
    return trusted or list(is_anonymous_by_id)


def _free_bytes(directory: Path) -> int:
    """Return the free space on the disk of a directory that may not exist yet."""
    for path in (directory, *directory.parents):
        with suppress(OSError):
            return shutil.disk_usage(path).free
    return 0
