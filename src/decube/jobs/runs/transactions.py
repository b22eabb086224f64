"""Combines the reads and writes of many runs into transactions that etcd accepts.

etcd limits the size of a transaction and its number of operations, and rejects one that puts a key
twice.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from decube.store.types import REQUEST_BYTES_MAX, Put, Txn, is_absent

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Sequence


BATCH_MAX: Final = 100
"""Runs per transaction."""
_OPERATIONS_MAX: Final = 128
"""etcd's limit for the operations of a transaction plus those of its longest nested one."""
_BATCH_BYTES_MAX: Final = REQUEST_BYTES_MAX * 2 // 3
"""Bytes of values per transaction. The rest of a request is for keys and comparisons."""


class RunWrite(msgspec.Struct, frozen=True):
    """The nested transaction that writes a run, and the job revisions that must exist for it."""

    txn: Txn
    revisions: tuple[Put, ...] = ()


def operations_of(writes: Sequence[RunWrite]) -> tuple[Txn, ...]:
    """Return the transactions of the writes in order, then those that add missing revisions."""
    revisions = {put.key: put for write in writes for put in write.revisions}
    additions = (Txn(compares=(is_absent(key),), success=(put,)) for key, put in revisions.items())
    return (*(write.txn for write in writes), *additions)


def in_batches[T](items: Iterable[T], write_of: Callable[[T], RunWrite]) -> Iterator[list[T]]:
    """Split writes into batches that fit a transaction. An oversized write goes alone."""
    batch: list[T] = []
    revisions: dict[bytes, int] = {}
    size_bytes = longest = 0
    for item in items:
        write = write_of(item)
        own_bytes = 0
        for operation in write.txn.success:
            if isinstance(operation, Put):
                own_bytes += len(operation.value)
        own_length = max(len(write.txn.compares), len(write.txn.success))
        for put in write.revisions:
            revisions[put.key] = len(put.value)
        size_bytes, longest = size_bytes + own_bytes, max(longest, own_length)
        if batch and (
            len(batch) == BATCH_MAX
            or len(batch) + 1 + len(revisions) + longest > _OPERATIONS_MAX
            or size_bytes + sum(revisions.values()) > _BATCH_BYTES_MAX
        ):
            yield batch
            batch, size_bytes, longest = [], own_bytes, own_length
            revisions = {put.key: len(put.value) for put in write.revisions}
        batch.append(item)
    if batch:
        yield batch
