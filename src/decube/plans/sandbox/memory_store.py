"""The store of a sandbox: keys, transactions and watches in Python, in one thread.

The embedded engine has threads, which a fork loses, and with them no loop could tell when nothing
is left to do. Leases never end, and the history is never compacted.
"""

from __future__ import annotations

import asyncio
import operator
from bisect import bisect_left, bisect_right, insort
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any, Final, Self

from decube.store.types import (
    Compare,
    CompareTarget,
    Delete,
    DeleteResult,
    Event,
    KeyRange,
    KeyValue,
    LeaseGrant,
    LeaseId,
    Operation,
    OperationResult,
    Put,
    PutResult,
    RangeRequest,
    RangeResult,
    Revision,
    Txn,
    TxnResult,
    WatchBatch,
    WatchRequest,
)

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Iterable, Mapping

_OPERATORS: Final[Mapping[str, Callable[[Any, Any], bool]]] = {
    "=": operator.eq,
    "!=": operator.ne,
    "<": operator.lt,
    ">": operator.gt,
}
_ABSENT: Final = KeyValue(b"", b"", Revision(0), Revision(0), 0)
_REVISION_OF_EVENT: Final = operator.attrgetter("kv.mod_revision")


class MemoryStore:
    """The part of `Store` that the registry and the watch caches use."""

    def __init__(self) -> None:
        self.revision = Revision(1)
        self.observers: list[Callable[[Event], None]] = []
        """Called with each change, as soon as its transaction has ended."""
        self._rows: dict[bytes, KeyValue] = {}
        self._keys: list[bytes] = []
        self._history: list[Event] = []
        self._watches: list[_MemoryWatch] = []

    def load(self, rows: Iterable[tuple[bytes, bytes]]) -> None:
        """Add many keys and values without events, before anything watches them."""
        for key, value in rows:
            self.revision = revision = Revision(self.revision + 1)
            self._rows[key] = KeyValue(key, value, revision, revision, 1)
        self._keys = sorted(self._rows)

    def get(self, key: bytes) -> KeyValue | None:
        """Return the current version of a key."""
        return self._rows.get(key)

    def rows_under(self, prefix: bytes) -> list[KeyValue]:
        """Return the current versions of the keys with a prefix."""
        return [self._rows[key] for key in self._keys_in(KeyRange.prefix(prefix))]

    async def range(self, request: RangeRequest) -> RangeResult:
        """Read keys."""
        return self._read(request)

    async def txn(self, request: Txn) -> TxnResult:
        """Evaluate a transaction, and let other tasks run, as a real write does."""
        events: list[Event] = []
        result = self._evaluate(request, Revision(self.revision + 1), events)
        if events:
            self._history += events
            for watch in self._watches:
                watch.deliver(events)
            for observe in self.observers:
                for event in events:
                    observe(event)
        await asyncio.sleep(0)
        return result

    @asynccontextmanager
    async def watch(self, request: WatchRequest) -> AsyncIterator[_MemoryWatch]:
        """Open a watch."""
        watch = _MemoryWatch(self, request.range)
        if request.start_revision:
            watch.deliver(self._events_after(request.start_revision - 1))
        self._watches.append(watch)
        try:
            yield watch
        finally:
            self._watches.remove(watch)

    async def lease_grant(self, ttl_s: int, lease_id: LeaseId | None = None) -> LeaseGrant:
        """Grant a lease that never ends."""
        return LeaseGrant(lease_id or LeaseId(self.revision), ttl_s)

    def _events_after(self, revision: int) -> list[Event]:
        return self._history[bisect_right(self._history, revision, key=_REVISION_OF_EVENT) :]

    def _keys_in(self, keys: KeyRange) -> list[bytes]:
        if not keys.end:
            return [keys.key] if keys.key in self._rows else []
        end = len(self._keys) if keys.end == b"\0" else bisect_left(self._keys, keys.end)
        return self._keys[bisect_left(self._keys, keys.key) : end]

    def _read(self, request: RangeRequest) -> RangeResult:
        keys, earlier = self._keys_in(request.range), dict[bytes, KeyValue | None]()
        if request.revision:
            for event in reversed(self._events_after(request.revision)):
                if _contains(request.range, event.kv.key):
                    earlier[event.kv.key] = event.previous
        if earlier:
            keys = sorted(key for key in {*keys, *earlier} if earlier.get(key, _ABSENT))
        if request.count_only:
            return RangeResult(self.revision, (), len(keys), more=False)
        page = keys[: request.limit] if request.limit else keys
        rows = tuple(earlier.get(key) or self._rows[key] for key in page)
        return RangeResult(self.revision, rows, len(keys), more=len(page) < len(keys))

    def _evaluate(self, txn: Txn, revision: Revision, events: list[Event]) -> TxnResult:
        succeeded = all(map(self._holds, txn.compares))
        operations = txn.success if succeeded else txn.failure
        results = tuple(self._execute(operation, revision, events) for operation in operations)
        return TxnResult(self.revision, succeeded, results)

    def _holds(self, compare: Compare) -> bool:
        rows = [self._rows[key] for key in self._keys_in(compare.range)]
        if not rows and compare.target is CompareTarget.VALUE:
            return False
        holds = _OPERATORS[compare.operator]
        return all(
            holds(getattr(row, compare.target), compare.operand) for row in rows or (_ABSENT,)
        )

    def _execute(
        self, operation: Operation, revision: Revision, events: list[Event]
    ) -> OperationResult:
        match operation:
            case Put(key=key):
                if (old := self._rows.get(key)) is None:
                    insort(self._keys, key)
                created, version = (old.create_revision, old.version + 1) if old else (revision, 1)
                row = KeyValue(key, operation.value, created, revision, version, operation.lease)
                self._rows[key], self.revision = row, revision
                events.append(Event(row, previous=old))
                return PutResult(revision, old if operation.prev_kv else None)
            case Delete():
                rows = tuple(map(self._rows.pop, self._keys_in(operation.range)))
                for row in rows:
                    del self._keys[bisect_left(self._keys, row.key)]
                    tombstone = KeyValue(row.key, b"", Revision(0), revision, 0)
                    events.append(Event(tombstone, deleted=True, previous=row))
                    self.revision = revision
                return DeleteResult(self.revision, len(rows), rows if operation.prev_kv else ())
            case Txn():
                return self._evaluate(operation, revision, events)
        return self._read(operation)


class _MemoryWatch:
    """A `Watch` whose batches have everything up to the store's current revision."""

    def __init__(self, store: MemoryStore, keys: KeyRange) -> None:
        self._store = store
        self._keys = keys
        self._events: list[Event] = []
        self._is_due = asyncio.Event()

    def deliver(self, events: Iterable[Event]) -> None:
        for event in events:
            if _contains(self._keys, event.kv.key):
                self._events.append(event)
                self._is_due.set()

    def request_progress(self) -> None:
        self._is_due.set()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> WatchBatch:
        await self._is_due.wait()
        self._is_due.clear()
        events, self._events = tuple(self._events), []
        return WatchBatch(self._store.revision, events)


def _contains(keys: KeyRange, key: bytes) -> bool:
    if not keys.end:
        return key == keys.key
    return keys.key <= key and (key < keys.end or keys.end == b"\0")
