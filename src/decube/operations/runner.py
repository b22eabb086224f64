"""The leader's loop: it starts pending operations, and resumes those that it finds running.

The rows are its only input. A row that ends or is deleted cancels its task. Each start counts an
attempt, which writes only while the row has its number, so a deposed leader stores nothing.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING, Final

import structlog
from msgspec.structs import asdict, replace

from decube.access.authentication.bearer_tokens.types import TOKENS
from decube.kit.errors import DecubeError, NotFound, Unavailable
from decube.kit.tasks import cancel_and_wait, wait_at_most
from decube.operations.steps import RunningOperation
from decube.operations.types import ATTEMPTS_MAX, Operation
from decube.store.pages import has_rows
from decube.store.table import RowDamaged
from decube.store.types import KeyRange

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.operations.records import OperationRecords
    from decube.operations.steps import OperationSteps

HISTORY_MAX: Final = 10
"""The ended operations of each kind that a namespace keeps."""
_HISTORY_AGE_MAX: Final = timedelta(days=30)
_TICK_S: Final = 5.0
_REVOCATIONS_S: Final = 1.0
_DELETION_RETRY_S: Final = 300.0
_ERRORS_MAX: Final = 50
_NO_STALL: Final = {"stall": "", "stalled_at": None}
_log = structlog.get_logger("decube.operations")


@dataclass
class _Work:
    """A task of the runner. One that only stores a result, or deletes, is never cancelled."""

    namespace: str
    locks: set[str]
    task: asyncio.Task[None]
    is_cancellable: bool


class OperationRunner[T: Operation]:
    """Runs the operations of one feature during one term."""

    def __init__(self, records: OperationRecords[T], steps: OperationSteps[T]) -> None:
        self._records, self._steps, self._clock = records, steps, records.clock
        self._open: dict[str, T] = {}
        """The operations that wait, run or are being deleted, by the names of their rows."""
        self._work: dict[str, _Work] = {}
        self._stale: set[str] = set()
        self._delete_at_s: dict[str, float] = {}
        self._latest_ended: dict[str, T] = {}
        """By the namespaces whose history has grown."""
        self._has_ended = asyncio.Event()
        self._has_read = asyncio.Event()
        self._changed = asyncio.Event()

    async def active(self) -> list[T]:
        """Return the operations that wait or run, once `run` has read them."""
        await self._has_read.wait()
        return [operation for operation in self._open.values() if operation.is_active]

    def wake(self) -> None:
        """Ask the steps again which operations are held."""
        self._changed.set()

    async def run(self) -> None:
        """Work until cancelled. Raises the `DecubeError` of the store."""
        async with self._records.follow() as changes, asyncio.TaskGroup() as group:
            for operation in await self._records.operations():
                self._note(operation)
            self._has_read.set()
            group.create_task(self._follow(changes), name="operations-watch")
            group.create_task(self._expire_history(), name="operations-expiry")
            group.create_task(self._cancel_revoked(), name="operations-revocations")
            while True:
                self._changed.clear()
                self._cancel_ended()
                self._start_next(group)
                await wait_at_most(self._changed.wait(), _TICK_S)

    async def _follow(self, changes: AsyncIterator[tuple[str, T | None]]) -> None:
        async for name, operation in changes:
            if operation is None:
                self._forget(name)
            else:
                self._note(operation)
            self._changed.set()
        raise Unavailable("the watch of operations has ended")

    async def _cancel_revoked(self) -> None:
        """Cancel the operations that would go on with the groups of a revoked token."""
        while True:
            for operation in [o for o in self._open.values() if o.is_active and o.token_id]:
                token = KeyRange(TOKENS.root.encode() + operation.token_id.encode())
                with suppress(DecubeError):  # The next round tries it again.
                    if not await has_rows(self._records.store, token, serializable=False):
                        by = f"the revocation of the token {operation.token_id}"
                        await self._steps.cancel(self._records, operation, by)
            await asyncio.sleep(_REVOCATIONS_S)

    def _note(self, operation: T) -> None:
        name = self._records.name_of(operation)
        if not operation.is_active and operation.phase != "Deleting":
            if name in self._open:  # also by a cancellation, for which no task may have run
                self._latest_ended[operation.namespace] = operation
                self._has_ended.set()
            self._forget(name)
            self._steps.note_end(operation)
            return
        if name not in self._open:
            self._delete_at_s.pop(operation.namespace, None)
            silence_max = self._steps.silence_max(operation)
            if silence_max and self._clock.now() - operation.updated_at > silence_max:
                self._stale.add(name)
        self._open[name] = operation

    def _forget(self, name: str) -> None:
        self._open.pop(name, None)
        self._stale.discard(name)

    def _cancel_ended(self) -> None:
        for name, work in list(self._work.items()):
            is_active = name in self._open and self._open[name].is_active
            if work.task.done():
                del self._work[name]
            elif work.is_cancellable and not is_active and not work.task.cancelling():
                work.task.cancel()

    def _start_next(self, group: asyncio.TaskGroup) -> None:
        steps = self._steps
        order = sorted(self._open.values(), key=lambda o: (not steps.is_urgent(o), o.created_at))
        for operation in order:
            if not self._may_start(operation):
                continue
            name = self._records.name_of(operation)
            step = self._operate if operation.is_active else self._delete
            task = group.create_task(step(operation), name=f"operation-{name}")
            task.add_done_callback(partial(self._on_task_done, operation))
            self._work[name] = _Work(
                operation.namespace, steps.locks(operation), task, operation.is_active
            )

    def _may_start(self, operation: T) -> bool:
        steps, locks = self._steps, self._steps.locks(operation)
        if self._records.name_of(operation) in self._work or steps.is_held(operation):
            return False
        if any(locks & work.locks for work in self._work.values()):
            return False
        of_namespace = sum(work.namespace == operation.namespace for work in self._work.values())
        if not (steps.has_room(len(self._work), of_namespace) or steps.is_urgent(operation)):
            return False
        delete_at_s = self._delete_at_s.get(operation.namespace, 0)
        return operation.is_active or self._clock.monotonic_s() >= delete_at_s

    def _on_task_done(self, operation: T, _task: object) -> None:
        self._steps.note_end(operation)
        self._changed.set()

    async def _operate(self, operation: T) -> None:
        def is_unchanged(row: Operation) -> bool:
            return row.is_active and row.attempts == operation.attempts

        name = self._records.name_of(operation)
        start = {"phase": "Running", "attempts": operation.attempts + 1, **_NO_STALL}
        with suppress(NotFound, RowDamaged):  # It was cancelled, or another leader has it.
            started = await self._records.update(operation, is_unchanged, **start)
            running = RunningOperation(self._records, started)
            if name in self._stale or operation.attempts >= ATTEMPTS_MAX:
                errors = ("it was interrupted: start it again",)
                ended = replace(started, phase="Failed", errors=errors)
            else:
                ended = await self._run_steps(running)
            self._work[name].is_cancellable = False  # Its own last write would cancel it.
            await self._finish(running, ended)

    async def _run_steps(self, running: RunningOperation[T]) -> T:
        reporter = asyncio.create_task(running.report_progress(), name="operation-progress")
        try:
            return await self._steps.run(running)
        except Exception as error:  # noqa: BLE001 - the root of an operation
            return replace(running.record, phase="Failed", errors=(_describe(error),))
        finally:
            await cancel_and_wait(reporter)

    async def _finish(self, running: RunningOperation[T], ended: T) -> None:
        fields = asdict(ended) | _NO_STALL
        fields |= {"finished_at": self._clock.now(), "errors": _limited(ended.errors)}
        del fields["updated_at"]
        await self._records.update(ended, running.is_own, **fields)
        log = _log.info if ended.phase == "Succeeded" else _log.warning
        names = {"namespace": ended.namespace, "id": ended.id}
        log(f"a {ended.kind_name} has ended", **names, phase=ended.phase)
        await self._steps.after(ended)

    async def _expire_history(self) -> None:
        while await self._has_ended.wait():
            self._has_ended.clear()
            while self._latest_ended:
                _, latest = self._latest_ended.popitem()
                try:
                    await self._expire(latest)
                except DecubeError as error:  # The next end in that namespace tries it again.
                    _log.warning("cannot delete old operations", error=error.message)

    async def _expire(self, latest: T) -> None:
        """Drop the history of a namespace that is too long, or much older than its latest row."""
        counts = Counter[str]()
        for operation in await self._records.operations(latest.namespace):
            is_history = not operation.is_active and self._steps.expires(operation)
            if not is_history or operation.namespace != latest.namespace:
                continue
            counts[operation.kind_name] += 1
            is_old = latest.created_at - operation.created_at > _HISTORY_AGE_MAX
            if counts[operation.kind_name] <= HISTORY_MAX and not is_old:
                continue
            if self._steps.has_result(operation):
                with suppress(NotFound):
                    await self._records.mark_deleting(operation)
            else:
                await self._records.delete(operation)

    async def _delete(self, first: T) -> None:
        """Delete all that a namespace has marked, since that is cheaper at once."""
        operations = await self._records.operations(first.namespace)
        marked = [o for o in operations if (o.namespace, o.phase) == (first.namespace, "Deleting")]
        try:
            await self._steps.delete(marked)
        except Exception as error:  # noqa: BLE001 - the root of an operation
            errors = (_describe(error),)
            self._delete_at_s[first.namespace] = self._clock.monotonic_s() + _DELETION_RETRY_S
            for operation in marked:
                with suppress(NotFound):
                    await self._records.update(operation, lambda _: True, errors=errors)


def _describe(error: Exception) -> str:
    if isinstance(error, DecubeError):
        return error.message
    _log.exception("an operation has crashed")
    return f"{type(error).__name__}: the server's log has the cause"


def _limited(errors: tuple[str, ...]) -> tuple[str, ...]:
    rest = len(errors) - _ERRORS_MAX
    return errors if rest <= 0 else (*errors[:_ERRORS_MAX], f"and {rest} more")
