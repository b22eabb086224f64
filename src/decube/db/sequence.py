"""Allocates the auto-increment keys of a table.

A client reserves blocks in the store, each twice the size of the one before, so that most inserts
need no request for their number. Numbers are unique. The rest of a block is lost when the client
ends, and clients that insert at the same time use different blocks.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from decube.db.schema import ABSENT
from decube.kit.errors import Conflict, Corrupt, Internal
from decube.store.types import KeyRange, Put, RangeRequest, RangeResult, Txn, has_revision

if TYPE_CHECKING:
    from decube.db.schema import TableKeys
    from decube.store.protocol import Store
    from decube.store.types import Revision

_BLOCK_MAX: Final = 1024


class KeySequence:
    """A client's reserved block of auto-increment keys, valid for one schema revision."""

    def __init__(self, store: Store, keys: TableKeys, schema_revision: Revision) -> None:
        self._store = store
        self._key = keys.last
        self._same_schema = has_revision(keys.schema, schema_revision)
        self._block = 1
        self._next = 1
        self._end = 1
        self._reserving = asyncio.Lock()

    def expect(self, count: int) -> None:
        """Enlarge the next block for `count` keys that are about to be taken."""
        missing = count - (self._end - self._next)
        self._block = max(self._block, min(missing, _BLOCK_MAX))

    def take(self) -> int | None:
        """Return the next reserved key without a request, or None if the block is used up."""
        if self._next >= self._end:
            return None
        self._next += 1
        return self._next - 1

    async def next(self) -> int:
        """Return the next key, reserving a block if needed. `Conflict`: the schema changed."""
        if self._next >= self._end:
            async with self._reserving:
                if self._next >= self._end:
                    await self._reserve(0)
        number = self._next
        self._next += 1
        return number

    async def skip(self, number: int) -> None:
        """Advance the sequence past a key that the program chose explicitly."""
        if number >= self._end:
            async with self._reserving:
                if number >= self._end:
                    await self._reserve(number)
        self._next = max(self._next, number + 1)

    async def _reserve(self, last: int) -> None:
        """Reserve a block of keys after all reserved ones, and after `last`."""
        read = RangeRequest(range=KeyRange(self._key))
        current, compared = await self._store.range(read), None
        while current.kvs != compared:
            compared = current.kvs
            kv = compared[0] if compared else None
            try:
                start = max(last, int(kv.value) if kv else 0) + 1
            except ValueError as error:
                raise Corrupt("the last number of a table is not a number") from error
            end = start + self._block
            put = Put(self._key, b"%d" % (end - 1))
            unchanged = has_revision(self._key, kv.mod_revision if kv else ABSENT)
            result = await self._store.txn(
                Txn(compares=(self._same_schema, unchanged), success=(put,), failure=(read,))
            )
            if result.succeeded:
                self._next, self._end = start, end
                self._block = min(2 * self._block, _BLOCK_MAX)
                return
            (reread,) = result.results
            if not isinstance(reread, RangeResult):
                raise Internal("a read returned another result")
            current = reread
        raise Conflict("the schema has changed: retry")
