"""The rows of a feature's operations: `NAMESPACE/ID` in its table, and `/ID` for the cluster."""

from __future__ import annotations

from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from decube.kit.errors import Conflict, NotFound
from decube.kit.ids import RandomIds
from decube.kit.tasks import wait_at_most
from decube.operations.types import Operation, new_operation_id
from decube.store.table import RowDamaged, RowOfLaterKind, commit, provided
from decube.store.types import Compare, CompareOperator, CompareTarget, KeyRange, WatchRequest

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from decube.kit.clock import Clock
    from decube.model.operations import OperationStatus
    from decube.store.protocol import Store, Watch
    from decube.store.table import Table, TableRow


class OperationRecords[T: Operation]:
    """Reads and writes the rows on any server. All methods raise `DecubeError`."""

    def __init__(self, store: Store, clock: Clock, table: Table[T]) -> None:
        self.store = store
        self.clock = clock
        self._table = table

    def new_fields(self, user: str, namespace: str = "", namespace_uid: str = "") -> dict[str, Any]:
        """Return the common fields of a new operation."""
        now = self.clock.now()
        return {
            "id": new_operation_id(now, RandomIds().uid()),
            "namespace": namespace,
            "namespace_uid": namespace_uid,
            "user": user,
            "created_at": now,
            "updated_at": now,
        }

    async def create(self, operation: T) -> bool:
        """Store an operation for the leader, unless its id exists."""
        return await self._row(operation.namespace, operation.id).create(self.store, operation)

    async def create_as_next(self, operation: T, revision: int) -> bool:
        """Like `create`, unless any operation has been created since a revision of the store."""
        target, less = CompareTarget.CREATE_REVISION, CompareOperator.LESS
        is_next = provided(Compare(self._table.keys(), target, less, revision + 1))
        row = self._row(operation.namespace, operation.id)
        return bool(await commit(self.store, is_next, row.creating(operation)))

    async def get(self, namespace: str, operation_id: str) -> T | None:
        """Return an operation."""
        return await self._row(namespace, operation_id).get(self.store)

    async def operations(self, namespace: str = "") -> list[T]:
        """Return the readable operations of a namespace or of all, the newest first."""
        listing = await self._table.list(self.store, f"{namespace}/" if namespace else "")
        return sorted(listing.readable.values(), key=lambda found: found.created_at, reverse=True)

    async def update[OperationT: Operation](
        self,
        operation: OperationT,
        where: Callable[[Operation], bool] = lambda current: current.is_active,
        /,
        **changes: Any,  # noqa: ANN401 - its fields
    ) -> OperationT:
        """Change fields of the stored operation. Raises `NotFound` unless `where` holds for it."""

        def change(current: Any) -> Any:  # noqa: ANN401 - both `T` and `OperationT`
            if not isinstance(current, type(operation)) or not where(current):
                raise NotFound(f"{operation.id} was deleted or has ended")
            return replace(current, updated_at=self.clock.now(), **changes)

        row: TableRow[Any] = self._row(operation.namespace, operation.id)
        changed: OperationT = await row.update(self.store, change)
        return changed

    async def cancel(self, operation: Operation | OperationStatus, user: str) -> T:
        """End an operation, upon which the leader stops it. Raises `Conflict` if it has ended."""

        def change(current: T) -> T:
            if not current.is_active:
                raise Conflict(f"the {current.kind_name} {current.id} has already ended")
            now, errors = self.clock.now(), (f"{user} has cancelled it",)
            ended = replace(current, phase="Failed", errors=errors, cancelled_by=user)
            return replace(ended, updated_at=now, finished_at=now, stall="", stalled_at=None)

        return await self._row(operation.namespace, operation.id).update(self.store, change)

    async def mark_deleting[OperationT: Operation](self, operation: OperationT) -> OperationT:
        """Let the leader stop an operation, and delete its result and its row."""
        return await self.update(operation, lambda _: True, phase="Deleting", errors=())

    async def delete(self, operation: Operation) -> None:
        """Delete the row of an operation."""
        await self._row(operation.namespace, operation.id).delete(self.store)

    async def statuses(self, namespace: str, operation_id: str) -> list[OperationStatus]:
        """Return what users see of the operations, as `OperationSource.find` does."""
        if namespace and operation_id:
            found = await self.get(namespace, operation_id)
            return [found.status()] if found else []
        return [operation.status() for operation in await self.operations(namespace)]

    async def wait_for_change(self, seen: T, timeout_s: float) -> None:
        """Return when the row is no longer as it was seen, or after a timeout."""
        row = self._row(seen.namespace, seen.id)
        async with self.store.watch(WatchRequest(range=KeyRange(row.key))) as watch:
            if await row.get(self.store) == seen:
                await wait_at_most(anext(watch, None), timeout_s)

    @asynccontextmanager
    async def follow(self) -> AsyncIterator[AsyncIterator[tuple[str, T | None]]]:
        """Offer each later change by `name_of`; None for a row that is deleted or unreadable."""
        async with self.store.watch(WatchRequest(range=self._table.keys())) as watch:
            yield self._changes(watch)

    @staticmethod
    def name_of(operation: Operation) -> str:
        """Return the name of an operation's row."""
        return f"{operation.namespace}/{operation.id}"

    def _row(self, namespace: str, operation_id: str) -> TableRow[T]:
        return self._table.row(f"{namespace}/{operation_id}")

    async def _changes(self, watch: Watch) -> AsyncIterator[tuple[str, T | None]]:
        async for batch in watch:
            for event in batch.events:
                try:
                    operation = None if event.deleted else self._table.decode(event.kv).value
                except RowDamaged, RowOfLaterKind:
                    operation = None
                yield self._table.name_of(event.kv.key), operation
