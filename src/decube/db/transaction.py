"""Transactions over tables: strictly serializable, with optimistic concurrency.

All reads are of one revision. Writes stay in memory until the end, where one transaction of the
store compares everything that was read, and writes all or nothing:

    a row that was read, or was absent    its revision is the same
    a range of rows or index entries      none is newer, and the table has no newer deletion
    a new row, a new unique value         its key is absent
    the schema of each table              its revision is the same
    the required lock                     it is still the one that was taken

A transaction that read many rows compares the whole table instead of each row. Then it also
conflicts with changes of other rows.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import msgspec

from decube.db.commit import Footprint, RowWrite, commit
from decube.db.errors import UnreadableRow
from decube.db.query import QueryContext, Select
from decube.db.snapshot import Snapshot
from decube.kit.errors import Closed, Conflict, NotFound
from decube.store.pages import FIRST_PAGE_KEYS
from decube.store.types import KeyRange

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence
    from types import TracebackType
    from typing import Self

    from decube.db.catalog import Catalog, OpenTable
    from decube.db.locks import Lock
    from decube.db.table import Table
    from decube.store.protocol import Store
    from decube.store.types import KeyValue, RangeResult


class _Reads(Snapshot):
    """A transaction's snapshot: it records the read set, and overlays buffered writes."""

    def __init__(self, store: Store) -> None:
        super().__init__(store)
        self.footprints: dict[bytes, Footprint] = {}

    @property
    def is_read_only(self) -> bool:
        return False

    def footprint(self, table: OpenTable[Any]) -> Footprint:
        """Return the transaction's read set and write set in a table."""
        footprint = self.footprints.get(table.keys.prefix)
        if footprint is None:
            footprint = self.footprints[table.keys.prefix] = Footprint(table)
        return footprint

    def changes(self, table: OpenTable[Any]) -> Mapping[bytes, RowWrite]:
        return self.footprint(table).changes

    async def get(self, table: OpenTable[Any], keys: Sequence[bytes]) -> list[KeyValue | None]:
        footprint = self.footprint(table)
        if missing := [key for key in dict.fromkeys(keys) if key not in footprint.rows]:
            read = await super().get(table, missing)
            footprint.rows.update(zip(missing, read, strict=True))
        footprint.exact.update(keys)
        return [footprint.rows[key] for key in keys]

    async def first_pages(
        self, table: OpenTable[Any], ranges: Sequence[KeyRange], limit: int
    ) -> list[RangeResult]:
        self.footprint(table).ranges += ranges
        return await super().first_pages(table, ranges, limit)

    async def last_page(
        self, table: OpenTable[Any], keys: KeyRange, size: int
    ) -> tuple[list[KeyValue], KeyRange]:
        kvs, rest = await super().last_page(table, keys, size)
        self.footprint(table).ranges.append(KeyRange(rest.end, keys.end))
        return kvs, rest

    async def pages(
        self,
        table: OpenTable[Any],
        keys: KeyRange,
        first: int = FIRST_PAGE_KEYS,
        *,
        keys_only: bool = False,
    ) -> AsyncIterator[tuple[KeyValue, ...]]:
        footprint = self.footprint(table)
        index = len(footprint.ranges)
        footprint.ranges.append(keys)
        async for page in super().pages(table, keys, first, keys_only=keys_only):
            if not keys_only and page[0].key.startswith(table.keys.row):
                footprint.rows.update((kv.key, kv) for kv in page)
            # A query with a limit stops here, and then the rest was not read.
            footprint.ranges[index] = KeyRange(keys.key, page[-1].key + b"\0")
            yield page
        footprint.ranges[index] = keys


class Transaction:
    """Reads and writes that happen together or not at all: `async with db.transaction() as tx`.

    It ends with the block, and is dropped when the block raises. The end raises `Conflict` if
    another client has changed what was read: repeat the block, or let `Database.retry` do it. It
    raises `AlreadyExists` for an inserted row whose key or unique value exists, `TooManyOperations`
    and `LockLost`. Do not use it from several tasks at once.
    """

    def __init__(self, store: Store, tables: Catalog, lock: Lock | None = None) -> None:
        self._store = store
        self._tables = tables
        self._lock = lock
        self._reads = _Reads(store)
        self._is_open = True

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self._is_open = False
        if kind is None:
            footprints = tuple(self._reads.footprints.values())
            await commit(self._store, self._tables, footprints, self._reads.revision, self._lock)

    async def get[Row: Table](self, table: type[Row], key: object) -> Row | None:
        """Return the row with a primary key, or None."""
        opened = await self._open(table)
        row_key = opened.rows.key(key)
        try:
            text = await self._text(opened, row_key)
            return None if text is None else opened.rows.decode(row_key, text)
        except UnreadableRow:
            await self._tables.reopen(table)
            raise

    def select[Row: Table](self, table: type[Row]) -> Select[Row]:
        """Return a query of all rows, which sees the changes of this transaction."""
        return Select(QueryContext(self._tables, lambda: self._reads, self._run), table)

    async def insert[Row: Table](self, row: Row) -> Row:
        """Insert a row and return it, with its auto-increment key.

        A key or unique value that exists is reported at the end of the transaction.
        """
        table = await self._open(type(row))
        definition = table.definition
        name = definition.key.name
        is_numbered = definition.is_numbered and getattr(row, name) == 0
        if definition.is_numbered:
            row = await self._numbered(table, row)
        checked, text = table.rows.encode(row)
        key = table.rows.key(getattr(checked, name))
        footprint = self._reads.footprint(table)
        change = footprint.changes.get(key)
        if footprint.rows.get(key) if change is None else change.text:
            raise table.exists(key, key, text)
        entries = table.entries_of(key, checked, text)
        footprint.changes[key] = RowWrite(text, entries, is_numbered)
        return checked

    async def insert_many[Row: Table](self, rows: Iterable[Row]) -> list[Row]:
        """Add rows and return them."""
        return [await self.insert(row) for row in rows]

    async def update[Row: Table](self, row: Row) -> Row:
        """Replace the row with the same primary key. Raises `NotFound`."""
        table = await self._open(type(row))
        key = table.rows.key(getattr(row, table.definition.key.name))
        text = await self._text(table, key)
        if text is None:
            value = getattr(row, table.definition.key.name)
            raise NotFound(f"{table.definition.row_type.__name__} {value!r} does not exist")
        return self._replace(table, key, row, text)

    async def upsert[Row: Table](self, row: Row) -> Row:
        """Replace the row with the same primary key, or add it."""
        table = await self._open(type(row))
        value = getattr(row, table.definition.key.name)
        if table.definition.is_numbered and value == 0:
            return await self.insert(row)
        key = table.rows.key(value)
        text = await self._text(table, key)
        return await self.insert(row) if text is None else self._replace(table, key, row, text)

    async def delete[Row: Table](self, table: type[Row], key: object) -> bool:
        """Delete the row with a primary key; return whether it existed."""
        opened = await self._open(table)
        row_key = opened.rows.key(key)
        if await self._text(opened, row_key) is None:
            return False
        self._reads.footprint(opened).changes[row_key] = RowWrite(None, {})
        return True

    async def _numbered[Row: Table](self, table: OpenTable[Row], row: Row) -> Row:
        """Return the row with its auto-increment key assigned or reserved."""
        name = table.definition.key.name
        number = getattr(row, name)
        if type(number) is not int:
            return row  # its type is rejected later
        try:
            if number != 0:
                await table.numbers.skip(number)
                return row
            return msgspec.structs.replace(row, **{name: await table.numbers.next()})
        except Conflict:
            self._tables.forget(table)
            raise

    def _replace[Row: Table](
        self, table: OpenTable[Row], key: bytes, row: Row, old_json: bytes
    ) -> Row:
        checked, text = table.rows.encode(row, old_json)
        if text != old_json:
            entries = table.entries_of(key, checked, text)
            self._reads.footprint(table).changes[key] = RowWrite(text, entries)
        return checked

    async def _text(self, table: OpenTable[Any], key: bytes) -> bytes | None:
        """Return the JSON of a row as this transaction sees it."""
        change = self._reads.changes(table).get(key)
        if change is not None:
            return change.text
        (row,) = await self._reads.get(table, (key,))
        return None if row is None else table.rows.text(row)

    async def _run[T](self, function: Callable[[Transaction], Awaitable[T]]) -> T:
        return await function(self)

    async def _open[Row: Table](self, table: type[Row]) -> OpenTable[Row]:
        if not self._is_open:
            raise Closed("the transaction has ended: use it inside its `async with` block")
        return await self._tables.open(table)
