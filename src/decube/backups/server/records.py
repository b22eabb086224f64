"""The rows of backups in the store. The location, not the store, says which backups exist."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.backups.types import AnyOperation, Backup, Schedule
from decube.model.reserved_keys import BACKUPS_PREFIX
from decube.operations.records import OperationRecords
from decube.store.row_format import RAW
from decube.store.table import RowDamaged, Table, commit

if TYPE_CHECKING:
    from decube.kit.clock import Clock
    from decube.store.protocol import Store

OPERATIONS: Final[Table[AnyOperation]] = Table(
    BACKUPS_PREFIX + b"operations/", AnyOperation, "backups and restores"
)
SCHEDULES: Final = Table(BACKUPS_PREFIX + b"schedules/", Schedule, "backup schedules")
_LOCKS: Final = Table(BACKUPS_PREFIX + b"locks/", RAW, "backup locks")
_OF_CLUSTER: Final = "_"


class BackupRecords(OperationRecords[AnyOperation]):
    """Reads and writes the rows. All methods raise `DecubeError`."""

    def __init__(self, store: Store, clock: Clock) -> None:
        super().__init__(store, clock, OPERATIONS)

    async def backups(self, namespace: str = "") -> list[Backup]:
        """Return the backups of a namespace or of all, the newest first."""
        return [found for found in await self.operations(namespace) if isinstance(found, Backup)]

    async def schedules(self) -> dict[str, Schedule]:
        """Return the readable schedules by namespace; "" is that of the cluster."""
        schedules = (await SCHEDULES.list(self.store)).readable.values()
        return {schedule.namespace: schedule for schedule in schedules}

    async def put_schedule(self, schedule: Schedule, previous: Schedule | None = None) -> None:
        """Store a schedule. With `previous`, only if that is still the stored one."""
        row = SCHEDULES.row(schedule.namespace or _OF_CLUSTER)
        if previous is None:
            await row.overwrite(self.store, schedule)
            return
        with suppress(RowDamaged):  # It is no longer `previous`.
            stored = await row.read(self.store)
            if stored and stored.value == previous:
                await commit(self.store, row.updating(stored, schedule))

    async def create_schedule(self, schedule: Schedule) -> bool:
        """Store a schedule, unless its namespace has a row, be it unreadable."""
        return await SCHEDULES.row(schedule.namespace or _OF_CLUSTER).create(self.store, schedule)

    async def delete_schedule(self, namespace: str) -> None:
        """Delete a schedule."""
        await SCHEDULES.row(namespace or _OF_CLUSTER).discard(self.store)

    async def locks(self) -> list[str]:
        """Return the files in the location with which this cluster's restic may hold a lock."""
        return list((await _LOCKS.list(self.store)).rows)

    async def add_lock(self, file: str) -> None:
        """Note a lock before it is written, so that the next leader can remove it."""
        await _LOCKS.row(file).overwrite(self.store, b"{}")

    async def remove_lock(self, file: str) -> None:
        """Forget a lock whose file is gone."""
        await _LOCKS.row(file).discard(self.store)
