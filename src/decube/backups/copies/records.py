"""The row that says which copies exist. It only describes the nodes' disks, and deletes nothing."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

import msgspec

from decube.model.reserved_keys import BACKUP_COPIES_KEY
from decube.store.table import RowDamaged, Table

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.backups.types import Backup
    from decube.store.protocol import Store

SNAPSHOTS: Final = ""
"""Stands for the store's snapshots among the names of namespaces."""
ID_LENGTH: Final = 12


class Copy(msgspec.Struct, frozen=True, kw_only=True):
    """What `node` has in `directory` of the server `origin`. `manifests` are cut to `ID_LENGTH`."""

    node: str
    origin: str
    directory: str
    manifests: frozenset[str] = frozenset()
    snapshots: frozenset[str] = frozenset()


class Copies(msgspec.Struct, frozen=True, kw_only=True):
    """All copies, the oldest first, and by namespace why the last attempt to copy has failed."""

    copies: tuple[Copy, ...] = ()
    errors: dict[str, str] = {}

    def holders_of(self, backup: Backup) -> list[str]:
        """Return the nodes that have a copy of a backup."""
        manifest = backup.manifest[:ID_LENGTH]
        return sorted({copy.node for copy in self.copies if manifest in copy.manifests})

    def machines_of(self, backup: Backup) -> set[str]:
        """Return the machines that have a backup which is in no location."""
        return {backup.server.partition(":")[0], *self.holders_of(backup)}


COPIES: Final = Table(BACKUP_COPIES_KEY, Copies, "the copies of backups").row()


async def read_copies(store: Store) -> Copies:
    """Return the copies that are known, to show or use them. Raises `DecubeError`.

    None is known while the row is damaged. Whoever would give up a machine must read `COPIES`.
    """
    with suppress(RowDamaged):
        return await COPIES.get(store) or Copies()
    return Copies()


async def update_copies(store: Store, change: Callable[[Copies], Copies]) -> Copies:
    """Store a survey of the nodes, which also replaces a damaged row. Raises `DecubeError`."""
    return await COPIES.update(store, change, default=Copies(), repairs=True)
