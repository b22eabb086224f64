"""Optional values: `optional.of(x)`, `a.?b`, `x.orValue(y)`, and the first and last of a list."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.cel.language import syntax
from decube.parts.orchestrator.cel.language.declarations import MemberOverload, Overload
from decube.parts.orchestrator.cel.language.meter import spend
from decube.parts.orchestrator.cel.language.types import (
    BOOL,
    DYN,
    INT,
    STRING,
    A,
    B,
    list_of,
    map_of,
    optional_of,
)
from decube.parts.orchestrator.cel.language.values import (
    NONE,
    Duration,
    EvaluationError,
    OptionalValue,
    Timestamp,
    describe_value,
)

if TYPE_CHECKING:
    from decube.parts.orchestrator.cel.language.values import Value

_OPTIONAL: Final = optional_of(A)
_LIST: Final = list_of(A)
_MAP: Final = map_of(B, A)
_ZERO_TIMES: Final = (Duration(0), Timestamp(-62135596800 * 10**9))


def _of_non_zero_value(value: Value) -> OptionalValue:
    return OptionalValue(value) if value and value not in _ZERO_TIMES else NONE


def _value(optional: OptionalValue) -> Value:
    if optional is NONE:
        raise EvaluationError("optional.none() dereference")
    return optional.value


def _unwrap(items: list[Value]) -> list[Value]:
    spend(len(items))
    for item in items:
        if type(item) is not OptionalValue:
            raise EvaluationError(f"value {describe_value(item)} is not optional")
    return [item.value for item in items if item is not NONE]


OVERLOADS: Final = (
    Overload("optional.of", [A], _OPTIONAL, OptionalValue),
    Overload("optional.ofNonZeroValue", [A], _OPTIONAL, _of_non_zero_value),
    Overload("optional.none", [], _OPTIONAL, lambda: NONE),
    Overload("optional.unwrap", [list_of(_OPTIONAL)], _LIST, _unwrap),
    MemberOverload("unwrapOpt", [list_of(_OPTIONAL)], _LIST, _unwrap),
    MemberOverload("value", [_OPTIONAL], A, _value),
    MemberOverload("hasValue", [_OPTIONAL], BOOL, lambda optional: optional is not NONE),
    MemberOverload(
        "first", [_LIST], _OPTIONAL, lambda items: OptionalValue(items[0]) if items else NONE
    ),
    MemberOverload(
        "last", [_LIST], _OPTIONAL, lambda items: OptionalValue(items[-1]) if items else NONE
    ),
    MemberOverload("or", [_OPTIONAL, _OPTIONAL], _OPTIONAL),
    MemberOverload("orValue", [_OPTIONAL, A], A),
    Overload(syntax.OPTIONAL_SELECT, [DYN, STRING], _OPTIONAL),
    Overload(syntax.OPTIONAL_INDEX, [_LIST, INT], _OPTIONAL),
    Overload(syntax.OPTIONAL_INDEX, [optional_of(_LIST), INT], _OPTIONAL),
    Overload(syntax.OPTIONAL_INDEX, [_MAP, B], _OPTIONAL),
    Overload(syntax.OPTIONAL_INDEX, [optional_of(_MAP), B], _OPTIONAL),
    Overload(syntax.INDEX, [optional_of(_LIST), INT], _OPTIONAL),
    Overload(syntax.INDEX, [optional_of(_MAP), B], _OPTIONAL),
)
