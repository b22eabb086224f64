"""The static types of CEL, which are also the values that `type(x)` returns."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Literal

if TYPE_CHECKING:
    from collections.abc import Callable

Kind = Literal[
    "primitive", "null", "dyn", "error", "variable", "list", "map", "struct", "opaque", "type"
]
_PARTS_MAX: Final = 512
_SHORT_NAMES: Final = {
    "google.protobuf.Duration": "duration",
    "google.protobuf.Timestamp": "timestamp",
    "null_type": "null",
}


class TypeTooLarge(Exception):
    """An inferred type exceeds the size limit, as after a long chain of `.map(x, {x: x})`."""


class Type:
    """A CEL type, such as `int` or `list(string)`. Structs are equal if their names are."""

    __slots__ = ("find_field", "has_variables", "kind", "name", "parameters", "part_count")

    def __init__(
        self,
        kind: Kind,
        name: str,
        parameters: tuple[Type, ...] = (),
        find_field: Callable[[str], Type | None] | None = None,
    ) -> None:
        self.kind = kind
        self.name = name
        self.parameters = parameters
        self.find_field = find_field
        self.has_variables: bool = kind == "variable"
        self.part_count: int = 1
        for parameter in parameters:
            self.has_variables |= parameter.has_variables
            self.part_count += parameter.part_count
        if self.part_count > _PARTS_MAX:
            raise TypeTooLarge

    def __eq__(self, other: object) -> bool:
        return self is other or (
            isinstance(other, Type)
            and self.name == other.name
            and self.parameters == other.parameters
        )

    def __hash__(self) -> int:
        return hash(self.name)

    def __str__(self) -> str:
        """Return the type as the checker's messages show it, like `FormatCELType`."""
        if not self.parameters:
            return _SHORT_NAMES.get(self.name, self.name)
        return f"{self.name}({', '.join(map(str, self.parameters))})"

    @property
    def full_name(self) -> str:
        """The fully qualified name of the type, like cel-go's `Type.String`."""
        parameters = ", ".join(parameter.full_name for parameter in self.parameters)
        return f"{self.name}({parameters})" if parameters else self.name

    @property
    def is_optional(self) -> bool:
        """Whether this is `optional_type(T)`."""
        return self.name == "optional_type"


def list_type_of(item: Type) -> Type:
    """Return the type `list(item)`."""
    return Type("list", "list", (item,))


def map_type_of(key: Type, value: Type) -> Type:
    """Return the type `map(key, value)`."""
    return Type("map", "map", (key, value))


def optional_type_of(value: Type) -> Type:
    """Return the type `optional_type(value)`."""
    return Type("opaque", "optional_type", (value,))


def type_of_type(value: Type) -> Type:
    """Return `type(value)`, the type of a type name such as `int` used as an expression."""
    return Type("type", "type", (value,))


def struct_type(name: str, find_field: Callable[[str], Type | None] | None = None) -> Type:
    """Return a struct type. `find_field` returns the type of a field, or None if there is none."""
    return Type("struct", name, find_field=find_field)


BOOL: Final = Type("primitive", "bool")
BYTES: Final = Type("primitive", "bytes")
DOUBLE: Final = Type("primitive", "double")
DURATION: Final = Type("primitive", "google.protobuf.Duration")
INT: Final = Type("primitive", "int")
STRING: Final = Type("primitive", "string")
TIMESTAMP: Final = Type("primitive", "google.protobuf.Timestamp")
UINT: Final = Type("primitive", "uint")
NULL: Final = Type("null", "null_type")
DYN: Final = Type("dyn", "dyn")
ERROR: Final = Type("error", "!error!")
"""The type of an expression whose error is already reported. It matches every type."""
TYPE: Final = Type("type", "type")
LIST: Final = list_type_of(DYN)
MAP: Final = map_type_of(DYN, DYN)
OPTIONAL: Final = optional_type_of(DYN)
A: Final = Type("variable", "A")
B: Final = Type("variable", "B")
"""`A` and `B` are the type parameters in the declarations of functions."""
SCALARS: Final = (BOOL, DOUBLE, DURATION, INT, TIMESTAMP, UINT)
"""The types whose values have a fixed size."""
ORDERED: Final = (INT, UINT, DOUBLE, BOOL, DURATION, TIMESTAMP, STRING, BYTES)
