"""Gives the steps of backups, restores, verifications and moves to the leader's runner.

One operation runs at a time in each namespace. Restores and moves go first, as users await them.
"""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TYPE_CHECKING, override

from decube.backups.moves.run import run_move
from decube.backups.server.backup import take_backup
from decube.backups.server.location_watch import watch_location
from decube.backups.server.maintenance import delete_backups, remove_own_locks, verify
from decube.backups.server.restore import run_restore
from decube.backups.server.restoring.rehearsal import rehearse
from decube.backups.server.restoring.scheduled import start_scheduled_rehearsal
from decube.backups.server.schedules import expire
from decube.backups.types import AnyOperation, Backup, Move, Restore
from decube.kit.tasks import cancel_and_wait
from decube.operations.steps import OperationSteps, Transfer

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from datetime import timedelta

    from decube.backups.recovery.types import Recovery
    from decube.backups.server.context import BackupContext
    from decube.backups.server.nodes import ProgressByClaim
    from decube.operations.steps import RunningOperation


class BackupSteps(OperationSteps[AnyOperation]):
    """The steps for one term. `BackupLeader` keeps `context` and the active `recovery` current."""

    def __init__(self, context: BackupContext) -> None:
        self.context = context
        self.recovery: Recovery | None = None
        self.move_ended = asyncio.Event()
        self.task_ended = asyncio.Event()

    @override
    async def run(self, running: RunningOperation[AnyOperation]) -> AnyOperation:
        context, operation = self.context, running.record
        if isinstance(operation, Backup):
            # Here, so that a backup names the location that it is written to, also after a change.
            await running.save(**await _location_fields(context, operation))
            operation = running.record
        progress: ProgressByClaim = {}
        running.measure = partial(_measure, context, operation.namespace, progress)
        if isinstance(operation, Move) and not operation.backup:
            return await run_move(context, operation, progress)
        watching = watch_location(context.location, progress)
        watcher = asyncio.create_task(watching, name="backups-location")
        try:
            return await _run_with_location(context, operation, progress)
        finally:
            await cancel_and_wait(watcher)

    @override
    def locks(self, operation: AnyOperation) -> set[str]:
        if isinstance(operation, Restore):
            return {operation.namespace, operation.target}
        return {operation.namespace}

    @override
    def is_urgent(self, operation: AnyOperation) -> bool:
        return isinstance(operation, Restore | Move)

    @override
    def is_held(self, operation: AnyOperation) -> bool:
        """During a recovery, nothing is saved or deleted, and nothing of the snapshot continues."""
        if self.recovery is None:
            return False
        return isinstance(operation, Backup) or operation.created_at < self.recovery.created_at

    @override
    def silence_max(self, operation: AnyOperation) -> timedelta | None:
        """Only restores and moves can overwrite files."""
        return super().silence_max(operation) if isinstance(operation, Restore | Move) else None

    @override
    async def after(self, ended: AnyOperation) -> None:
        await start_scheduled_rehearsal(self.context, ended)
        if isinstance(ended, Backup) and ended.is_restorable:
            self.context.on_backup()
        await expire(self.context, ended)

    @override
    def note_end(self, operation: AnyOperation) -> None:
        self.task_ended.set()
        if isinstance(operation, Move):
            self.move_ended.set()

    @override
    def expires(self, ended: AnyOperation) -> bool:
        """Leave a backup that has not failed to the retention of its schedule."""
        return ended.phase == "Failed" or not isinstance(ended, Backup)

    @override
    def has_result(self, ended: AnyOperation) -> bool:
        return isinstance(ended, Backup)

    @override
    async def delete(self, operations: Sequence[AnyOperation]) -> None:
        if backups := [backup for backup in operations if isinstance(backup, Backup)]:
            await remove_own_locks(self.context, backups[0].namespace)
            await delete_backups(self.context, backups)


async def _location_fields(context: BackupContext, backup: Backup) -> Mapping[str, object]:
    fields = context.fields_of(context.server)
    if backup.schedule and not context.server:
        fields["writer"] = await context.ownership.claim(backup.created_at)
    return fields


async def _run_with_location(
    context: BackupContext, operation: AnyOperation, progress: ProgressByClaim
) -> AnyOperation:
    if isinstance(operation, Backup):
        await remove_own_locks(context, operation.namespace)
        return await take_backup(context, operation, progress)
    if isinstance(operation, Restore):
        return await run_restore(context, operation, progress)
    if isinstance(operation, Move):
        return await run_move(context, operation, progress)
    if operation.request.restore:
        return await rehearse(context, operation, progress)
    return await verify(context, operation)


def _measure(context: BackupContext, namespace: str, progress: ProgressByClaim) -> Transfer:
    volumes = progress.values()
    stalls = (*context.stalls_in(namespace), *(volume.stall for volume in volumes))
    return Transfer(
        done_bytes=sum(volume.done_bytes for volume in volumes),
        total_bytes=sum(volume.total_bytes for volume in volumes),
        stall=next(filter(None, stalls), ""),
    )
