"""Typed rows in the store: how a feature keeps its state.

A module declares a `Table` of the rows below a prefix, and passes the store to each call:

    SILENCES = Table(b"/decube/alerts/silences/", Silence, "silences")
    await SILENCES.row(id).create(store, silence)
    await SILENCES.row(id).update(store, lambda old: replace(old, ends_at=now))
    await commit(store, SILENCES.row(id).deleting(stored), LEDGER.creating(ledger))

One rule holds for damage: **a row that cannot be decoded is never absent.**

- Reading it raises `RowDamaged`, and a listing has it apart from the readable rows.
- No write replaces or deletes it, except `overwrite`, `discard`, an update that `repairs`, and a
  write that is given the error. Those are for a user's explicit order, and for a writer who is the
  source of the value.
- The server that has read it logs it, and reports a problem until the row changes.
- `decube store repair` saves and removes it.

A row of a kind that only a later release knows is treated alike, but it raises `RowOfLaterKind`,
and is neither reported nor repaired. Fields that this release lacks survive an update, except in a
list that it changes. All methods that take a store also raise its errors.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final, NamedTuple

import structlog

from decube.kit.errors import Corrupt, NotFound, Unavailable, Unimplemented, require
from decube.kit.text import escape_bytes
from decube.store.pages import read_all
from decube.store.row_format import JsonRowFormat, RowFormat
from decube.store.types import (
    NO_LEASE,
    Compare,
    CompareOperator,
    CompareTarget,
    Delete,
    KeyRange,
    Put,
    RangeRequest,
    Txn,
    has_revision,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from typing import TypeForm

    from decube.store.protocol import Store
    from decube.store.types import KeyValue, LeaseId, Operation

_ATTEMPTS_MAX: Final = 16
_DAMAGE_REMEMBERED: Final = 1000
_damage_seen: Final[dict[tuple[bytes, int], str]] = {}
_log = structlog.get_logger("decube.store")


class RowDamaged(Corrupt):
    """The row with this `key` cannot be decoded at its `revision`."""

    def __init__(self, row: KeyValue, reason: str) -> None:
        key = escape_bytes(row.key)
        hint = "`decube store repair` saves and removes damaged rows"
        super().__init__(f"the row {key} is damaged: {reason}", key=key, hint=hint)
        self.key = row.key
        self.revision: int = row.mod_revision
        self.reason = reason


class RowOfLaterKind(Unimplemented):
    """The row is of a kind that only a later release knows."""


@dataclass(frozen=True, slots=True)
class StoredRow[T]:
    """A value as it was read. A write that is given it succeeds only if the row is unchanged."""

    value: T
    revision: int
    lease: LeaseId
    content: bytes = field(repr=False)


@dataclass(frozen=True, slots=True)
class RowListing[T]:
    """Rows by name, in the order of their keys. Whoever acts on absence must ask `names`."""

    rows: dict[str, StoredRow[T]] = field(default_factory=dict)
    damaged: dict[str, RowDamaged] = field(default_factory=dict)
    of_later_kinds: set[str] = field(default_factory=set)

    @property
    def readable(self) -> dict[str, T]:
        """The values that could be decoded."""
        return {name: row.value for name, row in self.rows.items()}

    @property
    def names(self) -> set[str]:
        """The names of all rows, readable or not."""
        return {*self.rows, *self.damaged, *self.of_later_kinds}


class TableWrite(NamedTuple):
    """A part of a transaction, for `commit`. The last two fields are those of a `Txn`."""

    compares: tuple[Compare, ...] = ()
    operations: tuple[Operation, ...] = ()
    beyond_quota: bool = False
    withdraws_access: bool = False


type RowVersion[T] = StoredRow[T] | RowDamaged | int | None
"""What a write expects: a row as it was read, or its revision. None and 0 stand for absence."""


def provided(*compares: Compare) -> TableWrite:
    """Return conditions for `commit` that are not about the version of a row."""
    return TableWrite(compares)


async def commit(store: Store, *writes: TableWrite) -> int:
    """Make all writes or none. Return the revision, or 0 if a row is not as it was expected."""
    changes = [write for write in writes if write.operations]
    txn = Txn(
        compares=tuple(compare for write in writes for compare in write.compares),
        success=tuple(operation for write in changes for operation in write.operations),
        beyond_quota=bool(changes) and all(write.beyond_quota for write in changes),
        withdraws_access=bool(changes) and all(write.withdraws_access for write in changes),
    )
    result = await store.txn(txn)
    return result.revision if result.succeeded else 0


def damaged_rows_seen() -> dict[tuple[bytes, int], str]:
    """Return the titles of the damaged rows that this process read last, by key and revision."""
    return dict(_damage_seen)


class Table[T]:
    """The rows below a prefix, each with JSON of a type or a value of another `RowFormat`.

    `title` names the rows in messages, such as "backup schedules". `beyond_quota` and
    `withdraws_access` apply to all writes; see `Txn`.
    """

    def __init__(
        self,
        prefix: bytes,
        value_type: TypeForm[T] | RowFormat[T],
        title: str,
        *,
        beyond_quota: bool = False,
        withdraws_access: bool = False,
    ) -> None:
        self.prefix = prefix
        self.title = title
        self.format: RowFormat[T] = (
            value_type if isinstance(value_type, RowFormat) else JsonRowFormat(value_type)
        )
        self._flags = (beyond_quota, withdraws_access)

    def row(self, name: str = "") -> TableRow[T]:
        """Return the row with a name. A single row is `Table(KEY, ...).row()`."""
        return TableRow(self, self.prefix + name.encode(errors="surrogateescape"))

    def row_at(self, key: bytes) -> TableRow[T]:
        """Return the row with a key of this table."""
        require(self.has(key), "a table writes only its own keys")
        return TableRow(self, key)

    def name_of(self, key: bytes) -> str:
        """Return the name of the row with a key."""
        return key.removeprefix(self.prefix).decode(errors="surrogateescape")

    def has(self, key: bytes) -> bool:
        """Return whether a key is of this table. A prefix without a final slash is a single row."""
        return key.startswith(self.prefix) if self.prefix.endswith(b"/") else key == self.prefix

    def keys(self, start: str = "") -> KeyRange:
        """Return the range of the rows whose names begin with `start`, as for a watch."""
        return KeyRange.prefix(self.row(start).key)

    def decode(self, row: KeyValue) -> StoredRow[T]:
        """Decode a row, as from a watch. Raises `RowDamaged` and `RowOfLaterKind`."""
        try:
            return StoredRow(self.format.decode(row.value), row.mod_revision, row.lease, row.value)
        except (ValueError, RecursionError) as error:
            if self.format.is_of_later_kind(row.value):
                message = f"a later release has written the row {escape_bytes(row.key)}"
                raise RowOfLaterKind(message, hint="upgrade this server") from error
            raise _note_damage(row, self.title, str(error)) from error

    def describe_damage(self, content: bytes) -> str:
        """Return why a stored value is damaged, or "". This reports nothing."""
        try:
            self.format.decode(content)
        except (ValueError, RecursionError) as error:
            return "" if self.format.is_of_later_kind(content) else str(error)
        return ""

    def decode_all(self, rows: Iterable[KeyValue]) -> RowListing[T]:
        """Decode those of some rows that belong to this table."""
        listing = RowListing[T]()
        for row in rows:
            if self.has(row.key):
                self._add(listing, row)
        return listing

    async def list(
        self, store: Store, start: str = "", *, serializable: bool = False
    ) -> RowListing[T]:
        """Return the rows whose names begin with `start`. Each page has its own revision."""
        listing = RowListing[T]()
        async for row in read_all(store, self.keys(start), serializable=serializable):
            self._add(listing, row)
        return listing

    def discarding_all(self, start: str = "") -> TableWrite:
        """Return the deletion of the rows whose names begin with `start`, also of damaged ones."""
        return self.writing(Delete(self.keys(start)))

    def writing(self, operation: Put | Delete, *compares: Compare) -> TableWrite:
        """Return an operation on this table as a part of a transaction."""
        return TableWrite(compares, (operation,), *self._flags)

    def _add(self, listing: RowListing[T], row: KeyValue) -> None:
        name = self.name_of(row.key)
        try:
            listing.rows[name] = self.decode(row)
        except RowDamaged as damage:
            listing.damaged[name] = damage
        except RowOfLaterKind:
            listing.of_later_kinds.add(name)


@dataclass(frozen=True, slots=True)
class TableRow[T]:
    """The place of one row, which need not exist. Methods in -ing return a write for `commit`."""

    table: Table[T]
    key: bytes

    async def read(self, store: Store, *, serializable: bool = False) -> StoredRow[T] | None:
        """Return the row, or None if it is absent. Raises `RowDamaged` and `RowOfLaterKind`."""
        request = RangeRequest(range=KeyRange(self.key), serializable=serializable)
        rows = (await store.range(request)).kvs
        return self.table.decode(rows[0]) if rows else None

    async def read_even_damaged(self, store: Store) -> StoredRow[T] | RowDamaged | None:
        """Like `read`, but return the error of a damaged row, for a writer who can repair it."""
        try:
            return await self.read(store)
        except RowDamaged as damage:
            return damage

    async def get(self, store: Store, *, serializable: bool = False) -> T | None:
        """Return only the value of what `read` returns."""
        stored = await self.read(store, serializable=serializable)
        return stored.value if stored else None

    async def exists(self, store: Store) -> bool:
        """Return whether there is a row, readable or not."""
        request = RangeRequest(range=KeyRange(self.key), keys_only=True)
        return bool((await store.range(request)).kvs)

    async def create(self, store: Store, value: T, *, lease: LeaseId = NO_LEASE) -> bool:
        """Store a value unless there is a row, readable or not. Return whether it was stored."""
        return bool(await commit(store, self.creating(value, lease=lease)))

    async def update(
        self,
        store: Store,
        change: Callable[[T], T],
        *,
        default: T | None = None,
        repairs: bool = False,
    ) -> T:
        """Store and return what `change` makes of the value, or of `default` for an absent row.

        `change` returns a new object or raises, and runs again after a conflict. An equal value is
        not written. With `repairs`, a damaged row is built anew from `default`. Raises the errors
        of `read`, `NotFound` without a default, and `Unavailable` after too many conflicts.
        """
        for _ in range(_ATTEMPTS_MAX):
            stored = await self.read_even_damaged(store)
            if isinstance(stored, RowDamaged):
                if not repairs or default is None:
                    raise stored
                if await commit(store, self.replacing(stored, new := change(default))):
                    return new
                continue
            old = stored.value if stored else default
            if old is None:
                raise NotFound(f"the row {escape_bytes(self.key)} does not exist")
            new = change(old)
            if new == old or await commit(store, self.updating(stored, new)):
                return new
        raise self._too_many_conflicts()

    async def delete(self, store: Store) -> bool:
        """Delete a readable row, and return whether there was one. Raises as `update` does."""
        for _ in range(_ATTEMPTS_MAX):
            stored = await self.read(store)
            if stored is None or await commit(store, self.deleting(stored)):
                return stored is not None
        raise self._too_many_conflicts()

    async def overwrite(self, store: Store, value: T, *, lease: LeaseId = NO_LEASE) -> None:
        """Store a value in place of whatever is there, also of a damaged row."""
        await commit(store, self.overwriting(value, lease=lease))

    async def discard(self, store: Store) -> bool:
        """Delete whatever is there, also a damaged row. Return whether there was one."""
        exists = Compare(KeyRange(self.key), CompareTarget.VERSION, CompareOperator.GREATER, 0)
        return bool(await commit(store, provided(exists), self.discarding()))

    def creating(self, value: T, *, lease: LeaseId = NO_LEASE) -> TableWrite:
        """Return the write of a row that must be absent."""
        return self.replacing(None, value, lease=lease)

    def updating(self, stored: StoredRow[T] | None, value: T) -> TableWrite:
        """Return the write of a changed value, which keeps the lease and unknown fields."""
        if stored is None:
            return self.creating(value)
        content = self.table.format.encode_update(stored.content, stored.value, value)
        put = Put(self.key, content, stored.lease)
        return self.table.writing(put, has_revision(self.key, stored.revision))

    def replacing(
        self, stored: RowVersion[T], value: T, *, lease: LeaseId = NO_LEASE
    ) -> TableWrite:
        """Return the write of a new value that inherits nothing. It can repair a damaged row."""
        put = Put(self.key, self.table.format.encode(value), lease)
        return self.table.writing(put, *self.expecting(stored).compares)

    def deleting(self, stored: RowVersion[T]) -> TableWrite:
        """Return the deletion of a row that must be unchanged."""
        return self.table.writing(Delete(KeyRange(self.key)), *self.expecting(stored).compares)

    def expecting(self, stored: RowVersion[T]) -> TableWrite:
        """Return only the condition that the row is unchanged, or still absent."""
        revision = stored.revision if isinstance(stored, StoredRow | RowDamaged) else stored or 0
        return provided(has_revision(self.key, revision))

    def overwriting(self, value: T, *, lease: LeaseId = NO_LEASE) -> TableWrite:
        """Return the write of `overwrite`."""
        return self.table.writing(Put(self.key, self.table.format.encode(value), lease))

    def discarding(self) -> TableWrite:
        """Return the write of `discard`."""
        return self.table.writing(Delete(KeyRange(self.key)))

    def _too_many_conflicts(self) -> Unavailable:
        return Unavailable(f"the row {escape_bytes(self.key)} changes too often: try again")


def _note_damage(row: KeyValue, title: str, reason: str) -> RowDamaged:
    version = (row.key, row.mod_revision)
    if version not in _damage_seen:
        _log.error("stored row is damaged", key=escape_bytes(row.key), reason=reason)
        if len(_damage_seen) >= _DAMAGE_REMEMBERED:
            del _damage_seen[next(iter(_damage_seen))]
    _damage_seen[version] = title
    return RowDamaged(row, reason)
