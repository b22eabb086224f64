"""CEL's standard operators, `size`, `contains`, `startsWith` and `endsWith`."""

from __future__ import annotations

import math
import operator
from functools import partial
from itertools import permutations
from typing import TYPE_CHECKING, Final

from decube.kube.cel.language import syntax
from decube.kube.cel.language.costs import CallCostEstimate, string_traversal_cost
from decube.kube.cel.language.declarations import FunctionOverload, MemberOverload
from decube.kube.cel.language.meter import charge_cpu_budget
from decube.kube.cel.language.types import (
    BOOL,
    BYTES,
    DOUBLE,
    INT,
    ORDERED,
    STRING,
    UINT,
    A,
    B,
    list_type_of,
    map_type_of,
)
from decube.kube.cel.language.values import (
    INT_MAX,
    INT_MIN,
    MISSING,
    UINT_MAX,
    EvaluationError,
    ListWithCustomOperators,
    Uint,
    find_map_value,
    list_contains,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence, Sized

    from decube.kube.cel.language.costs import CallArgument
    from decube.kube.cel.language.values import Value

_LIST: Final = list_type_of(A)
_MAP: Final = map_type_of(A, B)
_COMPARISONS: Final = {
    "_<_": operator.lt,
    "_<=_": operator.le,
    "_>_": operator.gt,
    "_>=_": operator.ge,
}
declare_operator: Final = partial(FunctionOverload, mismatch="function")


def check_int_overflow(number: int) -> int:
    """Return the number, or raise `EvaluationError` if it overflows a 64-bit `int`."""
    if not INT_MIN <= number <= INT_MAX:
        raise EvaluationError("integer overflow")
    return number


def check_uint_overflow(number: int) -> Uint:
    """Return a number as `uint`. Raises `EvaluationError` if it does not fit."""
    if not 0 <= number <= UINT_MAX:
        raise EvaluationError("unsigned integer overflow")
    return Uint(number)


def _divide_integers(dividend: int, divisor: int) -> int:
    if divisor == 0:
        raise EvaluationError("division by zero")
    quotient = abs(dividend) // abs(divisor)
    return quotient if (dividend < 0) == (divisor < 0) else -quotient


def _integer_remainder(dividend: int, divisor: int) -> int:
    if divisor == 0:
        raise EvaluationError("modulus by zero")
    if (dividend, divisor) == (INT_MIN, -1):
        raise EvaluationError("integer overflow")
    return dividend - divisor * _divide_integers(dividend, divisor)


def _divide_doubles(dividend: float, divisor: float) -> float:
    return dividend / divisor if divisor else dividend * math.copysign(math.inf, divisor)


def _overflow_checked_operator(
    compute: Callable[[int, int], int], check: Callable[[int], int]
) -> Callable[[int, int], int]:
    return lambda left, right: check(compute(left, right))


def _compare_as_doubles(compare: Callable[[Value, Value], bool], left: float, right: float) -> bool:
    if math.isnan(left) or math.isnan(right):
        raise EvaluationError("NaN values cannot be ordered")
    return compare(float(left), float(right))


def _concatenate_lists(left: list[Value], right: list[Value]) -> list[Value]:
    charge_cpu_budget(len(left) + len(right))
    return left.concatenate(right) if isinstance(left, ListWithCustomOperators) else left + right


def estimate_comparison_cost(operands: Sequence[CallArgument]) -> CallCostEstimate:
    """Estimate the cost of a comparison, which is proportional to the smaller operand's size."""
    return CallCostEstimate(string_traversal_cost(min(operand.size.max for operand in operands)))


def _estimate_string_concat_cost(operands: Sequence[CallArgument]) -> CallCostEstimate:
    size = operands[0].size.plus(operands[1].size)
    return CallCostEstimate(string_traversal_cost(size.max), size)


def _cost_of_comparison(left: Sized, right: Sized) -> int:
    return string_traversal_cost(min(len(left), len(right)))


def _declare_arithmetic_operators() -> Iterator[FunctionOverload]:
    for function, on_integers, on_doubles in (
        ("_+_", operator.add, operator.add),
        ("_-_", operator.sub, operator.sub),
        ("_*_", operator.mul, operator.mul),
        ("_/_", _divide_integers, _divide_doubles),
        ("_%_", _integer_remainder, None),
    ):
        if on_doubles is not None:
            yield declare_operator(function, [DOUBLE, DOUBLE], DOUBLE, on_doubles)
        yield declare_operator(
            function, [INT, INT], INT, _overflow_checked_operator(on_integers, check_int_overflow)
        )
        yield declare_operator(
            function,
            [UINT, UINT],
            UINT,
            _overflow_checked_operator(on_integers, check_uint_overflow),
        )
    yield declare_operator("-_", [DOUBLE], DOUBLE, operator.neg)
    yield declare_operator("-_", [INT], INT, lambda number: check_int_overflow(-number))
    yield declare_operator(
        syntax.ADD,
        [_LIST, _LIST],
        _LIST,
        _concatenate_lists,
        estimate=lambda operands: CallCostEstimate(1, operands[0].size.plus(operands[1].size)),
    )
    for text in (STRING, BYTES):
        yield declare_operator(
            syntax.ADD,
            [text, text],
            text,
            operator.add,
            cost=lambda left, right: string_traversal_cost(len(left) + len(right)),
            estimate=_estimate_string_concat_cost,
        )


def _declare_comparison_operators() -> Iterator[FunctionOverload]:
    pairs = [*((item, item) for item in ORDERED), *permutations((INT, UINT, DOUBLE), 2)]
    for function, compare in _COMPARISONS.items():
        for pair in pairs:
            is_text = pair[0] in (STRING, BYTES)
            yield declare_operator(
                function,
                pair,
                BOOL,
                partial(_compare_as_doubles, compare) if DOUBLE in pair else compare,
                cost=_cost_of_comparison if is_text else None,
                estimate=estimate_comparison_cost if is_text else None,
            )


def _declare_starts_or_ends_with(
    function: str, implementation: Callable[[str, str], bool]
) -> FunctionOverload:
    return MemberOverload(
        function,
        [STRING, STRING],
        BOOL,
        implementation,
        cost=lambda _, affix: string_traversal_cost(len(affix)),
        estimate=lambda operands: CallCostEstimate(string_traversal_cost(operands[1].size.max)),
        mismatch="plain",
    )


def _substring_search_cost(text_length: int, part_length: int) -> int:
    return string_traversal_cost(text_length) * string_traversal_cost(part_length)


OVERLOADS: Final = (
    FunctionOverload(syntax.AND, [BOOL, BOOL], BOOL),
    FunctionOverload(syntax.OR, [BOOL, BOOL], BOOL),
    FunctionOverload(syntax.CONDITIONAL, [BOOL, A, A], A),
    FunctionOverload(syntax.EQUALS, [A, A], BOOL, estimate=estimate_comparison_cost),
    FunctionOverload(syntax.NOT_EQUALS, [A, A], BOOL, estimate=estimate_comparison_cost),
    FunctionOverload(syntax.INDEX, [_LIST, INT], A),
    FunctionOverload(syntax.INDEX, [_MAP, A], B),
    FunctionOverload(syntax.NOT_STRICTLY_FALSE, [BOOL], BOOL),
    FunctionOverload(syntax.MAP_INSERT, [_MAP, A, B], _MAP),
    FunctionOverload(syntax.MAP_INSERT, [_MAP, _MAP], _MAP),
    FunctionOverload("!_", [BOOL], BOOL, operator.not_, mismatch="plain"),
    *_declare_arithmetic_operators(),
    *_declare_comparison_operators(),
    FunctionOverload(
        syntax.IN,
        [A, _LIST],
        BOOL,
        lambda item, items: list_contains(items, item),
        cost=lambda _, items: len(items),
        estimate=lambda operands: CallCostEstimate(operands[1].size.max),
        mismatch="plain",
    ),
    FunctionOverload(
        syntax.IN,
        [A, _MAP],
        BOOL,
        lambda key, mapping: find_map_value(mapping, key) is not MISSING,
        mismatch="plain",
    ),
    *(
        declare("size", [sized], INT, len, mismatch="function")
        for sized in (BYTES, _LIST, _MAP, STRING)
        for declare in (FunctionOverload, MemberOverload)
    ),
    _declare_starts_or_ends_with("startsWith", str.startswith),
    _declare_starts_or_ends_with("endsWith", str.endswith),
    MemberOverload(
        "contains",
        [STRING, STRING],
        BOOL,
        operator.contains,
        cost=lambda text, part: _substring_search_cost(len(text), len(part)),
        estimate=lambda operands: CallCostEstimate(
            _substring_search_cost(operands[0].size.max, operands[1].size.max)
        ),
        mismatch="plain",
    ),
)
