"""The leader's work for backups: their operations, schedules, cleanups, and a recovery."""

from __future__ import annotations

import asyncio
import itertools
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import structlog

from decube.archives.schedule import LeaderSchedule
from decube.backups.moves.cleanup import clean_up_ended_moves
from decube.backups.recovery.record import RECOVERY, read_recovery
from decube.backups.restic import remove_temporary_files
from decube.backups.server.restoring.cleanup import clean_up_copies
from decube.backups.server.restoring.last_guards import record_last_guards
from decube.backups.server.schedules import (
    ensure_default_schedule,
    start_catch_up_backups,
    start_scheduled_backups,
)
from decube.backups.steps import BackupSteps
from decube.backups.types import Backup
from decube.kit.backoff import BackoffPolicy
from decube.kit.errors import Corrupt, DecubeError, Unavailable
from decube.kit.tasks import wait_at_most
from decube.operations.runner import OperationRunner
from decube.store.types import KeyRange, WatchRequest

if TYPE_CHECKING:
    from decube.backups.recovery.types import Recovery
    from decube.backups.server.context import BackupContext
    from decube.backups.server.repository import Secrets

_TICK_S: Final = 5.0
_CATCH_UP_TICKS: Final = 3
_COPIES_POLL_S: Final = 20.0
_log = structlog.get_logger("decube.backups")


class BackupLeader:
    """The work of one term."""

    def __init__(self, context: BackupContext) -> None:
        self._records = context.records
        self._steps = BackupSteps(context)
        self._runner = OperationRunner(context.records, self._steps)
        self._secrets: Secrets | None = None
        self._recovery_changed = asyncio.Event()
        self._ticks = itertools.count()
        self._schedule = LeaderSchedule(
            "schedule of backups",
            self._start_due_backups,
            leads=self._is_recovered,
            poll_s=_TICK_S,
            retry=BackoffPolicy(initial_s=_TICK_S, max_s=_TICK_S),
            clock=context.clock,
        )

    @property
    def _context(self) -> BackupContext:
        return self._steps.context

    def use(self, context: BackupContext) -> None:
        """Start further operations in a new location."""
        self._steps.context = context

    async def run(self) -> None:
        """Work until cancelled. Raises the `DecubeError` of the store."""
        remove_temporary_files(self._context.directory)
        request = WatchRequest(range=KeyRange(RECOVERY.key))
        async with self._records.store.watch(request) as watch, asyncio.TaskGroup() as group:
            await self._note_recovery()
            group.create_task(self._runner.run(), name="backups-operations")
            group.create_task(self._recover(), name="backups-recovery")
            group.create_task(self._schedule.run(), name="backups-schedules")
            group.create_task(self._clean_up_moves(), name="backups-moves")
            group.create_task(self._clean_up_copies(), name="backups-copies")
            group.create_task(record_last_guards(self._context), name="backups-guards")
            async for _ in watch:
                await self._note_recovery()
            raise Unavailable("the watch of the recovery has ended")

    async def _note_recovery(self) -> None:
        self._steps.recovery = await self._read_active_recovery()
        self._runner.wake()
        self._recovery_changed.set()

    async def _read_active_recovery(self) -> Recovery | None:
        """Take a damaged row for none: it must not stop the backups for ever."""
        try:
            recovery = await read_recovery(self._records.store)
        except Corrupt:
            return None
        return recovery if recovery and recovery.is_active else None

    async def _recover(self) -> None:
        while await self._recovery_changed.wait():
            self._recovery_changed.clear()
            recovery = await self._read_active_recovery()
            if recovery and recovery.phase == "Running":
                from decube.backups.recovery.leader import run_recovery  # noqa: PLC0415 - rare

                await run_recovery(self._context, recovery)

    async def _is_recovered(self) -> bool:
        return self._steps.recovery is None

    async def _start_due_backups(self) -> float:
        schedules = await self._records.schedules()
        active = await self._runner.active()
        busy = {backup.namespace for backup in active if isinstance(backup, Backup)}
        await start_scheduled_backups(self._context, schedules, busy)
        if next(self._ticks) % _CATCH_UP_TICKS == 0:
            await ensure_default_schedule(self._context)
            await start_catch_up_backups(self._context, schedules)
        await self._add_keys()
        return _TICK_S

    async def _clean_up_moves(self) -> None:
        while await self._steps.move_ended.wait():
            self._steps.move_ended.clear()
            try:
                await clean_up_ended_moves(self._context)
            except DecubeError as error:
                _log.warning("cannot clean up after a move", error=error.message)
                self._steps.move_ended.set()
            await self._context.clock.sleep(_TICK_S)

    async def _clean_up_copies(self) -> None:
        while True:
            self._steps.task_ended.clear()
            has_more = True
            try:
                has_more = await clean_up_copies(self._context)
            except DecubeError as error:
                _log.warning("cannot clean up after a restore", error=error.message)
            await wait_at_most(self._steps.task_ended.wait(), _COPIES_POLL_S if has_more else None)

    async def _add_keys(self) -> None:
        """After a rotation, let the new cluster secret open the repositories too."""
        context = self._context
        if (secrets := context.secrets()) == self._secrets:
            return
        self._secrets = secrets
        backups = await self._records.backups()
        for namespace, holder in {(b.namespace, b.holder) for b in backups if b.is_restorable}:
            for content in ("objects", "volumes"):
                with suppress(DecubeError):  # Each use of the repository tries it again.
                    repository = context.repository(namespace, content, holder)
                    await repository.unlock(secrets, context.clock.now(), creates=False)
