"""Migrates a table: writes every row again, with its new content and index entries.

Rows are read in the order of their keys. Each batch is one transaction, which also stores the last
key. An interrupted migration therefore continues there, and several clients can work on one: a row
is migrated exactly once, because each batch compares the last key of the one before.

`check` tries everything first, in memory. So a migration only begins if all rows can be migrated.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.db.errors import MigrationNeeded, UnreadableRow
from decube.db.rows import IndexEncoder
from decube.db.schema import ABSENT, encoded_schema, finished
from decube.db.sequence import KeySequence
from decube.db.table import Table
from decube.kit.errors import Conflict, Invalid
from decube.kit.text import escape_bytes
from decube.store.pages import FIRST_PAGE_KEYS, next_page_key_limit
from decube.store.types import (
    Delete,
    KeyRange,
    KeyValue,
    Put,
    RangeRequest,
    RangeResult,
    Txn,
    has_revision,
    is_absent,
)

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.db.rows import RowCodec
    from decube.db.schema import Schema
    from decube.store.protocol import Store
    from decube.store.types import Compare, Operation, Revision

# A transaction of the store can have 128 operations, and about 1.5 MiB.
_OPERATIONS_MAX: Final = 100
_BATCH_BYTES: Final = 512 * 1024


class _Rewritten(msgspec.Struct, frozen=True):
    """A row as it was read, its migrated value, and its old and new index entries."""

    kv: KeyValue
    number: Any
    value: bytes
    before: dict[bytes, bool]
    after: dict[bytes, bool]


class TableMigration[Row: Table]:
    """Rewrites a table's rows and index entries for a new schema."""

    def __init__(self, store: Store, rows: RowCodec[Row], schema: Schema) -> None:
        self._store = store
        self._rows = rows
        self._keys = rows.keys
        self._schema = schema
        rewrite = schema.rewrite
        self._rewrite = rewrite
        self._is_new_version = rewrite is not None and rewrite.version < schema.version
        self._before = IndexEncoder(None, rewrite.indexes if rewrite else (), rows.keys)
        self._after = IndexEncoder(rows.definition, schema.indexes, rows.keys)
        entries = len(schema.indexes) + (len(rewrite.indexes) if rewrite else 0)
        self._rows_max = max(1, _OPERATIONS_MAX // (1 + entries))
        declared = {field.stored for field in rows.definition.fields.values()}
        self._removed_secrets = set(rewrite.encrypted if rewrite else ()) - declared
        self._changed_defaults = {
            index.field
            for index in schema.indexes
            if rows.definition.indexes.get(index.field, index).default != index.default
        }

    async def check(self, revision: Revision) -> None:
        """Dry-run the migration at a revision. Raises `MigrationNeeded` if a row does not fit."""
        unique: set[bytes] = set()
        rest, limit = self._keys.rows, FIRST_PAGE_KEYS
        while rows := await self._read(rest, revision, limit):
            for kv in rows:
                for entry, is_unique in self._convert(kv).after.items():
                    if is_unique and entry in unique:
                        raise self._duplicate(kv.key)
                    if is_unique:
                        unique.add(entry)
            rest = KeyRange(rows[-1].key + b"\0", rest.end)
            limit = next_page_key_limit(rows, _BATCH_BYTES)

    async def run(self, revision: Revision) -> None:
        """Rewrite rows until all are done, or until another client has changed something."""
        numbers = KeySequence(self._store, self._keys, revision)
        limit = FIRST_PAGE_KEYS
        while True:
            # Rows of a later revision can be rewritten already.
            schema = await self._store.range(RangeRequest(range=KeyRange(self._keys.schema)))
            if not schema.kvs or schema.kvs[0].mod_revision != revision:
                return
            cursor = await self._read(KeyRange(self._keys.rewritten), schema.revision)
            start = cursor[0].value + b"\0" if cursor else self._keys.row
            rows = await self._read(KeyRange(start, self._keys.rows.end), schema.revision, limit)
            limit = min(next_page_key_limit(rows, _BATCH_BYTES), self._rows_max)
            compares = [
                has_revision(self._keys.schema, revision),
                has_revision(self._keys.rewritten, cursor[0].mod_revision if cursor else ABSENT),
            ]
            if rows:
                batch = self._batch(rows)
                if self._rows.definition.is_numbered:
                    try:
                        await numbers.skip(batch[-1].number)
                    except Conflict:
                        return
                writes = await self._writes(batch, compares, schema.revision)
            else:
                writes = [
                    Put(self._keys.schema, encoded_schema(finished(self._schema))),
                    Delete(KeyRange(self._keys.rewritten)),
                ]
            result = await self._store.txn(Txn(compares=tuple(compares), success=tuple(writes)))
            if not rows or not result.succeeded:
                return

    def _batch(self, rows: Sequence[KeyValue]) -> list[_Rewritten]:
        """Convert as many rows as fit into a request, at least one."""
        batch: list[_Rewritten] = []
        size = 0
        for kv in rows:
            rewritten = self._convert(kv)
            size += len(rewritten.value)
            if batch and size > _BATCH_BYTES:
                break
            batch.append(rewritten)
        return batch

    async def _writes(
        self, batch: Sequence[_Rewritten], compares: list[Compare], revision: Revision
    ) -> list[Operation]:
        """Return the writes for a batch, and add its conditions.

        In a new version, a row can take the unique value of a later row, which then gets another.
        """
        stored = await self._read_owners(batch, revision)
        owners = dict(stored)
        writes: list[Operation] = [Put(self._keys.rewritten, batch[-1].kv.key)]
        for row in batch:
            compares.append(has_revision(row.kv.key, row.kv.mod_revision))
            if row.value != row.kv.value:
                writes.append(Put(row.kv.key, row.value))
            primary = row.kv.key[len(self._keys.row) :]
            for entry in row.before.keys() - row.after.keys():
                if not row.before[entry]:
                    writes.append(Delete(KeyRange(entry)))
                elif owners.get(entry) == primary:
                    del owners[entry]
            for entry, is_unique in row.after.items():
                if is_unique:
                    owner = owners.get(entry, primary)
                    if owner < primary or (owner > primary and not self._is_new_version):
                        raise self._duplicate(row.kv.key)
                    owners[entry] = primary
                elif entry not in row.before:
                    writes.append(Put(entry, primary))
        compares += map(is_absent, owners.keys() - stored.keys())
        writes += [Delete(KeyRange(entry)) for entry in stored.keys() - owners.keys()]
        writes += [Put(entry, primary) for entry, primary in owners.items() - stored.items()]
        return writes

    async def _read_owners(
        self, batch: Sequence[_Rewritten], revision: Revision
    ) -> dict[bytes, bytes]:
        """Map the old and new unique entries of a batch to the primary keys that have them."""
        reads = tuple(
            RangeRequest(range=KeyRange(entry), revision=revision)
            for row in batch
            for entry, is_unique in (row.before | row.after).items()
            if is_unique
        )
        results = (await self._store.txn(Txn(success=reads))).results if reads else ()
        return {
            kv.key: kv.value for read in results if isinstance(read, RangeResult) for kv in read.kvs
        }

    def _convert(self, kv: KeyValue) -> _Rewritten:
        """Migrate one row in memory. Raises `MigrationNeeded` if it does not fit the class."""
        definition, rewrite = self._rows.definition, self._rewrite
        try:
            text = self._rows.text(kv, rewrite)
            if rewrite is not None and rewrite.version < definition.version:
                fields = definition.row_type.migrate(msgspec.json.decode(text), rewrite.version)
                migrated = msgspec.json.encode(fields)
            else:
                migrated = text
            row = self._rows.decode(kv.key, migrated)
            self._check_fields(kv.key, migrated)
            if rewrite is None:
                return _Rewritten(kv, None, kv.value, {}, {})
            row, migrated = self._rows.encode(row, migrated)
        except (Invalid, UnreadableRow) as error:
            raise MigrationNeeded(
                f"{error.message}: raise the version of {definition.row_type.__name__}, and define "
                "`migrate` so that the row fits"
            ) from error
        number = getattr(row, definition.key.name)
        if self._rows.key(number) != kv.key:
            raise MigrationNeeded(
                f"the migration of {escape_bytes(kv.key)} changes its primary key"
            )
        primary = kv.key[len(self._keys.row) :]
        return _Rewritten(
            kv,
            number,
            self._rows.seal(kv.key, migrated),
            self._before.of(primary, None, text),
            self._after.of(primary, row, migrated),
        )

    def _check_fields(self, key: bytes, text: bytes) -> None:
        """Raise `MigrationNeeded` if a row would expose a secret, or disagree with an index."""
        if not self._removed_secrets and not self._changed_defaults:
            return
        present = msgspec.json.decode(text).keys()
        if exposed := self._removed_secrets & present:
            raise MigrationNeeded(
                f"{escape_bytes(key)} would keep {min(exposed)} without encryption: remove or "
                "rename that field in `migrate`"
            )
        if absent := self._changed_defaults - present:
            raise MigrationNeeded(
                f"{escape_bytes(key)} is indexed by the former default of {min(absent)}: raise the "
                f"version of {self._rows.definition.row_type.__name__}"
            )

    def _duplicate(self, key: bytes) -> MigrationNeeded:
        return MigrationNeeded(
            f"{escape_bytes(key)} has the unique value of another row: change one of them first"
        )

    async def _read(
        self, keys: KeyRange, revision: Revision, limit: int = 0
    ) -> tuple[KeyValue, ...]:
        request = RangeRequest(range=keys, revision=revision, limit=limit)
        return (await self._store.range(request)).kvs
