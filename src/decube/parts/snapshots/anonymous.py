"""The limits of anonymous snapshots: those that a client without credentials makes in guarded mode.

Backup scripts of earlier releases send no token, and nothing tells them from a stranger. So such a
snapshot displaces nothing. At a limit a new one is rejected, and none is deleted for it: otherwise
a stranger could push out the script's backups. See docs/internals/design/0052.
"""

from __future__ import annotations

import asyncio
import shutil
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from decube.access.guarded_mode import ACCEPTS
from decube.kit.errors import Unauthenticated

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from decube.parts.snapshots.manifest import Manifest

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
    directory: Path | None = None
    scheduled_count: int = 0

    async def check(self, manifests: Sequence[Manifest], store_bytes: int) -> None:
        """Raise `Unauthenticated` unless there is room for one more beside these snapshots."""
        if reason := await asyncio.to_thread(self._find_exceeded_limit, manifests, store_bytes):
            raise Unauthenticated(
                f"a snapshot now needs a token: {reason}",
                reason="anonymous_limit",
                accepts=ACCEPTS,
                hint=REMEDY,
            )

    def _find_exceeded_limit(self, manifests: Sequence[Manifest], store_bytes: int) -> str:
        sizes = [manifest.stored_bytes for manifest in manifests if manifest.anonymous]
        if len(sizes) >= self.count_max:
            return f"snapshot.anonymous_count_max allows {self.count_max} anonymous ones"
        if sum(sizes) + store_bytes > self.bytes_max:
            return "one more anonymous one could exceed snapshot.anonymous_bytes_max"
        scheduled = sum(manifest.kind == "automatic" for manifest in manifests)
        # The schedule deletes its oldest snapshot only after it has written a new one.
        copies = _STORE_COPIES + max(self.scheduled_count - scheduled, 0) + 1
        if self.directory and _free_bytes(self.directory) < copies * store_bytes + _RESERVE_BYTES:
            return "the free space of the disk is reserved for the store and other snapshots"
        return ""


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
