"""Paginated reads of a key range, forwards and backwards, with adaptive page sizes."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from decube.store.types import KeyRange, RangeRequest, RangeResult, Txn

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Sequence

    from decube.store.protocol import Store
    from decube.store.types import KeyValue

    Read = Callable[[KeyRange, int], Awaitable[RangeResult]]

FIRST_PAGE_KEYS: Final = 4
# Limits a page after small values: large ones can follow, and a page is in memory as a whole.
PAGE_KEYS_MAX: Final = 500
READS_PER_TRANSACTION: Final = 100
_PAGE_BYTES: Final = 512 * 1024
# The search ends when a range has at most this number of keys.
_KEYS_READ: Final = 500
_BYTE_MAX: Final = 255


def next_page_key_limit(page: Sequence[KeyValue], target_bytes: int) -> int:
    """Return the key limit for a next page of about `target_bytes`, growing at most fourfold."""
    if not page:
        return FIRST_PAGE_KEYS
    bytes_each = sum(len(kv.key) + kv.value_size for kv in page) // len(page) + 1
    return max(1, min(target_bytes // bytes_each, 4 * len(page), PAGE_KEYS_MAX))


async def has_rows(store: Store, *ranges: KeyRange, serializable: bool) -> bool:
    """Return whether any of the ranges has a key, without reading values."""
    for keys in ranges:
        request = RangeRequest(range=keys, limit=1, keys_only=True, serializable=serializable)
        if (await store.range(request)).kvs:
            return True
    return False


async def read_ranges(store: Store, requests: Sequence[RangeRequest]) -> list[RangeResult]:
    """Read ranges in order. Each `READS_PER_TRANSACTION` of them are read at one revision."""
    results: list[RangeResult] = []
    for start in range(0, len(requests), READS_PER_TRANSACTION):
        response = await store.txn(
            Txn(success=tuple(requests[start : start + READS_PER_TRANSACTION]))
        )
        results += [result for result in response.results if isinstance(result, RangeResult)]
    return results


async def read_all(
    store: Store, keys: KeyRange, *, serializable: bool = False
) -> AsyncIterator[KeyValue]:
    """Yield the rows of a range, page by page. Each page has its own revision."""
    limit = FIRST_PAGE_KEYS
    while True:
        page = await store.range(RangeRequest(range=keys, limit=limit, serializable=serializable))
        for row in page.kvs:
            yield row
        if not page.more or not page.kvs:
            return
        keys = KeyRange(page.kvs[-1].key + b"\0", keys.end)
        limit = next_page_key_limit(page.kvs, _PAGE_BYTES)
        await asyncio.sleep(0)  # An embedded store responds without suspending.


async def last_page(read: Read, keys: KeyRange, size: int) -> tuple[list[KeyValue], KeyRange]:
    """Return at least the last `size` keys of a range, ascending, and the range before them.

    etcd reads only forwards, but reports the count of a range. So this bisects the start key, byte
    by byte, which takes some tens of reads among a million keys. `read` must use one revision.
    """
    start, depth = keys.key, 0
    page = await read(keys, 1)
    while page.count > max(_KEYS_READ, 2 * size):
        start, depth = await _narrow_range_start(read, keys.end, page.kvs[0].key, size, depth)
        page = await read(KeyRange(start, keys.end), 1)
    page = await read(KeyRange(start, keys.end), page.count)
    return list(page.kvs), KeyRange(keys.key, start)


async def _narrow_range_start(
    read: Read, end: bytes, first: bytes, size: int, depth: int
) -> tuple[bytes, int]:
    """Bisect for a later range start that leaves `size` keys; also return its fixed length.

    `first` is the first key of the current range, whose start has `depth` settled bytes.
    """

    async def leaves_enough(start: bytes) -> bool:
        return start < end and (await read(KeyRange(start, end), 1)).count >= size

    # Find the first byte that can be increased. It is usually the next one.
    low, high = depth, len(first)
    index = low
    while low < high:
        if await leaves_enough(KeyRange.prefix(first[: index + 1]).end):
            high = index
        else:
            low = index + 1
        index = (low + high) // 2
    if low == len(first):
        return first + b"\0", low
    # Find its largest value.
    smallest, largest = first[low] + 1, _BYTE_MAX
    while smallest < largest:
        middle = (smallest + largest + 1) // 2
        if await leaves_enough(first[:low] + bytes((middle,))):
            smallest = middle
        else:
            largest = middle - 1
    return first[:low] + bytes((smallest,)), low + 1
