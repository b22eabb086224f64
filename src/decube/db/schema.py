"""The schema of a table as it is stored next to the rows, and the keys of a table.

    /decube/tables/NAMESPACE/TABLE/schema         this, as JSON
                                   row/KEY        a row, as JSON
                                   index/FIELD/VALUE[KEY]   an index entry: the key of its row
                                   last           the last reserved number
                                   deleted        written with each deletion
                                   rewritten      the last row that a running migration has written

Every write compares the revision of the schema, so that all clients follow its changes at once. The
stored schema decides which indexes exist, so an older program maintains those of a newer one.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.db.definition import Index
from decube.db.errors import MigrationNeeded, UpgradeNeeded
from decube.store.types import KeyRange, Revision

if TYPE_CHECKING:
    from decube.db.definition import Definition

ROOT: Final = "/decube/tables/"
ABSENT: Final = Revision(0)
_SHAPES_MAX: Final = 16


class Rewrite(msgspec.Struct, frozen=True):
    """A migration or index build in progress, which rewrites every row once."""

    version: int
    """The version, indexes and encrypted fields that rows have until they are rewritten."""
    indexes: tuple[Index, ...]
    encrypted: tuple[str, ...]


class Schema(msgspec.Struct, frozen=True, omit_defaults=True):
    """A table's stored schema. `shapes` are hashes of the classes known to fit all rows."""

    version: int
    indexes: tuple[Index, ...] = ()
    encrypted: tuple[str, ...] = ()
    shapes: tuple[str, ...] = ()
    rewrite: Rewrite | None = None
    key: str = ""
    """The stored name of the primary key; empty if an older release wrote the schema."""

    def with_shape(self, shape: str) -> Schema:
        """Record that the class with this hash can read all rows."""
        shapes = (*(existing for existing in self.shapes if existing != shape), shape)
        return msgspec.structs.replace(self, shapes=shapes[-_SHAPES_MAX:])


def encoded_schema(schema: Schema) -> bytes:
    """Return the JSON of a schema."""
    return msgspec.json.encode(schema)


def finished(schema: Schema) -> Schema:
    """Return the schema after all rows have been rewritten."""
    return msgspec.structs.replace(schema, rewrite=None)


class TableKeys:
    """The layout of one table's keys in the store."""

    def __init__(self, namespace: str, table: str) -> None:
        self.prefix = f"{ROOT}{namespace}/{table}/".encode()
        self.everything = KeyRange.prefix(self.prefix)
        self.schema = self.prefix + b"schema"
        self.last = self.prefix + b"last"
        self.deleted = self.prefix + b"deleted"
        self.rewritten = self.prefix + b"rewritten"
        self.row = self.prefix + b"row/"
        self.rows = KeyRange.prefix(self.row)

    def index(self, field: str) -> bytes:
        """Return the prefix of an index. A field's name is an identifier or chosen by `rename`."""
        return self.prefix + b"index/" + field.encode().replace(b"/", b"//") + b"/"


def first_schema(definition: Definition[Any]) -> Schema:
    """Return the schema of a new table."""
    indexes = tuple(definition.indexes.values())
    encrypted = tuple(sorted(definition.encrypted))
    return Schema(
        definition.version, indexes, encrypted, (definition.shape,), key=definition.key.stored
    )


def must_wait(stored: Schema, definition: Definition[Any]) -> bool:
    """Return whether rows must be rewritten before this program can use the table.

    Raises `UpgradeNeeded` for a newer schema. A program that does not use the indexes that are
    being built continues, and maintains them.
    """
    name, version = definition.row_type.__name__, definition.version
    if stored.version > version:
        raise UpgradeNeeded(
            f"the table of {name} has version {stored.version}, and this program only knows "
            f"{version}: upgrade it"
        )
    if stored.rewrite is None:
        return False
    is_migration = stored.rewrite.version < stored.version
    if stored.version < version:
        if not is_migration:
            return False
        raise MigrationNeeded(
            f"the migration of {name} to version {stored.version} was interrupted: first finish it "
            "with the program of that version"
        )
    ready = {index.field for index in stored.rewrite.indexes}
    return is_migration or not definition.indexes.keys() <= ready


def next_schema(stored: Schema, definition: Definition[Any]) -> Schema:
    """Return the stored schema, extended by the indexes and version that a class needs.

    Raises `MigrationNeeded` for a change that older programs could not live with.
    """
    rewrite = Rewrite(stored.version, stored.indexes, stored.encrypted)
    if stored.version < definition.version:
        return msgspec.structs.replace(first_schema(definition), rewrite=rewrite)
    name = definition.row_type.__name__
    if stored.key not in ("", definition.key.stored):
        raise MigrationNeeded(f"the primary key of {name} is {stored.key}, and cannot change")
    if set(stored.encrypted) != definition.encrypted:
        raise MigrationNeeded(
            f"{name} has other encrypted fields than its table: raise its version"
        )
    indexes = {index.field: index for index in stored.indexes}
    for field, index in definition.indexes.items():
        stored_index = indexes.setdefault(field, index)
        if (stored_index.kind, stored_index.unique) != (index.kind, index.unique):
            raise MigrationNeeded(f"the index of {name}.{field} is another one: raise its version")
    if len(indexes) > len(stored.indexes):
        return msgspec.structs.replace(
            stored, indexes=tuple(indexes.values()), rewrite=rewrite
        ).with_shape(definition.shape)
    return stored if definition.shape in stored.shapes else stored.with_shape(definition.shape)
