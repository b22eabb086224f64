"""Builds and commits the store transaction for a table transaction, and explains failures."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.db.errors import LockLost, TooManyOperations
from decube.db.locks import is_held
from decube.db.schema import ABSENT
from decube.kit.errors import Conflict, Invalid
from decube.store.types import (
    Compare,
    CompareOperator,
    CompareTarget,
    Delete,
    KeyRange,
    KeyValue,
    Put,
    RangeRequest,
    RangeResult,
    Revision,
    Txn,
    has_revision,
    is_absent,
)

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from decube.db.catalog import Catalog, OpenTable
    from decube.db.locks import Lock
    from decube.db.table import Table
    from decube.store.protocol import Store
    from decube.store.types import Operation, TxnResult

# `field` is that of the embedded store, `reason` that of etcd.
_TOO_MANY: Final = ({"field": "operations"}, {"reason": "too_many_operations"})
# Above this, all rows of the table are compared as one range: conditions are limited, too.
_COMPARES_MAX: Final = 64


class RowWrite(msgspec.Struct, frozen=True):
    """A buffered write of a row: its JSON and index entries, or None for a deletion."""

    text: bytes | None
    entries: dict[bytes, bool]
    is_numbered: bool = False


class Footprint:
    """A transaction's read set and write set in one table.

    `rows` caches the rows read. `exact` has the keys of point reads, `ranges` those of scans.
    """

    def __init__(self, table: OpenTable[Any]) -> None:
        self.table = table
        self.rows: dict[bytes, KeyValue | None] = {}
        self.exact: set[bytes] = set()
        self.ranges: list[KeyRange] = []
        self.changes: dict[bytes, RowWrite] = {}

    def writes(self) -> tuple[list[Operation], dict[bytes, bytes]]:
        """Return the store operations, and the keys that must be absent, each with its row."""
        removed: set[bytes] = set()
        puts: dict[bytes, bytes] = {}
        claims: dict[bytes, bytes] = {}
        has_deletion = False
        for key, change in self.changes.items():
            old_entries = self._stored_entries(key)
            if key not in self.rows:
                claims[key] = key
            if change.text is None:
                removed.update(old_entries)
                if self.rows.get(key) is not None:
                    removed.add(key)
                    has_deletion = True
                continue
            puts[key] = self.table.rows.seal(key, change.text)
            primary = key[len(self.table.keys.row) :]
            for entry, is_unique in change.entries.items():
                if entry in old_entries:
                    continue
                if is_unique:
                    if entry in claims:
                        raise self.table.exists(entry, key, change.text)
                    claims[entry] = key
                puts[entry] = primary
            removed.update(old_entries.keys() - change.entries.keys())
        operations: list[Operation] = [Put(key, value) for key, value in puts.items()]
        operations += [Delete(KeyRange(key)) for key in removed if key not in puts]
        if has_deletion:
            operations.append(Put(self.table.keys.deleted, b""))
        return operations, {key: row for key, row in claims.items() if key not in removed}

    def compares(self, revision: Revision) -> list[Compare]:
        """Return the compares that hold if nothing that was read at `revision` has changed."""
        table = self.table
        compares = [has_revision(table.keys.schema, table.schema_revision)]
        ranges, exact = self.ranges, self.exact
        if len(exact) + len(ranges) > _COMPARES_MAX:
            ranges, exact = [table.keys.rows], set()
        exact = exact | (self.changes.keys() & self.rows.keys())
        for key in exact:
            row = self.rows[key]
            compares.append(has_revision(key, ABSENT if row is None else row.mod_revision))
        if ranges:
            later = revision + 1
            compares += [
                Compare(keys, CompareTarget.MOD_REVISION, CompareOperator.LESS, later)
                for keys in (*dict.fromkeys(ranges), KeyRange(table.keys.deleted))
            ]
        return compares

    def _stored_entries(self, key: bytes) -> dict[bytes, bool]:
        kv = self.rows.get(key)
        if kv is None:
            return {}
        text = self.table.rows.text(kv)
        return self.table.entries_of(key, self.table.rows.decode(key, text), text)


async def commit(
    store: Store,
    tables: Catalog,
    footprints: Sequence[Footprint],
    revision: Revision,
    lock: Lock | None = None,
) -> None:
    """Apply all writes if nothing that was read at `revision` has changed.

    Raises `Conflict`, `AlreadyExists`, `LockLost` and `TooManyOperations`.
    """
    writes: list[Operation] = []
    compares: list[Compare] = []
    # The keys that must be absent, with the footprint and the row that claim each.
    claims: dict[bytes, tuple[Footprint, bytes]] = {}
    for footprint in footprints:
        operations, absent = footprint.writes()
        writes += operations
        compares += footprint.compares(revision)
        for key, row in absent.items():
            claims[key] = (footprint, row)
            compares.append(is_absent(key))
    if not writes:
        if lock is None:
            return
        footprints, compares, claims = (), [], {}  # reads of one revision cannot conflict
    reasons = [footprint.table.keys.schema for footprint in footprints]
    if lock is not None:
        compares.append(is_held(lock))
        reasons.append(lock.key)
    reads = [RangeRequest(range=KeyRange(key), keys_only=True) for key in (*reasons, *claims)]
    request = Txn(compares=tuple(compares), success=tuple(writes), failure=tuple(reads))
    try:
        result = await store.txn(request)
    except Invalid as error:
        if not any(details.items() <= error.details.items() for details in _TOO_MANY):
            raise
        raise TooManyOperations(
            f"the transaction has {len(compares)} conditions and {len(writes)} writes, which is "
            "more than the store allows: divide it"
        ) from error
    if not result.succeeded:
        kvs = [read.kvs[0] if read.kvs else None for read in _ranges(result)]
        _check_schemas_and_lock(kvs, tables, footprints, lock)
        _check_claims(kvs[len(reasons) :], tables, claims, revision)
        raise Conflict("another client has changed what this transaction read: retry it")


def _check_schemas_and_lock(
    kvs: Sequence[KeyValue | None],
    tables: Catalog,
    footprints: Sequence[Footprint],
    lock: Lock | None,
) -> None:
    """Raise `Conflict` or `LockLost` if a schema or the lock has made a commit fail."""
    for footprint, schema in zip(footprints, kvs, strict=False):
        if (0 if schema is None else schema.mod_revision) != footprint.table.schema_revision:
            tables.forget(footprint.table)
            raise Conflict(f"the schema of {footprint.table.definition.name} has changed: retry")
    if lock is not None:
        holder = kvs[len(footprints)]
        if holder is None or holder.create_revision != lock.token:
            raise LockLost(f"the lock {lock.name!r} was lost: take it again and repeat the work")


def _check_claims(
    kvs: Sequence[KeyValue | None],
    tables: Catalog,
    claims: dict[bytes, tuple[Footprint, bytes]],
    revision: Revision,
) -> None:
    """Raise `AlreadyExists` if a claimed key has made a commit fail, and a retry cannot help."""
    for kv in filter(None, kvs):
        footprint, row = claims[kv.key]
        change = footprint.changes[row]
        if kv.key == row and change.is_numbered:
            # After a restore, or an import with explicit keys, the whole block can be in use.
            tables.forget(footprint.table)
        # A retry sees a key that is newer than the reads, and may then not claim it.
        elif not revision or kv.mod_revision <= revision:
            raise footprint.table.exists(kv.key, row, change.text or b"{}")


def _ranges(result: TxnResult) -> Iterator[RangeResult]:
    for read in result.results:
        if isinstance(read, RangeResult):
            yield read


async def try_fast_insert[Row: Table](store: Store, table: OpenTable[Row], row: Row) -> Row | None:
    """Insert one row with a single request: a fast path, four times as fast as a transaction.

    Returns None if nothing was written. The caller then uses a transaction, which finds the reason.
    """
    name = table.definition.key.name
    if table.is_numbered:
        number = table.numbers.take() if getattr(row, name) == 0 else None
        if number is None:
            return None
        row = msgspec.structs.replace(row, **{name: number})
    checked, text = table.rows.encode(row)
    primary = table.rows.primary(checked)
    key = table.keys.row + primary
    compares = [table.same_schema, is_absent(key)]
    writes = [Put(key, table.rows.seal(key, text))]
    for entry, is_unique in table.entries.of(primary, checked, text).items():
        if is_unique:
            compares.append(is_absent(entry))
        writes.append(Put(entry, primary))
    result = await store.txn(Txn(compares=tuple(compares), success=tuple(writes)))
    return checked if result.succeeded else None
