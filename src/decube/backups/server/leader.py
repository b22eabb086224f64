"""The leader's loop: it runs the pending operations, one at a time in each namespace.

A new leader repeats the operations that it finds running. A row that is deleted, or marked for
deletion, cancels its operation.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Final

import msgspec
import structlog

from decube.backups.restic import remove_temporary_files
from decube.backups.server.backup import take_backup
from decube.backups.server.maintenance import delete_backups, remove_own_locks, verify
from decube.backups.server.move import run_move
from decube.backups.server.move_cleanup import clean_up_ended_moves
from decube.backups.server.records import OPERATIONS, SCHEDULES, decode_operation
from decube.backups.server.restore import run_restore
from decube.backups.server.schedules import expire, start_scheduled_backups
from decube.backups.types import AnyOperation, Backup, Move, Restore
from decube.kit.errors import DecubeError, NotFound, Unavailable
from decube.kit.tasks import cancel_and_wait, wait_at_most
from decube.model.reserved_keys import BACKUPS_PREFIX
from decube.store.types import KeyRange, WatchRequest

if TYPE_CHECKING:
    from collections.abc import Coroutine

    from decube.backups.server.context import BackupContext
    from decube.backups.server.nodes import ProgressByClaim
    from decube.backups.server.repository import Secrets
    from decube.backups.types import Schedule
    from decube.store.protocol import Watch

_RUNNING_MAX: Final = 3
_ATTEMPTS_MAX: Final = 3
_TICK_S: Final = 5.0
_PROGRESS_INTERVAL_S: Final = 2.0
_HEARTBEAT_TICKS: Final = 15
_PRUNE_RETRY_S: Final = 300.0
_RESTORE_SILENCE_MAX: Final = timedelta(minutes=5)
"""An older row may have come back with a snapshot of the store, and must not overwrite files."""
_ERRORS_MAX: Final = 50
_log = structlog.get_logger("decube.backups")
_Key = tuple[str, str]


class BackupLeader:
    """The work of one term."""

    def __init__(self, context: BackupContext) -> None:
        self._context, self._records = context, context.records
        self._open: dict[_Key, AnyOperation] = {}
        """The operations that wait, run or are being deleted."""
        self._schedules: dict[str, Schedule] = {}
        self._tasks: dict[_Key, tuple[set[str], asyncio.Task[None]]] = {}
        self._stale: set[_Key] = set()
        self._retry_at_s: dict[str, float] = {}
        self._secrets: Secrets | None = None
        self._changed = asyncio.Event()
        self._move_ended = asyncio.Event()

    async def run(self) -> None:
        """Work until cancelled. Raises the `DecubeError` of the store."""
        remove_temporary_files(self._context.directory)
        request = WatchRequest(range=KeyRange.prefix(BACKUPS_PREFIX))
        async with self._records.store.watch(request) as watch, asyncio.TaskGroup() as group:
            for operation in await self._records.operations():
                self._note(operation)
            self._schedules = await self._records.schedules()
            group.create_task(self._follow(watch), name="backups-watch")
            group.create_task(self._tick(), name="backups-schedules")
            group.create_task(self._clean_up_moves(), name="backups-moves")
            while True:
                self._changed.clear()
                self._reconcile(group)
                await wait_at_most(self._changed.wait(), _TICK_S)

    def _note(self, operation: AnyOperation) -> None:
        key = operation.namespace, operation.id
        if not operation.is_active and operation.phase != "Deleting":
            self._open.pop(key, None)
            if isinstance(operation, Move):
                self._move_ended.set()
            return
        if key not in self._open:
            self._retry_at_s.pop(operation.namespace, None)
            age = self._context.clock.now() - operation.updated_at
            if isinstance(operation, Restore | Move) and age > _RESTORE_SILENCE_MAX:
                self._stale.add(key)
        self._open[key] = operation

    async def _follow(self, watch: Watch) -> None:
        async for batch in watch:
            for event in batch.events:
                key = event.kv.key
                if key.startswith(SCHEDULES):
                    self._schedules = await self._records.schedules()
                elif key.startswith(OPERATIONS):
                    if operation := None if event.deleted else decode_operation(event.kv.value):
                        self._note(operation)
                    else:
                        namespace, _, name = key.removeprefix(OPERATIONS).decode().partition("/")
                        self._open.pop((namespace, name), None)
            self._changed.set()
        raise Unavailable("the watch of backups has ended")

    async def _tick(self) -> None:
        while True:
            busy = {
                operation.namespace
                for operation in self._open.values()
                if isinstance(operation, Backup) and operation.is_active
            }
            try:
                await start_scheduled_backups(self._context, self._schedules, busy)
                await self._add_keys()
            except DecubeError as error:
                _log.warning("cannot start the scheduled backups", error=error.message)
            await self._context.clock.sleep(_TICK_S)

    async def _clean_up_moves(self) -> None:
        while await self._move_ended.wait():
            self._move_ended.clear()
            try:
                await clean_up_ended_moves(self._context)
            except DecubeError as error:
                _log.warning("cannot clean up after a move", error=error.message)
                self._move_ended.set()
            await self._context.clock.sleep(_TICK_S)

    async def _add_keys(self) -> None:
        """After a rotation, let the new cluster secret open the repositories too."""
        context = self._context
        if (secrets := context.secrets()) == self._secrets:
            return
        self._secrets = secrets
        backups = await self._records.backups()
        for namespace in {backup.namespace for backup in backups if backup.is_restorable}:
            for content in ("objects", "volumes"):
                repository = context.repository(namespace, content, context.server)
                with suppress(DecubeError):  # Each use of the repository tries it again.
                    await repository.unlock(secrets, context.clock.now(), creates=False)

    def _reconcile(self, group: asyncio.TaskGroup) -> None:
        for key, (_, task) in list(self._tasks.items()):
            current = self._open.get(key)
            if task.done():
                del self._tasks[key]
            elif key[1] and not (current and current.is_active) and not task.cancelling():
                task.cancel()
        now_s = self._context.clock.monotonic_s()
        # Restores go first: somebody waits for them.
        order = sorted(
            self._open.values(), key=lambda o: (not isinstance(o, Restore | Move), o.created_at)
        )
        for operation in order:
            namespace = operation.namespace
            needed = (
                {namespace, operation.target} if isinstance(operation, Restore) else {namespace}
            )
            is_busy = any(needed & namespaces for namespaces, _ in self._tasks.values())
            is_urgent = isinstance(operation, Restore | Move)
            if is_busy or (len(self._tasks) >= _RUNNING_MAX and not is_urgent):
                continue
            if operation.is_active:
                self._start(group, (namespace, operation.id), needed, self._operate(operation))
            elif now_s >= self._retry_at_s.get(namespace, 0):
                self._start(group, (namespace, ""), needed, self._delete(namespace))

    def _start(
        self,
        group: asyncio.TaskGroup,
        key: _Key,
        namespaces: set[str],
        work: Coroutine[Any, Any, None],
    ) -> None:
        task = group.create_task(work, name=f"backups-{key[0]}")
        task.add_done_callback(lambda _: self._changed.set())
        self._tasks[key] = namespaces, task

    async def _operate(self, operation: AnyOperation) -> None:
        context, key = self._context, (operation.namespace, operation.id)
        changes: dict[str, object] = {"phase": "Running", "attempts": operation.attempts + 1}
        if isinstance(operation, Backup):
            changes |= {"location": context.location.url, "server": context.server}
        with suppress(NotFound):  # It was cancelled.
            running = await self._records.update(operation, **changes)
            try:
                if key in self._stale or operation.attempts >= _ATTEMPTS_MAX:
                    raise Unavailable("it was interrupted: start it again")  # noqa: TRY301
                ended = await self._run_with_progress(running)
            except Exception as error:  # noqa: BLE001 - the root of an operation
                ended = msgspec.structs.replace(running, phase="Failed", errors=(_describe(error),))
            self._stale.discard(key)
            # Its own last write would cancel this task, so the rest has another key.
            self._tasks[key[0], ""] = self._tasks.pop(key)
            fields = msgspec.structs.asdict(ended)
            del fields["updated_at"]
            fields |= {"finished_at": context.clock.now(), "errors": _limited(ended.errors)}
            await self._records.update(running, **fields)
            kind = type(ended).__name__.lower()
            log = _log.info if ended.phase == "Succeeded" else _log.warning
            log(f"a {kind} has ended", namespace=key[0], id=key[1], phase=ended.phase)
            await expire(context, ended)

    async def _run_with_progress(self, operation: AnyOperation) -> AnyOperation:
        progress: ProgressByClaim = {}
        reporter = asyncio.create_task(self._report(operation, progress), name="backups-progress")
        try:
            if isinstance(operation, Backup):
                await remove_own_locks(self._context, operation.namespace)
                return await take_backup(self._context, operation, progress)
            if isinstance(operation, Restore):
                return await run_restore(self._context, operation, progress)
            if isinstance(operation, Move):
                return await run_move(self._context, operation, progress)
            return await verify(self._context, operation)
        finally:
            await cancel_and_wait(reporter)

    async def _report(self, operation: AnyOperation, progress: ProgressByClaim) -> None:
        reported, quiet_ticks = 0, 0
        while True:
            await self._context.clock.sleep(_PROGRESS_INTERVAL_S)
            done = sum(volume.done_bytes for volume in progress.values())
            total = sum(volume.total_bytes for volume in progress.values())
            quiet_ticks += 1
            if done != reported or quiet_ticks >= _HEARTBEAT_TICKS:
                reported, quiet_ticks = done, 0
                with suppress(DecubeError):
                    await self._records.update(operation, done_bytes=done, total_bytes=total)

    async def _delete(self, namespace: str) -> None:
        backups = [b for b in await self._records.backups(namespace) if b.phase == "Deleting"]
        try:
            await remove_own_locks(self._context, namespace)
            await delete_backups(self._context, backups)
        except Exception as error:  # noqa: BLE001 - the root of an operation
            errors = (_describe(error),)
            self._retry_at_s[namespace] = self._context.clock.monotonic_s() + _PRUNE_RETRY_S
            for backup in backups:
                with suppress(NotFound):
                    await self._records.update(backup, lambda _: True, errors=errors)


def _describe(error: Exception) -> str:
    if isinstance(error, DecubeError):
        return error.message
    _log.exception("an operation of backups has crashed")
    return f"{type(error).__name__}: the server's log has the cause"


def _limited(errors: tuple[str, ...]) -> tuple[str, ...]:
    rest = len(errors) - _ERRORS_MAX
    return errors if rest <= 0 else (*errors[:_ERRORS_MAX], f"and {rest} more")
