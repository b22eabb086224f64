"""Opens tables: compares the class with the stored schema, and migrates when they differ.

A table is opened when it is first used, and again when another client has changed its schema.

    stored schema           this program
    ------------------      ------------------------------------------------------------
    absent                  creates it
    newer version           raises `UpgradeNeeded`
    older version           migrates all rows, then uses the table
    lacks an index          builds it from all rows, then uses the table
    other types             reads all rows once, to check that they fit the class
    other indexes, too      maintains them
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any

import msgspec

from decube.db.definition import definition_of, validate_name
from decube.db.migration import TableMigration
from decube.db.rows import IndexEncoder, RowCodec
from decube.db.schema import (
    ABSENT,
    Schema,
    TableKeys,
    encoded_schema,
    first_schema,
    must_wait,
    next_schema,
)
from decube.db.sequence import KeySequence
from decube.kit.errors import AlreadyExists, Corrupt
from decube.kit.text import escape_bytes
from decube.store.types import (
    Delete,
    DeleteResult,
    KeyRange,
    Put,
    RangeRequest,
    Revision,
    Txn,
    has_revision,
)

if TYPE_CHECKING:
    from decube.db.definition import Definition
    from decube.db.rows import FieldCipher
    from decube.db.table import Table
    from decube.store.protocol import Store
    from decube.store.types import KeyValue


class OpenTable[Row: Table]:
    """A table whose class matches its stored schema, valid until that schema changes."""

    def __init__(
        self, store: Store, rows: RowCodec[Row], schema: Schema, revision: Revision
    ) -> None:
        self.definition: Definition[Row] = rows.definition
        self.rows = rows
        self.keys = rows.keys
        self.schema = schema
        self.schema_revision = revision
        self.numbers = KeySequence(store, rows.keys, revision)
        self.same_schema = has_revision(rows.keys.schema, revision)
        self.is_numbered = rows.definition.is_numbered
        self.entries = IndexEncoder(rows.definition, schema.indexes, rows.keys)

    def entries_of(self, key: bytes, row: Row, text: bytes) -> dict[bytes, bool]:
        """Return the index entries of a row, and whether each must be unique."""
        return self.entries.of(key[len(self.keys.row) :], row, text)

    def exists(self, key: bytes, row_key: bytes, text: bytes) -> AlreadyExists:
        """Return the `AlreadyExists` error for a duplicate primary key or unique value."""
        name = self.definition.key.stored
        if key != row_key:
            indexes = self.schema.indexes
            name = next(
                index.field for index in indexes if key.startswith(self.keys.index(index.field))
            )
        value = msgspec.json.decode(text).get(name)
        title = self.definition.row_type.__name__
        return AlreadyExists(f"a {title} with {name} {value!r} already exists", field=name)


class Catalog:
    """Opens, caches and drops the tables of a database."""

    def __init__(self, store: Store, namespace: str, encryption: FieldCipher) -> None:
        self._store = store
        self._namespace = validate_name(namespace, "namespace")
        self._encryption = encryption
        self._open: dict[type[Table], OpenTable[Any]] = {}
        self._opening: dict[type[Table], asyncio.Lock] = {}

    async def open[Row: Table](self, table: type[Row]) -> OpenTable[Row]:
        """Return a table that fits its class.

        Raises `Invalid` for a class that cannot be a table, `MigrationNeeded` and `UpgradeNeeded`.
        """
        opened = self._open.get(table)
        if opened is None:
            async with self._opening.setdefault(table, asyncio.Lock()):
                opened = self._open.get(table)
                if opened is None:
                    opened = self._open[table] = await self._ensure_schema(definition_of(table))
        return opened

    def find[Row: Table](self, table: type[Row]) -> OpenTable[Row] | None:
        """Return a table if it is open already."""
        return self._open.get(table)

    def forget(self, table: OpenTable[Any]) -> None:
        """Open a table again when it is used next, because its schema has changed."""
        if self._open.get(table.definition.row_type) is table:
            del self._open[table.definition.row_type]

    async def reopen(self, table: type[Table]) -> None:
        """Compare a class with its schema again.

        Raises `UpgradeNeeded` if a newer program has migrated the table, which explains why a row
        cannot be read.
        """
        self._open.pop(table, None)
        await self.open(table)

    async def drop(self, table: type[Table]) -> bool:
        """Delete a table with all that belongs to it; return whether it existed."""
        keys = TableKeys(self._namespace, definition_of(table).name)
        result = await self._store.txn(Txn(success=(Delete(keys.everything),)))
        self._open.pop(table, None)
        return any(
            isinstance(response, DeleteResult) and response.deleted for response in result.results
        )

    async def _ensure_schema[Row: Table](self, definition: Definition[Row]) -> OpenTable[Row]:
        keys = TableKeys(self._namespace, definition.name)
        rows = RowCodec(definition, keys, self._encryption)
        while True:
            read = await self._store.range(RangeRequest(range=KeyRange(keys.schema)))
            revision, schema = ABSENT, first_schema(definition)
            if read.kvs:
                revision, stored = read.kvs[0].mod_revision, _decoded(read.kvs[0])
                if must_wait(stored, definition):
                    await TableMigration(self._store, rows, stored).run(revision)
                    continue
                schema = next_schema(stored, definition)
                if schema == stored:
                    return OpenTable(self._store, rows, schema, revision)
                await TableMigration(self._store, rows, schema).check(read.revision)
            change = (Put(keys.schema, encoded_schema(schema)), Delete(KeyRange(keys.rewritten)))
            unchanged = has_revision(keys.schema, revision)
            await self._store.txn(Txn(compares=(unchanged,), success=change))


def _decoded(kv: KeyValue) -> Schema:
    try:
        return msgspec.json.decode(kv.value, type=Schema)
    except msgspec.DecodeError as error:
        raise Corrupt(f"{escape_bytes(kv.key)} is not a schema: {error}") from error
