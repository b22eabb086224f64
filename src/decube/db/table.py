"""The base class of tables, and the marks of their fields.

    class User(Table):
        id: AutoIncrement = 0
        email: Unique[str]
        name: Indexed[str]
        age: int | None = None

An instance is a row. On the class, `User.age` is a `Field`, which comparisons turn into conditions
for `where`. Type checkers see an `int` there, so they check these comparisons too.
"""

from __future__ import annotations

from enum import Enum
from functools import cache
from types import MemberDescriptorType
from typing import Annotated, Any, TypeVar, dataclass_transform, get_type_hints

import msgspec

from decube.db.conditions import Field

T = TypeVar("T")


class Mark(Enum):
    """A constraint or index that an annotation declares for a field."""

    PRIMARY_KEY = "primary key"
    AUTO_INCREMENT = "auto-increment"
    UNIQUE = "unique"
    INDEXED = "indexed"
    REQUIRED = "required"
    ENCRYPTED = "encrypted"


PrimaryKey = Annotated[T, Mark.PRIMARY_KEY]
"""The field that identifies a row. Each table has exactly one, and its values never change."""

AutoIncrement = Annotated[int, Mark.PRIMARY_KEY, Mark.AUTO_INCREMENT]
"""A primary key that is numbered from 1 when a row with 0 is inserted. Numbers can have gaps."""

Unique = Annotated[T, Mark.UNIQUE]
"""A field with an index in which no two rows have an equal value, except None."""

Indexed = Annotated[T, Mark.INDEXED]
"""A field with an index, so that filters and orders by it do not read the whole table."""

Required = Annotated[T, Mark.REQUIRED]
"""A field that is not None, nor an empty string, list or dictionary. 0 and False are allowed."""

Encrypted = Annotated[T, Mark.ENCRYPTED]
"""A field that is stored encrypted. It can be filtered, which reads the rows, but not indexed."""


class TableMeta(msgspec.StructMeta):
    """Creates table classes, whose fields are `Field` objects when they are read on the class."""

    def __new__(  # noqa: PYI034 - a metaclass has no Self
        mcls,
        name: str,
        bases: tuple[type, ...],
        namespace: dict[str, Any],
        /,
        *,
        table: str | None = None,
        version: int = 1,
        **config: Any,  # noqa: ANN401 - msgspec checks them
    ) -> TableMeta:
        """Create a class. Fields are keyword-only, so that those with defaults can come first."""
        namespace["__table_name__"] = table or name.lower()
        namespace["__table_version__"] = version
        config.setdefault("kw_only", True)
        return super().__new__(mcls, name, bases, namespace, **config)

    def __getattribute__(cls, name: str) -> Any:  # noqa: ANN401, N805 - any attribute
        """Return a `Field` for a field. Reading an attribute of a row does not come here."""
        value = super().__getattribute__(name)
        return Field(cls, name) if type(value) is MemberDescriptorType else value


@cache
def _hidden_fields(table: type[Table]) -> frozenset[str]:
    try:
        hints = get_type_hints(table, include_extras=True)
    except NameError:
        return frozenset(table.__struct_fields__)
    return frozenset(
        name for name, hint in hints.items() if Mark.ENCRYPTED in getattr(hint, "__metadata__", ())
    )


@dataclass_transform(kw_only_default=True, field_specifiers=(msgspec.field,))
class Table(msgspec.Struct, metaclass=TableMeta):
    """A row of a table; subclasses define the fields.

    `class User(Table, table="users", version=2)` sets the name in the store, by default that of the
    class in lower case, and the version of the schema, by default 1. Other keywords are msgspec's.
    """

    def __repr__(self) -> str:
        """Show the fields, masking encrypted ones, because rows end up in logs."""
        hidden = _hidden_fields(type(self))
        values = (
            f"{name}={'***' if name in hidden else repr(getattr(self, name))}"
            for name in self.__struct_fields__
        )
        return f"{type(self).__name__}({', '.join(values)})"

    @classmethod
    def migrate(cls, row: dict[str, Any], version: int) -> dict[str, Any]:
        """Return a stored row of an older version as one of the present version.

        Values are those of JSON, by their stored names, and decrypted. Override this together with
        a higher `version`. Without a change, rows are only checked and written again.
        """
        del version
        return row
