"""Executes a query on a snapshot, in pages.

Rows that an index leads to are read a hundred at a time, or more if all stay in memory anyway. In a
transaction, its own changes replace the stored rows before anything is sorted or counted.
"""

from __future__ import annotations

from contextlib import aclosing
from typing import TYPE_CHECKING, Final

import msgspec

from decube.db.conditions import All, Condition
from decube.db.definition import FieldInfo
from decube.db.planner import (
    ALL_ROWS,
    ONE_ROW_EACH,
    Plan,
    choose_access_path,
    has_order,
    predicate,
    sort,
)
from decube.db.snapshot import PAGE_BYTES, RANGES_PER_READ
from decube.db.table import Table
from decube.store.pages import next_page_key_limit
from decube.store.types import KeyRange

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Iterable, Sequence

    from decube.db.catalog import OpenTable
    from decube.db.snapshot import Snapshot
    from decube.store.types import KeyValue

# A sort with a limit drops the rest of the rows when it has collected this many.
_SORTED_AT_ONCE: Final = 1000


class Query(msgspec.Struct, frozen=True):
    """The conditions, order, limit and offset of a query. `order` has (field, descending)."""

    conditions: tuple[Condition, ...] = ()
    order: tuple[tuple[FieldInfo, bool], ...] = ()
    limit: int | None = None
    skip: int = 0
    is_collected: bool = False
    """Whether the caller keeps the whole result in memory."""


class QueryExecution[Row: Table]:
    """One execution of a query on a snapshot."""

    def __init__(self, table: OpenTable[Row], snapshot: Snapshot, query: Query) -> None:
        self.table = table
        self.snapshot = snapshot
        self._query = query
        self._matches = predicate(table.definition, All(query.conditions))
        self._changes = dict(snapshot.changes(table))
        is_limited = query.limit is not None
        self._access = choose_access_path(
            table, query.conditions, query.order, is_limited=is_limited
        )
        self._sorts = bool(self._changes) or not has_order(self._access, query.order)
        # Pages are small because rows can be large. That saves no memory if all rows are kept.
        self._keeps_rows = (
            query.is_collected and self._access.covers and not query.skip and not is_limited
        )

    def plan(self) -> Plan:
        """Return the query plan, for `explain`."""
        field = self._access.field
        return Plan(None if self._access.rank == ALL_ROWS else field.name, self._sorts)

    async def count(self) -> int:
        """Count the rows, if possible without reading them."""
        query = self._query
        if self._access.covers and not self._changes and self.snapshot.is_read_only:
            if self._access.field is not self.table.definition.key:
                await self.snapshot.first_pages(self.table, (), 0)
            total = sum([await self.snapshot.count(keys) for keys in self._access.ranges])
            total = max(0, total - query.skip)
            return total if query.limit is None else min(total, query.limit)
        return sum([len(rows) async for rows in self.pages()])

    async def pages(self) -> AsyncGenerator[list[Row]]:
        """Return the rows of the query, in pages that are not empty."""
        skip, left = self._query.skip, self._query.limit
        if left == 0:
            return
        async with aclosing(self._sorted() if self._sorts else self._matching()) as source:
            async for rows in source:
                kept = rows[skip:] if left is None else rows[skip : skip + left]
                skip = max(0, skip - len(rows))
                if kept:
                    yield kept
                if left is not None:
                    left -= len(kept)
                    if left <= 0:
                        return

    async def _sorted(self) -> AsyncGenerator[list[Row]]:
        """Return all matching rows in order; with a limit, only the first ones are kept."""
        table, query = self.table, self._query
        kept = None if query.limit is None else query.skip + query.limit
        rows: list[Row] = []
        async for page in self._matching():
            rows += page
            if kept is not None and len(rows) > 2 * kept + _SORTED_AT_ONCE:
                sort(rows, table.definition, query.order)
                del rows[kept:]
        for key, change in self._changes.items():
            if change.text is not None:
                row = table.rows.decode(key, change.text)
                if self._matches(row):
                    rows.append(row)
        sort(rows, table.definition, query.order)
        yield rows

    async def _matching(self) -> AsyncGenerator[list[Row]]:
        """Yield the matching rows that this transaction has not changed, in scan order."""
        rows = self.table.rows
        async for page in self._candidates():
            decoded = [
                rows.decode(kv.key, rows.text(kv)) for kv in page if kv.key not in self._changes
            ]
            yield [row for row in decoded if self._matches(row)]

    async def _candidates(self) -> AsyncGenerator[Sequence[KeyValue]]:
        """Yield the stored rows that the access path selects, before filtering."""
        table, access = self.table, self._access
        is_descending = not self._sorts and any(descending for _, descending in self._query.order)
        if access.rank == ONE_ROW_EACH:
            source = self._point_lookups(is_descending=is_descending)
        elif is_descending:
            source = self._descending()
        elif access.field is not table.definition.key:
            source = self._index_scan()
        else:
            for keys in access.ranges:
                async for rows in self.snapshot.pages(table, keys):
                    yield rows
            return
        size = self._first_page_size()
        async for row_keys in source:
            while row_keys:
                kvs = await self.snapshot.get(table, row_keys[:size])
                page = [kv for kv in kvs if kv is not None]
                yield page
                row_keys = row_keys[size:]  # noqa: PLW2901
                # A filter rejects some, so that more are needed.
                size = min(4 * size, RANGES_PER_READ)
                if self._keeps_rows:
                    size = max(size, next_page_key_limit(page, PAGE_BYTES))

    async def _point_lookups(self, *, is_descending: bool) -> AsyncGenerator[list[bytes]]:
        """Yield the row keys of a primary key lookup."""
        yield sorted((keys.key for keys in self._access.ranges), reverse=is_descending)

    async def _index_scan(self) -> AsyncGenerator[list[bytes]]:
        """Yield the row keys of an index scan."""
        async for entries in self._entries():
            yield self._rows_of(entries)

    async def _entries(self) -> AsyncGenerator[Sequence[KeyValue]]:
        """Yield the index entries in the ranges of the access path."""
        table, ranges = self.table, self._access.ranges
        for start in range(0, len(ranges), RANGES_PER_READ):
            batch = ranges[start : start + RANGES_PER_READ]
            results = await self.snapshot.first_pages(table, batch, self._first_page_size())
            entries: list[KeyValue] = []
            for keys, result in zip(batch, results, strict=True):
                entries += result.kvs
                if result.more:
                    yield entries
                    entries = []
                    rest = KeyRange(result.kvs[-1].key + b"\0", keys.end)
                    async for page in self.snapshot.pages(table, rest, RANGES_PER_READ):
                        yield page
            yield entries

    async def _descending(self) -> AsyncGenerator[list[bytes]]:
        """Return the keys of the rows in descending order."""
        table, is_key = self.table, self._access.field is self.table.definition.key
        if not is_key:
            await self.snapshot.first_pages(table, (), 0)
        for keys in reversed(self._access.ranges):
            rest = keys
            if self._query.limit is not None:
                # With a limit, the rest is usually not needed.
                last, rest = await self.snapshot.last_page(table, keys, self._first_page_size())
                yield self._rows_of(reversed(last))
            kvs: list[KeyValue] = []
            if rest.key < rest.end:
                async for page in self.snapshot.pages(table, rest, keys_only=is_key):
                    kvs += page
            yield self._rows_of(reversed(kvs))

    def _rows_of(self, kvs: Iterable[KeyValue]) -> list[bytes]:
        """Map scanned key-values, rows or index entries, to row keys."""
        if self._access.field is self.table.definition.key:
            return [kv.key for kv in kvs]
        return [self.table.keys.row + entry.value for entry in kvs]

    def _first_page_size(self) -> int:
        """Return the size of the first page: enough for the offset and a small limit."""
        query = self._query
        needed = RANGES_PER_READ if query.limit is None else query.skip + query.limit
        return min(needed, RANGES_PER_READ)
