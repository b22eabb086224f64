"""Introspects and validates a table class: its fields, marks and indexes."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Callable, Mapping
from enum import Enum
from functools import cache
from typing import (
    Annotated,
    Any,
    Final,
    cast,
    get_args,
    get_origin,
    get_type_hints,
)

import msgspec
from msgspec import inspect

from decube.db.ordering import KEY_ENCODINGS, KeyEncoding
from decube.db.table import Mark, Table
from decube.kit.errors import Invalid, require

_NAME: Final = re.compile(r"[a-z0-9_][a-z0-9_.-]{0,99}")
_INDEXED: Final = frozenset({Mark.UNIQUE, Mark.INDEXED})


class FieldInfo(msgspec.Struct, frozen=True):
    """A column: its Python name, its `stored` JSON name, and its key encoding (`kind`), if any."""

    name: str
    stored: str
    type: Any
    marks: frozenset[Mark]
    kind: KeyEncoding | None
    is_enum: bool
    is_optional: bool

    def plain(self, value: Any) -> Any:  # noqa: ANN401 - any value of the field
        """Return the value to encode: `.value` for an enum member, else the value itself."""
        return value.value if self.is_enum and isinstance(value, Enum) else value

    def encoder(self) -> Callable[[Any], bytes]:
        """Return a function that encodes a value as the end of a key."""
        encode = self.ordered.encode
        return (lambda value: encode(self.plain(value))) if self.is_enum else encode

    def entry_encoder(self) -> Callable[[Any], bytes]:
        """Return a function that encodes a value, or None, for the middle of a key."""
        entry = self.ordered.entry
        return (lambda value: entry(self.plain(value))) if self.is_enum else entry

    @property
    def ordered(self) -> KeyEncoding:
        """The order-preserving encoding of a primary key or indexed field."""
        require(self.kind is not None, f"{self.name} has no order")
        return cast("KeyEncoding", self.kind)

    def rank(self, value: Any) -> Any:  # noqa: ANN401
        """Return the sort key of a non-null value of this field."""
        plain = self.plain(value)
        return plain if self.kind is None or self.kind.rank is None else self.kind.rank(plain)


class Index(msgspec.Struct, frozen=True):
    """An index, as it is stored in the schema. `field` is the stored name.

    `default` is the value of rows without the field, which older programs have written.
    """

    field: str
    kind: str
    unique: bool = False
    default: Any = None


class Definition[Row: Table](msgspec.Struct, frozen=True):
    """The fields, primary key and indexes that a table class declares.

    `encrypted` has stored names. `shape` is a hash of the types, as JSON schema has them.
    """

    row_type: type[Row]
    name: str
    version: int
    fields: Mapping[str, FieldInfo]
    key: FieldInfo
    indexes: Mapping[str, Index]
    required: tuple[str, ...]
    encrypted: frozenset[str]
    shape: str

    @property
    def is_numbered(self) -> bool:
        """Whether the primary key is auto-increment."""
        return Mark.AUTO_INCREMENT in self.key.marks


def validate_name(name: str, noun: str) -> str:
    """Validate the name of a table or namespace, and return it. Raises `Invalid`."""
    if not _NAME.fullmatch(name):
        raise Invalid(
            f"{noun} {name!r} is not a name: use up to 100 of a-z, 0-9, '_', '-' and '.'",
            field=noun,
        )
    return name


@cache
def definition_of[Row: Table](table: type[Row]) -> Definition[Row]:
    """Return the definition of a table class. Raises `Invalid` if the class is not valid."""
    if not issubclass(table, Table):
        raise Invalid(f"{table!r} is not a subclass of decube.db.Table")
    title = table.__name__
    config = table.__struct_config__
    if config.array_like or config.forbid_unknown_fields or config.omit_defaults:
        raise Invalid(f"{title} cannot use array_like, forbid_unknown_fields or omit_defaults")
    if "migrate" in table.__struct_fields__:
        raise Invalid(f"{title} cannot have a field `migrate`, which is the name of a method")
    try:
        hints = get_type_hints(table, include_extras=True)
        shape = msgspec.json.encode(msgspec.json.schema(table), order="sorted")
    except NameError as error:
        raise Invalid(
            f"a field of {title} has a type that is not at the top level of its module: {error}"
        ) from error
    except TypeError as error:
        raise Invalid(f"a field of {title} has a type that cannot be stored: {error}") from error
    names = zip(table.__struct_fields__, table.__struct_encode_fields__, strict=True)
    fields = {name: _field(title, name, stored, hints[name]) for name, stored in names}
    keys = [field for field in fields.values() if Mark.PRIMARY_KEY in field.marks]
    if len(keys) != 1:
        raise Invalid(
            f"{title} has {len(keys)} primary keys instead of one: "
            "declare `id: AutoIncrement = 0` or `name: PrimaryKey[str]`"
        )
    return Definition(
        table,
        validate_name(table.__table_name__, "table"),
        table.__table_version__,
        fields,
        keys[0],
        {
            field.stored: Index(
                field.stored, field.kind.name, Mark.UNIQUE in field.marks, _default(table, field)
            )
            for field in fields.values()
            if field.kind is not None and field.marks & _INDEXED
        },
        tuple(name for name, field in fields.items() if Mark.REQUIRED in field.marks),
        frozenset(field.stored for field in fields.values() if Mark.ENCRYPTED in field.marks),
        hashlib.sha256(shape).hexdigest()[:16],
    )


def _field(title: str, name: str, stored: str, hint: Any) -> FieldInfo:  # noqa: ANN401
    metadata = hint.__metadata__ if get_origin(hint) is Annotated else ()
    marks = frozenset(mark for mark in metadata if isinstance(mark, Mark))
    field = FieldInfo(name, stored, hint, marks, *_order(inspect.type_info(hint)))
    where = f"{title}.{name}"
    if _has_marks(hint.__origin__ if metadata else hint):
        raise Invalid(f"{where} has a mark inside its type: write Indexed[int | None]")
    if marks & {*_INDEXED, Mark.PRIMARY_KEY}:
        if field.kind is None:
            raise Invalid(f"{where} cannot be a key or indexed: its type has no order")
        if Mark.ENCRYPTED in marks:
            raise Invalid(
                f"{where} cannot be encrypted and a key or indexed: "
                "equal values would be visible in the store"
            )
    if Mark.PRIMARY_KEY in marks and (field.is_optional or marks & _INDEXED):
        raise Invalid(f"{where} is the primary key, which is unique and never None by itself")
    return field


def _default(table: type[Table], field: FieldInfo) -> Any:  # noqa: ANN401 - any value
    (declared,) = (
        candidate for candidate in msgspec.structs.fields(table) if candidate.name == field.name
    )
    return None if declared.default is msgspec.NODEFAULT else msgspec.to_builtins(declared.default)


def _has_marks(hint: Any) -> bool:  # noqa: ANN401 - any annotation
    inner = get_args(hint)
    return any(isinstance(part, Mark) or _has_marks(part) for part in inner)


def _order(info: inspect.Type) -> tuple[KeyEncoding | None, bool, bool]:
    """Return a type's key encoding, whether it is an enum, and whether it is optional."""
    is_optional = False
    if isinstance(info, inspect.UnionType):
        rest = [part for part in info.types if not isinstance(part, inspect.NoneType)]
        is_optional = len(rest) < len(info.types)
        if len(rest) != 1:
            return None, False, is_optional
        info = rest[0]
    if isinstance(info, inspect.EnumType):
        return _common_kind([member.value for member in info.cls]), True, is_optional
    if isinstance(info, inspect.LiteralType):
        return _common_kind(info.values), False, is_optional
    return _KIND_OF_INFO.get(type(info)), False, is_optional


def _common_kind(values: Any) -> KeyEncoding | None:  # noqa: ANN401 - of an enum or a literal
    types = {type(value) for value in values}
    return KEY_ENCODINGS.get(types.pop().__name__) if len(types) == 1 else None


_KIND_OF_INFO: Final[Mapping[type[inspect.Type], KeyEncoding]] = {
    inspect.BoolType: KEY_ENCODINGS["bool"],
    inspect.IntType: KEY_ENCODINGS["int"],
    inspect.FloatType: KEY_ENCODINGS["float"],
    inspect.StrType: KEY_ENCODINGS["str"],
    inspect.BytesType: KEY_ENCODINGS["bytes"],
    inspect.DateTimeType: KEY_ENCODINGS["datetime"],
    inspect.DateType: KEY_ENCODINGS["date"],
    inspect.TimeType: KEY_ENCODINGS["time"],
    inspect.TimeDeltaType: KEY_ENCODINGS["timedelta"],
    inspect.DecimalType: KEY_ENCODINGS["Decimal"],
    inspect.UUIDType: KEY_ENCODINGS["UUID"],
}
