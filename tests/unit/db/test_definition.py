"""Classes that cannot be tables are rejected with the reason."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from decube.db import (
    AutoIncrement,
    Encrypted,
    Indexed,
    Invalid,
    PrimaryKey,
    Table,
    Unique,
    field,
)
from decube.db.definition import definition_of


class NoKey(Table):
    name: str


class TwoKeys(Table):
    one: PrimaryKey[str]
    two: PrimaryKey[str]


class OptionalKey(Table):
    name: PrimaryKey[str | None]


class IndexedList(Table):
    id: AutoIncrement = 0
    tags: Indexed[tuple[str, ...]]


class IndexedUnion(Table):
    id: AutoIncrement = 0
    value: Indexed[int | str]


class EncryptedIndex(Table):
    id: AutoIncrement = 0
    token: Unique[Encrypted[str]]


class MarkInside(Table):
    id: AutoIncrement = 0
    name: Indexed[str] | None = None


class UnknownType(Table):
    id: AutoIncrement = 0
    thing: complex


class BadName(Table, table="a/b"):
    id: AutoIncrement = 0


class NoDefaults(Table, omit_defaults=True):
    id: AutoIncrement = 0


@pytest.mark.parametrize(
    ("table", "message"),
    [
        (NoKey, "has 0 primary keys"),
        (TwoKeys, "has 2 primary keys"),
        (OptionalKey, "never None"),
        (IndexedList, r"IndexedList\.tags cannot be a key or indexed: its type has no order"),
        (IndexedUnion, "has no order"),
        (EncryptedIndex, "equal values would be visible"),
        (MarkInside, r"write Indexed\[int \| None\]"),
        (UnknownType, "cannot be stored"),
        (BadName, "'a/b' is not a name"),
        (NoDefaults, "omit_defaults"),
    ],
)
def test_a_wrong_class_is_rejected(table: type[Table], message: str) -> None:
    with pytest.raises(Invalid, match=message):
        definition_of(table)


def test_stored_names_can_differ() -> None:
    class Renamed(Table, rename="camel", table="people", version=3):
        user_id: PrimaryKey[int]
        full_name: Indexed[str] = "nobody"

    definition = definition_of(Renamed)
    assert (definition.name, definition.version) == ("people", 3)
    assert definition.indexes["fullName"].default == "nobody"


class Base(Table):
    id: AutoIncrement = 0
    label: Indexed[str] = ""


class Child(Base):
    size: int = msgspec.field(default=1)


def test_fields_are_inherited() -> None:
    assert list(definition_of(Child).fields) == ["id", "label", "size"]
    assert definition_of(Child).name == "child"


def test_a_value_is_not_a_field() -> None:
    row: Any = Child()
    with pytest.raises(Invalid, match="with the class of the row"):
        field(row.size)
