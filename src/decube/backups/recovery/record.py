"""Reads and writes the row of the recovery. All functions raise `DecubeError`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from decube.backups.recovery.types import Recovery
from decube.kit.errors import NotFound
from decube.model.reserved_keys import BACKUPS_PREFIX
from decube.store.table import Table

if TYPE_CHECKING:
    from decube.store.protocol import Store

RECOVERY: Final = Table(
    BACKUPS_PREFIX + b"recovery", Recovery, "the recovery", beyond_quota=True
).row()


async def read_recovery(store: Store) -> Recovery | None:
    """Return the recovery, or None if the cluster has had none."""
    return await RECOVERY.get(store)


async def require_recovery(store: Store) -> Recovery:
    """Return the recovery, or raise `NotFound`."""
    if (recovery := await read_recovery(store)) is None:
        raise NotFound("this cluster was not restored with `decube install --restore`")
    return recovery


async def write_recovery(store: Store, recovery: Recovery) -> None:
    """Store the recovery. Only the leader writes one that is running."""
    await RECOVERY.overwrite(store, recovery)


async def start_recovery(store: Store, user: str) -> Recovery:
    """Let the leader begin the recovery, or try again what an earlier run has left."""
    recovery = await require_recovery(store)
    if recovery.phase in ("Pending", "Partial"):
        recovery = replace(recovery, phase="Running", user=user, gaps=(), notes=(), urls=())
        await write_recovery(store, recovery)
    return recovery
