"""The rows of backups in the store. The location, not the store, says which backups exist."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, TypeVar

import msgspec
from msgspec.structs import replace

from decube.backups.types import AnyOperation, Backup, Operation, Schedule
from decube.kit.errors import NotFound, Unavailable
from decube.model.reserved_keys import BACKUPS_PREFIX
from decube.store.types import Delete, KeyRange, KeyValue, Put, RangeRequest, Txn, has_revision

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from decube.kit.clock import Clock
    from decube.store.protocol import Store

OperationT = TypeVar("OperationT", bound=Operation)
OPERATIONS: Final = BACKUPS_PREFIX + b"operations/"
SCHEDULES: Final = BACKUPS_PREFIX + b"schedules/"
_LOCKS: Final = BACKUPS_PREFIX + b"locks/"
_PAGE_ROWS: Final = 500
_CONFLICTS_MAX: Final = 10
_OPERATION: Final = msgspec.json.Decoder(AnyOperation)


def operation_key(namespace: str, operation_id: str) -> bytes:
    """Return the key of an operation; without an id, the prefix of a namespace."""
    return OPERATIONS + f"{namespace}/{operation_id}".encode()


def decode_operation(value: bytes) -> AnyOperation | None:
    """Return None for a row that this release cannot read."""
    with suppress(ValueError):
        operation: AnyOperation = _OPERATION.decode(value)
        return operation
    return None


class BackupRecords:
    """Reads and writes the rows. All methods raise `DecubeError`."""

    def __init__(self, store: Store, clock: Clock) -> None:
        self.store = store
        self._clock = clock

    async def operations(self, namespace: str = "") -> list[AnyOperation]:
        """Return the operations of a namespace or of all, the newest first."""
        prefix = operation_key(namespace, "") if namespace else OPERATIONS
        found = [
            known async for row in self._scan(prefix) if (known := decode_operation(row.value))
        ]
        return sorted(found, key=lambda operation: operation.created_at, reverse=True)

    async def backups(self, namespace: str = "") -> list[Backup]:
        """Return the backups of a namespace or of all, the newest first."""
        return [found for found in await self.operations(namespace) if isinstance(found, Backup)]

    async def get(self, namespace: str, operation_id: str) -> AnyOperation | None:
        """Return an operation."""
        row = await self._row(operation_key(namespace, operation_id))
        return decode_operation(row.value) if row else None

    async def create(self, operation: Operation) -> bool:
        """Store an operation, unless its id exists."""
        return await self._put(operation_key(operation.namespace, operation.id), operation, 0)

    async def update(
        self,
        operation: OperationT,
        where: Callable[[Operation], bool] = lambda current: current.is_active,
        /,
        **changes: Any,  # noqa: ANN401 - its fields
    ) -> OperationT:
        """Change fields of the stored operation. Raises `NotFound` unless `where` holds for it."""
        key = operation_key(operation.namespace, operation.id)
        for _ in range(_CONFLICTS_MAX):
            row = await self._row(key)
            current = decode_operation(row.value) if row else None
            if row is None or not isinstance(current, type(operation)) or not where(current):
                raise NotFound(f"{operation.id} was deleted or has ended")
            changed: OperationT = replace(current, updated_at=self._clock.now(), **changes)
            if await self._put(key, changed, row.mod_revision):
                return changed
        raise Unavailable(f"{operation.id} changes too often: try again")

    async def delete(self, operation: Operation) -> None:
        """Delete the row of an operation."""
        await self._delete(operation_key(operation.namespace, operation.id))

    async def schedules(self) -> dict[str, Schedule]:
        """Return the schedules by namespace; "" is that of the cluster."""
        found = {}
        async for row in self._scan(SCHEDULES):
            with suppress(ValueError):
                schedule = msgspec.json.decode(row.value, type=Schedule)
                found[schedule.namespace] = schedule
        return found

    async def put_schedule(self, schedule: Schedule, previous: Schedule | None = None) -> None:
        """Store a schedule. With `previous`, only if that is still the stored one."""
        key = _schedule_key(schedule.namespace)
        if previous is None:
            await self.store.txn(Txn(success=(Put(key, msgspec.json.encode(schedule)),)))
        elif (row := await self._row(key)) and msgspec.json.decode(
            row.value, type=Schedule
        ) == previous:
            await self._put(key, schedule, row.mod_revision)

    async def delete_schedule(self, namespace: str) -> None:
        """Delete a schedule."""
        await self._delete(_schedule_key(namespace))

    async def locks(self) -> list[str]:
        """Return the files in the location with which this cluster's restic may hold a lock."""
        return [row.key.removeprefix(_LOCKS).decode() async for row in self._scan(_LOCKS)]

    async def add_lock(self, file: str) -> None:
        """Note a lock before it is written, so that the next leader can remove it."""
        await self.store.txn(Txn(success=(Put(_LOCKS + file.encode(), b"{}"),)))

    async def remove_lock(self, file: str) -> None:
        """Forget a lock whose file is gone."""
        await self._delete(_LOCKS + file.encode())

    async def _row(self, key: bytes) -> KeyValue | None:
        return next(iter((await self.store.range(RangeRequest(range=KeyRange(key)))).kvs), None)

    async def _put(self, key: bytes, value: object, revision: int) -> bool:
        put = Put(key, msgspec.json.encode(value))
        txn = Txn(compares=(has_revision(key, revision),), success=(put,))
        return (await self.store.txn(txn)).succeeded

    async def _delete(self, key: bytes) -> None:
        await self.store.txn(Txn(success=(Delete(KeyRange(key)),)))

    async def _scan(self, prefix: bytes) -> AsyncIterator[KeyValue]:
        keys = KeyRange.prefix(prefix)
        while True:
            page = await self.store.range(RangeRequest(range=keys, limit=_PAGE_ROWS))
            for row in page.kvs:
                yield row
            if not page.more:
                return
            keys = KeyRange(page.kvs[-1].key + b"\0", keys.end)


def _schedule_key(namespace: str) -> bytes:
    return SCHEDULES + (namespace or "_").encode()
