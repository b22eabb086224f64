"""Offers backups, restores, verifications, moves and the recovery to the list of operations."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from decube.access.permissions import Permission
from decube.backups.recovery.record import read_recovery
from decube.backups.server.records import BackupRecords
from decube.serving.operation_source import Cancellation, OperationSource

if TYPE_CHECKING:
    from decube.kit.clock import Clock
    from decube.model.operations import OperationStatus
    from decube.store.protocol import Store


def operation_sources(store: Store, clock: Clock) -> list[OperationSource]:
    """Return the sources, with the permissions that `decube backups` needs for the same."""
    records = BackupRecords(store, clock)
    of_namespaces = OperationSource(
        kinds=("backup", "restore", "verification", "move"),
        find=records.statuses,
        permission=Permission("list", "backups"),
        cancellation=Cancellation(Permission("delete", "backups"), records.cancel),
        is_namespaced=True,
    )
    of_cluster = OperationSource(
        kinds=("recovery",),
        find=partial(_find_recovery, store),
        permission=Permission("list", "backups/recovery"),
    )
    return [of_namespaces, of_cluster]


async def _find_recovery(store: Store, _namespace: str, _id: str) -> list[OperationStatus]:
    recovery = await read_recovery(store)
    return [recovery.status()] if recovery else []
