"""Paginated lists of objects. All pages of a list are read at the same revision.

All pages of a list are read at the revision of the first page, which the token contains, so a
client that follows them sees one state of the store. A page ends at `limit` objects, at
`PAGE_BYTES_MAX` of stored data or after `PAGE_ROWS_READ_MAX` rows, whichever comes first. So a page
may have fewer objects than requested, even none, and still have a successor.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from decube.kit.errors import Compacted, Invalid
from decube.model.metadata import Resource, ResourceVersion
from decube.model.names import Namespace
from decube.model.selector import EVERYTHING, Selector
from decube.objects.continue_token import ListCursor, decode_cursor, encode_cursor, listing_digest
from decube.objects.namespace_start import require_own_revision
from decube.store.types import LATEST, KeyRange, RangeRequest, Revision

if TYPE_CHECKING:
    from decube.objects.codec import Codec
    from decube.objects.kind import Kind
    from decube.store.protocol import Store
    from decube.store.types import KeyValue, RangeResult

PAGE_LIMIT_DEFAULT = 500
PAGE_LIMIT_MAX = 5_000
PAGE_BYTES_MAX = 2 * 1024 * 1024
"""Keeps a page below gRPC's usual message limit of 4 MiB with a last object of any size."""
PAGE_ROWS_READ_MAX = 20_000

UNREADABLE_NAMES_MAX = 3
"""Unreadable rows that a page names; the log has all of them."""
UNREADABLE_NAME_LENGTH_MAX = 4096
"""Longer names are only counted, because a key may have any length."""

_CHUNK_ROWS_FIRST = 64
_CHUNK_ROWS_MAX = 500


class ListQuery(msgspec.Struct, frozen=True, kw_only=True):
    """The options of a list. `namespace` None means all; `limit` 0 means the default.

    `fields` are names of the kind's fields and the values that listed objects must have.
    """

    namespace: Namespace | None
    selector: Selector = EVERYTHING
    fields: dict[str, str] = {}
    limit: int = 0
    continue_token: str = ""


class Page[T: Resource](msgspec.Struct, frozen=True):
    """Objects in key order, as they were at `resource_version`.

    `unreadable` is the number of rows that were left out, and `unreadable_names` has the first of
    them: their keys without the kind's root, as `kit.text.escape_bytes` writes them.
    """

    items: tuple[T, ...]
    resource_version: ResourceVersion
    continue_token: str = ""
    unreadable: int = 0
    unreadable_names: tuple[str, ...] = ()


class Lister[T: Resource]:
    """Reads paginated lists of one kind."""

    def __init__(self, store: Store, kind: Kind[T], codec: Codec[T]) -> None:
        self._store = store
        self._kind = kind
        self._codec = codec

    async def page(self, query: ListQuery) -> Page[T]:
        """Read one page. Raises `Invalid` (limit, token) and `Compacted` (the token's revision)."""
        prefix = self._kind.prefix(query.namespace)
        filters = (part for pair in sorted(query.fields.items()) for part in pair)
        listing = listing_digest(
            self._kind.resource, query.namespace or "*", str(query.selector), *filters
        )
        position = decode_cursor(query.continue_token, listing) if query.continue_token else None
        if position is not None:
            await require_own_revision(self._store, query.namespace, position.resource_version)
        builder: _PageBuilder[T] = _PageBuilder(prefix, position, page_limit(query.limit))
        while not builder.is_full:
            result = await self._read_chunk(builder, query)
            self._add_to_page(result, builder, query)
            if not builder.more:
                break
        token = ""
        if builder.more:
            last = builder.last_key[len(prefix) :].decode(errors="surrogateescape")
            token = encode_cursor(ListCursor(ResourceVersion(builder.revision), last), listing)
        return Page(
            tuple(builder.items),
            ResourceVersion(builder.revision),
            token,
            builder.unreadable,
            tuple(builder.unreadable_names),
        )

    async def _read_chunk(self, builder: _PageBuilder[T], query: ListQuery) -> RangeResult:
        try:
            return await self._store.range(
                RangeRequest(
                    range=builder.rest,
                    limit=builder.chunk_rows(query),
                    revision=builder.revision,
                )
            )
        except Compacted as error:
            raise Compacted(
                f"the list of {self._kind.resource} that this page continues is of a "
                "revision that is compacted: list again, without the token",
                compact_revision=error.compact_revision,
            ) from error

    def _add_to_page(self, result: RangeResult, builder: _PageBuilder[T], query: ListQuery) -> None:
        if builder.revision == LATEST:
            builder.revision = result.revision
        taken = 0
        for row in result.kvs:
            taken += 1
            builder.count(row)
            item = self._codec.decode_or_report(row)
            if item is None:
                builder.skip_unreadable(self._kind.short_key(row.key))
            elif query.selector.matches(item.metadata.labels) and self._kind.has(
                item, query.fields
            ):
                builder.items.append(item)
            if builder.is_full:
                break
        if taken:
            builder.advance_past(result.kvs[taken - 1].key)
        builder.more = result.more or taken < len(result.kvs)


class _PageBuilder[T: Resource]:
    """Accumulates one page of a list, up to its limits of objects, bytes and scanned keys."""

    def __init__(self, prefix: bytes, position: ListCursor | None, limit: int) -> None:
        self._limit = limit
        self.rest = KeyRange.prefix(prefix)
        self.last_key = prefix
        self.revision = LATEST
        if position is not None:
            self.revision = Revision(position.resource_version)
            self.advance_past(prefix + position.last_key.encode(errors="surrogateescape"))
        self.items: list[T] = []
        self.unreadable = 0
        self.unreadable_names: list[str] = []
        self.more = True
        self._rows = 0
        self._bytes = 0

    @property
    def is_full(self) -> bool:
        return (
            len(self.items) >= self._limit
            or self._bytes >= PAGE_BYTES_MAX
            or self._rows >= PAGE_ROWS_READ_MAX
        )

    def count(self, row: KeyValue) -> None:
        self._rows += 1
        self._bytes += len(row.value)

    def skip_unreadable(self, name: str) -> None:
        self.unreadable += 1
        has_room = len(self.unreadable_names) < UNREADABLE_NAMES_MAX
        if has_room and len(name) <= UNREADABLE_NAME_LENGTH_MAX:
            self.unreadable_names.append(name)

    def advance_past(self, key: bytes) -> None:
        self.last_key = key
        self.rest = KeyRange(key + b"\0", self.rest.end)

    def chunk_rows(self, query: ListQuery) -> int:
        """Return how many keys to read next, estimated from the average value size so far."""
        takes_all = query.selector.is_everything and not query.fields
        rows_max = self._limit - len(self.items) if takes_all else _CHUNK_ROWS_MAX
        if not self._rows:
            return min(rows_max, _CHUNK_ROWS_FIRST)
        average = max(1, self._bytes // self._rows)
        return max(1, min(rows_max, _CHUNK_ROWS_MAX, (PAGE_BYTES_MAX - self._bytes) // average))


def page_limit(limit: int) -> int:
    """Return the effective page limit. Raises `Invalid` if it is out of bounds."""
    if not 0 <= limit <= PAGE_LIMIT_MAX:
        raise Invalid(
            f"limit {limit} is out of bounds: 1 to {PAGE_LIMIT_MAX}, or 0 for the default "
            f"of {PAGE_LIMIT_DEFAULT}",
            field="limit",
        )
    return limit or PAGE_LIMIT_DEFAULT
