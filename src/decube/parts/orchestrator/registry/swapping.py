"""Writes an object if it is still the version that the write was computed from."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from decube.store.types import (
    Compare,
    CompareOperator,
    CompareTarget,
    KeyRange,
    RangeRequest,
    RangeResult,
    Txn,
)

if TYPE_CHECKING:
    from decube.store.protocol import Store
    from decube.store.types import KeyValue, Operation


class Besides(NamedTuple):
    """What else the transaction that writes an object requires and writes."""

    compares: tuple[Compare, ...] = ()
    writes: tuple[Operation, ...] = ()


NOTHING: Final = Besides()


async def swap(
    store: Store,
    row: KeyValue,
    write: Operation,
    besides: Besides = NOTHING,
    *,
    frees_space: bool = False,
) -> int | KeyValue | None:
    """Write if the row is unchanged, and return the revision; else return the current row.

    A write that `frees_space` is a step of a deletion, which a full store accepts too.
    """
    read = RangeRequest(range=KeyRange(row.key))
    compares = (is_at(row.key, row.mod_revision), *besides.compares)
    writes = (write, *besides.writes)
    request = Txn(compares=compares, success=writes, failure=(read,), beyond_quota=frees_space)
    answer = await store.txn(request)
    return answer.revision if answer.succeeded else row_in(answer.results)


def is_at(key: bytes, revision: int) -> Compare:
    """Return the condition that a key was last written at a revision; 0: it does not exist."""
    return Compare(KeyRange(key), CompareTarget.MOD_REVISION, CompareOperator.EQUAL, revision)


def row_in(results: tuple[object, ...]) -> KeyValue | None:
    """Return the row that a transaction read."""
    (read,) = results
    return read.kvs[0] if isinstance(read, RangeResult) and read.kvs else None
