"""Collects the writes of several operations on objects, and commits all of them or none.

So a change of many objects passes through the services that validate and authorize single ones.
An operation sees the staged writes before it. Its conditions are checked at the commit.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.errors import Conflict, Exhausted, require
from decube.store.types import Delete, KeyValue, Put, RangeResult, Revision, Txn, TxnResult

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.store.protocol import Store
    from decube.store.types import Compare, RangeRequest

_COMPARES_MAX: Final = 112
_WRITES_PER_GROUP: Final = 16
"""etcd allows 128 operations in a transaction, and nested ones get what the outer one leaves."""
_BYTES_MAX: Final = 1 << 20
_STAGED: Final = Revision(1)
_ATTEMPTS_MAX: Final = 8
_CONTENTION: Final = BackoffPolicy(initial_s=0.005, max_s=0.2)


class StagedWrites:
    """Stands in for the store in `Objects`, for reads and writes of single keys."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._compares: dict[Compare, None] = {}
        self._writes: dict[bytes, Put | Delete] = {}

    async def range(self, request: RangeRequest) -> RangeResult:
        """Read a key as it will be after the commit."""
        require(not request.range.end, "a stage reads single keys")
        if (write := self._writes.get(request.range.key)) is None:
            return await self._store.range(request)
        if isinstance(write, Delete):
            return RangeResult(_STAGED, (), 0, more=False)
        row = KeyValue(write.key, write.value, _STAGED, _STAGED, 1, write.lease)
        return RangeResult(_STAGED, (row,), 1, more=False)

    async def txn(self, txn: Txn) -> TxnResult:
        """Stage a transaction, as if its conditions held."""
        for compare in txn.compares:
            if compare.range.key not in self._writes:  # else its first write had the condition
                self._compares[compare] = None
        for write in txn.success:
            require(isinstance(write, Put | Delete), "a stage takes only puts and deletes")
            if isinstance(write, Put | Delete):
                self._writes[write.key if isinstance(write, Put) else write.range.key] = write
        return TxnResult(_STAGED, succeeded=True, results=())

    def transaction(self) -> Txn:
        """Return the transaction of all staged writes. Raises `Exhausted`."""
        writes = tuple(self._writes.values())
        size = sum(len(write.value) for write in writes if isinstance(write, Put))
        if len(self._compares) > _COMPARES_MAX or size > _BYTES_MAX:
            raise Exhausted(
                f"{len(self._compares)} objects with {size} bytes would change at once, at most "
                f"{_COMPARES_MAX} with {_BYTES_MAX} bytes can"
            )
        starts = range(0, len(writes), _WRITES_PER_GROUP)
        groups = (Txn(success=writes[start : start + _WRITES_PER_GROUP]) for start in starts)
        return Txn(compares=tuple(self._compares), success=tuple(groups))

    async def commit(self) -> None:
        """Write everything. Raises `Exhausted`, and `Conflict` if another writer was faster."""
        if not (await self._store.txn(self.transaction())).succeeded:
            raise Conflict("nothing was written, because an object has changed in the meantime")


async def retry_on_conflict[T](stage_and_commit: Callable[[], Awaitable[T]]) -> T:
    """Repeat a change while other writers are faster. A `Conflict` with a reason is final."""
    backoff = Backoff(_CONTENTION)
    for _ in range(_ATTEMPTS_MAX - 1):
        try:
            return await stage_and_commit()
        except Conflict as error:
            if "reason" in error.details:
                raise
        await backoff.pause()
    return await stage_and_commit()
