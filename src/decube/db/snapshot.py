"""Snapshot isolation: all reads use the store revision of the first read."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from decube.kit.errors import Conflict
from decube.kit.tasks import run_all
from decube.store.pages import FIRST_PAGE_KEYS, last_page, next_page_key_limit
from decube.store.types import LATEST, KeyRange, RangeRequest, RangeResult, Txn

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Mapping, Sequence

    from decube.db.catalog import OpenTable
    from decube.db.commit import RowWrite
    from decube.store.protocol import Store
    from decube.store.types import KeyValue

# etcd allows 128 operations in a transaction, and a fenced store needs one of them.
RANGES_PER_READ: Final = 100
PAGE_BYTES: Final = 512 * 1024


class SchemaChanged(Conflict):
    """A table's schema changed while it was read: the table must be reopened."""


class Snapshot:
    """The rows of tables at one revision. `revision` is 0 before the first read."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._is_local = getattr(store, "backend", "").startswith("embedded")
        self.revision = LATEST

    @property
    def is_read_only(self) -> bool:
        """Whether it is read-only, and not part of a transaction that records its reads."""
        return True

    def changes(self, table: OpenTable[Any]) -> Mapping[bytes, RowWrite]:
        """Return a table's buffered writes, by row key."""
        del table
        return {}

    async def get(self, table: OpenTable[Any], keys: Sequence[bytes]) -> list[KeyValue | None]:
        """Read a page of rows by their keys."""
        del table
        results = await self._read([KeyRange(key) for key in keys], 0)
        return [result.kvs[0] if result.kvs else None for result in results]

    async def first_pages(
        self, table: OpenTable[Any], ranges: Sequence[KeyRange], limit: int
    ) -> list[RangeResult]:
        """Read the first entries of several ranges of an index.

        Raises `SchemaChanged` if the schema, and so possibly the index, changed since the table was
        opened.
        """
        schema, *pages = await self._read([KeyRange(table.keys.schema), *ranges], limit)
        if not schema.kvs or schema.kvs[0].mod_revision != table.schema_revision:
            raise SchemaChanged(f"the schema of {table.definition.name} has changed: retry")
        return pages

    async def pages(
        self,
        table: OpenTable[Any],
        keys: KeyRange,
        first: int = FIRST_PAGE_KEYS,
        *,
        keys_only: bool = False,
    ) -> AsyncIterator[tuple[KeyValue, ...]]:
        """Read rows or index entries in pages of about half a MiB; the first has `first` keys."""
        del table
        rest, limit, more = keys, first, True
        while more:
            page = await self._store.range(self._request(rest, limit, keys_only=keys_only))
            self.revision, more = self.revision or page.revision, page.more
            if page.kvs:
                yield page.kvs
                rest = KeyRange(page.kvs[-1].key + b"\0", keys.end)
            limit = next_page_key_limit(page.kvs, PAGE_BYTES)

    async def last_page(
        self, table: OpenTable[Any], keys: KeyRange, size: int
    ) -> tuple[list[KeyValue], KeyRange]:
        """Read the last rows or index entries of a range; return them and the range before them.

        Rows have only their keys.
        """
        keys_only = keys.key.startswith(table.keys.row)

        async def read(part: KeyRange, limit: int) -> RangeResult:
            result = await self._store.range(self._request(part, limit, keys_only=keys_only))
            self.revision = self.revision or result.revision
            return result

        return await last_page(read, keys, size)

    async def count(self, keys: KeyRange) -> int:
        """Count the keys of a range."""
        request = RangeRequest(range=keys, revision=self.revision, count_only=True)
        result = await self._store.range(request)
        self.revision = self.revision or result.revision
        return result.count

    async def _read(self, ranges: Sequence[KeyRange], limit: int) -> list[RangeResult]:
        """Read ranges, as many together as a transaction allows.

        In this process, a read takes microseconds, but a transaction waits for earlier writes.
        """
        size = 1 if self._is_local else RANGES_PER_READ
        batches = [ranges[start : start + size] for start in range(0, len(ranges), size)]
        reads = (self._read_batch(batch, limit) for batch in batches)
        # Only reads of a chosen revision can be concurrent.
        if len(batches) > 1 and self.revision and not self._is_local:
            return [result for batch in await run_all(*reads) for result in batch]
        return [result for read in reads for result in await read]

    async def _read_batch(self, ranges: Sequence[KeyRange], limit: int) -> list[RangeResult]:
        reads = tuple(self._request(keys, limit) for keys in ranges)
        if len(reads) == 1:
            results = [await self._store.range(reads[0])]
        else:
            response = await self._store.txn(Txn(success=reads))
            results = [read for read in response.results if isinstance(read, RangeResult)]
        self.revision = self.revision or results[-1].revision
        return results

    def _request(self, keys: KeyRange, limit: int, *, keys_only: bool = False) -> RangeRequest:
        return RangeRequest(range=keys, revision=self.revision, limit=limit, keys_only=keys_only)
