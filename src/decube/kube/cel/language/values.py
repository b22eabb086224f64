"""CEL's runtime values, and the operations on all of them: type, size and equality.

`bool`, `int`, `float`, `str`, `bytes`, `None`, `list` and `dict` stand for themselves, so JSON
needs no conversion. Values never change. A map may compute its entries on demand
(`MapWithCustomOperators`), so code reads maps only with `len`, `for` and `[]`.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, ClassVar, Final

from decube.kube.cel.language import types
from decube.kube.cel.language.meter import charge_cpu_budget
from decube.kube.cel.language.types import Type

type Value = Any
MISSING: Final[Value] = object()
"""Stands for the absence of a value, because `None` is CEL's `null`."""
INT_MIN: Final = -(2**63)
INT_MAX: Final = 2**63 - 1
UINT_MAX: Final = 2**64 - 1
NO_SUCH_OVERLOAD: Final = "no such overload"
_COMPARED_CHARACTERS_PER_STEP: Final = 1000
_STEPS_PER_COMPARISON: Final = 3


class EvaluationError(Exception):
    """A CEL runtime error, such as division by zero. `true || error` is still true."""


class Uint(int):
    """An unsigned integer, such as `1u`."""

    __slots__ = ()


class OpaqueValue:
    """The base class of CEL values without fields, such as URLs. They are compared with `==`."""

    __slots__ = ()
    cel_type: ClassVar[Type]


@dataclass(frozen=True, slots=True, order=True)
class Duration(OpaqueValue):
    """A `google.protobuf.Duration`."""

    cel_type = types.DURATION
    nanoseconds: int


@dataclass(frozen=True, slots=True, order=True)
class Timestamp(OpaqueValue):
    """A `google.protobuf.Timestamp`, in Unix nanoseconds. The zone affects only formatting."""

    cel_type = types.TIMESTAMP
    nanoseconds: int
    zone_offset_s: int = field(default=0, compare=False)


class OptionalValue(OpaqueValue):
    """A CEL optional: `optional.of(value)`, or the singleton `NONE` for `optional.none()`."""

    __slots__ = ("value",)
    cel_type = types.OPTIONAL

    def __init__(self, value: Value) -> None:
        self.value = value


NONE: Final = OptionalValue(MISSING)


class ListWithCustomOperators(list[Value]):
    """The base class of CEL lists that override `==` and `+` when they are the left operand."""

    __slots__ = ()

    def equals(self, other: list[Value]) -> bool:
        """Return CEL's `self == other`. The caller has checked that the lengths match."""
        raise NotImplementedError

    def concatenate(self, other: list[Value]) -> list[Value]:
        """Return the value of `self + other`."""
        raise NotImplementedError


class MapWithCustomOperators(dict[Value, Value]):
    """The base class of CEL maps with a custom type or equality, or with lazy entries."""

    __slots__ = ()
    cel_type: Type = types.MAP

    def equals(self, other: dict[Value, Value]) -> bool:
        """Return CEL's `self == other`. The caller has checked that the sizes match."""
        return type_of(other) == self.cel_type and _map_entries_equal(self, other)


class StructValue(MapWithCustomOperators):
    """The value of a struct literal, such as `Object.spec{replicas: 1}`."""

    def __init__(self, cel_type: Type, fields: dict[str, Value]) -> None:
        super().__init__(fields)
        self.cel_type = cel_type


NUMBER_CLASSES: Final = frozenset({int, Uint, float})
KEY_CLASSES: Final = frozenset({str, int, Uint, float, bool})
_TYPES: Final[dict[type, Type]] = {
    bool: types.BOOL,
    bytes: types.BYTES,
    dict: types.MAP,
    float: types.DOUBLE,
    int: types.INT,
    str: types.STRING,
    type(None): types.NULL,
    Type: types.TYPE,
    Uint: types.UINT,
}


def type_of(value: Value) -> Type:
    """Return a value's runtime CEL type. The element type of lists and maps is always `dyn`."""
    if isinstance(value, list):
        return types.LIST
    return _TYPES.get(type(value)) or value.cel_type


def runtime_value_size(value: Value) -> int:
    """Return the size of a value for CEL's cost calculation, like `actualSize`."""
    if isinstance(value, (str, bytes, list, dict)):
        return len(value)
    return (
        runtime_value_size(value.value) if type(value) is OptionalValue and value is not NONE else 1
    )


def equals(left: Value, right: Value) -> bool:
    """Return the value of `left == right`. Only numbers can equal a value of another type."""
    left_class = type(left)
    if left_class in NUMBER_CLASSES:
        return type(right) in NUMBER_CLASSES and bool(left == right)
    if isinstance(left, (list, dict)):
        return _lists_or_maps_equal(left, right)
    if left_class is not type(right):
        return False
    if left_class is OptionalValue:
        return equals(left.value, right.value)
    if left_class in (str, bytes) and len(left) > _COMPARED_CHARACTERS_PER_STEP:
        charge_cpu_budget(len(left) // _COMPARED_CHARACTERS_PER_STEP)
    return bool(left == right)


def _lists_or_maps_equal(left: list[Value] | dict[Value, Value], right: Value) -> bool:
    if not isinstance(right, list if isinstance(left, list) else dict) or len(left) != len(right):
        return False
    charge_cpu_budget(_STEPS_PER_COMPARISON * (1 + len(left)))
    if isinstance(left, (ListWithCustomOperators, MapWithCustomOperators)):
        return left.equals(right)  # type: ignore[arg-type]
    if isinstance(left, list):
        return all(map(equals, left, right, strict=False))
    return _map_entries_equal(left, right)  # type: ignore[arg-type]


def _map_entries_equal(left: dict[Value, Value], right: dict[Value, Value]) -> bool:
    return all(equals(left[key], find_map_value(right, key)) for key in left)


def find_map_value(mapping: dict[Value, Value], key: Value) -> Value:
    """Return the value of a key in a map, or `MISSING`."""
    try:
        return mapping[key] if type(key) in KEY_CLASSES else MISSING
    except KeyError:
        return MISSING


def list_contains(items: list[Value], value: Value) -> bool:
    """Return whether a list contains a value, like CEL's `in` operator."""
    if type(value) is str:
        charge_cpu_budget(len(items) * (1 + len(value) // _COMPARED_CHARACTERS_PER_STEP) // 4)
        return value in items
    charge_cpu_budget(_STEPS_PER_COMPARISON * len(items))
    return any(equals(item, value) for item in items)


def require_valid_map_key(key: Value) -> Value:
    """Return the value if it is a valid map key, or else raise `EvaluationError`."""
    if type(key) not in KEY_CLASSES:
        raise EvaluationError(f"unsupported key type: {type_of(key).name}")
    return key


def format_value_for_error(value: Value) -> str:
    """Return a short text for a value in an error message."""
    if type(value) is bool:
        return "true" if value else "false"
    if type(value) is str:
        return value[:_COMPARED_CHARACTERS_PER_STEP]
    if type(value) in NUMBER_CLASSES:
        return str(value).removesuffix(".0")
    return type_of(value).name
