"""Reads a range with values of unknown sizes in pages."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Sequence

    from decube.store.protocol import Store
    from decube.store.types import KeyValue

FIRST_PAGE_KEYS: Final = 4
# Limits a page after small values: large ones can follow, and a page is in memory as a whole.
PAGE_KEYS_MAX: Final = 500
_PAGE_BYTES: Final = 512 * 1024


def next_page_keys(page: Sequence[KeyValue], bytes_wanted: int) -> int:
    """Return the number of keys for the next page, which has about these bytes.

    A page has at most four times as many keys as the one before.
    """
    if not page:
        return FIRST_PAGE_KEYS
    bytes_each = sum(len(kv.key) + len(kv.value) for kv in page) // len(page) + 1
    return max(1, min(bytes_wanted // bytes_each, 4 * len(page), PAGE_KEYS_MAX))


async def has_rows(store: Store, *ranges: KeyRange, serializable: bool) -> bool:
    """Return whether one of the ranges has a row. It reads no value."""
    for keys in ranges:
        request = RangeRequest(range=keys, limit=1, keys_only=True, serializable=serializable)
        if (await store.range(request)).kvs:
            return True
    return False


async def read_all(store: Store, keys: KeyRange) -> AsyncIterator[KeyValue]:
    """Yield the rows of a range, page by page. Each page has its own revision."""
    limit = FIRST_PAGE_KEYS
    while True:
        page = await store.range(RangeRequest(range=keys, limit=limit))
        for row in page.kvs:
            yield row
        if not page.more or not page.kvs:
            return
        keys = KeyRange(page.kvs[-1].key + b"\0", keys.end)
        limit = next_page_keys(page.kvs, _PAGE_BYTES)
