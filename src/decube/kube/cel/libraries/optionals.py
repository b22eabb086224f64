"""Optional values: `optional.of(x)`, `a.?b`, `x.orValue(y)`, and the first and last of a list."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kube.cel.language import syntax
from decube.kube.cel.language.declarations import FunctionOverload, MemberOverload
from decube.kube.cel.language.meter import charge_cpu_budget
from decube.kube.cel.language.types import (
    BOOL,
    DYN,
    INT,
    STRING,
    A,
    B,
    list_type_of,
    map_type_of,
    optional_type_of,
)
from decube.kube.cel.language.values import (
    NONE,
    Duration,
    EvaluationError,
    OptionalValue,
    Timestamp,
    format_value_for_error,
)

if TYPE_CHECKING:
    from decube.kube.cel.language.values import Value

_OPTIONAL: Final = optional_type_of(A)
_LIST: Final = list_type_of(A)
_MAP: Final = map_type_of(B, A)
_ZERO_TIMES: Final = (Duration(0), Timestamp(-62135596800 * 10**9))


def _optional_of_non_zero_value(value: Value) -> OptionalValue:
    return OptionalValue(value) if value and value not in _ZERO_TIMES else NONE


def _optional_value_or_raise(optional: OptionalValue) -> Value:
    if optional is NONE:
        raise EvaluationError("optional.none() dereference")
    return optional.value


def _values_of_non_empty_optionals(items: list[Value]) -> list[Value]:
    charge_cpu_budget(len(items))
    for item in items:
        if type(item) is not OptionalValue:
            raise EvaluationError(f"value {format_value_for_error(item)} is not optional")
    return [item.value for item in items if item is not NONE]


OVERLOADS: Final = (
    FunctionOverload("optional.of", [A], _OPTIONAL, OptionalValue),
    FunctionOverload("optional.ofNonZeroValue", [A], _OPTIONAL, _optional_of_non_zero_value),
    FunctionOverload("optional.none", [], _OPTIONAL, lambda: NONE),
    FunctionOverload(
        "optional.unwrap", [list_type_of(_OPTIONAL)], _LIST, _values_of_non_empty_optionals
    ),
    MemberOverload("unwrapOpt", [list_type_of(_OPTIONAL)], _LIST, _values_of_non_empty_optionals),
    MemberOverload("value", [_OPTIONAL], A, _optional_value_or_raise),
    MemberOverload("hasValue", [_OPTIONAL], BOOL, lambda optional: optional is not NONE),
    MemberOverload(
        "first", [_LIST], _OPTIONAL, lambda items: OptionalValue(items[0]) if items else NONE
    ),
    MemberOverload(
        "last", [_LIST], _OPTIONAL, lambda items: OptionalValue(items[-1]) if items else NONE
    ),
    MemberOverload("or", [_OPTIONAL, _OPTIONAL], _OPTIONAL),
    MemberOverload("orValue", [_OPTIONAL, A], A),
    FunctionOverload(syntax.OPTIONAL_SELECT, [DYN, STRING], _OPTIONAL),
    FunctionOverload(syntax.OPTIONAL_INDEX, [_LIST, INT], _OPTIONAL),
    FunctionOverload(syntax.OPTIONAL_INDEX, [optional_type_of(_LIST), INT], _OPTIONAL),
    FunctionOverload(syntax.OPTIONAL_INDEX, [_MAP, B], _OPTIONAL),
    FunctionOverload(syntax.OPTIONAL_INDEX, [optional_type_of(_MAP), B], _OPTIONAL),
    FunctionOverload(syntax.INDEX, [optional_type_of(_LIST), INT], _OPTIONAL),
    FunctionOverload(syntax.INDEX, [optional_type_of(_MAP), B], _OPTIONAL),
)
