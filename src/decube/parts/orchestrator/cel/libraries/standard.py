"""The operators of CEL, `size`, and the tests for parts of strings."""

from __future__ import annotations

import math
import operator
from functools import partial
from itertools import permutations
from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.cel.language import syntax
from decube.parts.orchestrator.cel.language.costs import Estimate, traversal_cost
from decube.parts.orchestrator.cel.language.declarations import MemberOverload, Overload
from decube.parts.orchestrator.cel.language.meter import spend
from decube.parts.orchestrator.cel.language.types import (
    BOOL,
    BYTES,
    DOUBLE,
    INT,
    ORDERED,
    STRING,
    UINT,
    A,
    B,
    list_of,
    map_of,
)
from decube.parts.orchestrator.cel.language.values import (
    INT_MAX,
    INT_MIN,
    MISSING,
    UINT_MAX,
    CustomList,
    EvaluationError,
    Uint,
    find_entry,
    list_contains,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence, Sized

    from decube.parts.orchestrator.cel.language.costs import Operand
    from decube.parts.orchestrator.cel.language.values import Value

_LIST: Final = list_of(A)
_MAP: Final = map_of(A, B)
_COMPARISONS: Final = {
    "_<_": operator.lt,
    "_<=_": operator.le,
    "_>_": operator.gt,
    "_>=_": operator.ge,
}
declare_operator: Final = partial(Overload, mismatch="function")


def checked_int(number: int) -> int:
    """Return the number, or raise `EvaluationError` if it overflows a 64-bit `int`."""
    if not INT_MIN <= number <= INT_MAX:
        raise EvaluationError("integer overflow")
    return number


def checked_uint(number: int) -> Uint:
    """Return a number as `uint`. Raises `EvaluationError` if it does not fit."""
    if not 0 <= number <= UINT_MAX:
        raise EvaluationError("unsigned integer overflow")
    return Uint(number)


def _divide_integers(dividend: int, divisor: int) -> int:
    if divisor == 0:
        raise EvaluationError("division by zero")
    quotient = abs(dividend) // abs(divisor)
    return quotient if (dividend < 0) == (divisor < 0) else -quotient


def _remainder(dividend: int, divisor: int) -> int:
    if divisor == 0:
        raise EvaluationError("modulus by zero")
    if (dividend, divisor) == (INT_MIN, -1):
        raise EvaluationError("integer overflow")
    return dividend - divisor * _divide_integers(dividend, divisor)


def _divide_doubles(dividend: float, divisor: float) -> float:
    return dividend / divisor if divisor else dividend * math.copysign(math.inf, divisor)


def _then_check(
    compute: Callable[[int, int], int], check: Callable[[int], int]
) -> Callable[[int, int], int]:
    return lambda left, right: check(compute(left, right))


def _compare_with_double(
    compare: Callable[[Value, Value], bool], left: float, right: float
) -> bool:
    if math.isnan(left) or math.isnan(right):
        raise EvaluationError("NaN values cannot be ordered")
    return compare(float(left), float(right))


def _concatenate_lists(left: list[Value], right: list[Value]) -> list[Value]:
    spend(len(left) + len(right))
    return left.concatenate(right) if isinstance(left, CustomList) else left + right


def estimate_comparison(operands: Sequence[Operand]) -> Estimate:
    """Estimate the cost of a comparison, which is proportional to the smaller operand's size."""
    return Estimate(traversal_cost(min(operand.size.max for operand in operands)))


def _estimate_string_concatenation(operands: Sequence[Operand]) -> Estimate:
    size = operands[0].size.plus(operands[1].size)
    return Estimate(traversal_cost(size.max), size)


def _cost_of_comparison(left: Sized, right: Sized) -> int:
    return traversal_cost(min(len(left), len(right)))


def _arithmetic() -> Iterator[Overload]:
    for function, on_integers, on_doubles in (
        ("_+_", operator.add, operator.add),
        ("_-_", operator.sub, operator.sub),
        ("_*_", operator.mul, operator.mul),
        ("_/_", _divide_integers, _divide_doubles),
        ("_%_", _remainder, None),
    ):
        if on_doubles is not None:
            yield declare_operator(function, [DOUBLE, DOUBLE], DOUBLE, on_doubles)
        yield declare_operator(function, [INT, INT], INT, _then_check(on_integers, checked_int))
        yield declare_operator(function, [UINT, UINT], UINT, _then_check(on_integers, checked_uint))
    yield declare_operator("-_", [DOUBLE], DOUBLE, operator.neg)
    yield declare_operator("-_", [INT], INT, lambda number: checked_int(-number))
    yield declare_operator(
        syntax.ADD,
        [_LIST, _LIST],
        _LIST,
        _concatenate_lists,
        estimate=lambda operands: Estimate(1, operands[0].size.plus(operands[1].size)),
    )
    for text in (STRING, BYTES):
        yield declare_operator(
            syntax.ADD,
            [text, text],
            text,
            operator.add,
            cost=lambda left, right: traversal_cost(len(left) + len(right)),
            estimate=_estimate_string_concatenation,
        )


def _comparisons() -> Iterator[Overload]:
    pairs = [*((item, item) for item in ORDERED), *permutations((INT, UINT, DOUBLE), 2)]
    for function, compare in _COMPARISONS.items():
        for pair in pairs:
            is_text = pair[0] in (STRING, BYTES)
            yield declare_operator(
                function,
                pair,
                BOOL,
                partial(_compare_with_double, compare) if DOUBLE in pair else compare,
                cost=_cost_of_comparison if is_text else None,
                estimate=estimate_comparison if is_text else None,
            )


def _affix_test(function: str, implementation: Callable[[str, str], bool]) -> Overload:
    return MemberOverload(
        function,
        [STRING, STRING],
        BOOL,
        implementation,
        cost=lambda _, affix: traversal_cost(len(affix)),
        estimate=lambda operands: Estimate(traversal_cost(operands[1].size.max)),
        mismatch="plain",
    )


def _cost_of_contains(text_length: int, part_length: int) -> int:
    return traversal_cost(text_length) * traversal_cost(part_length)


OVERLOADS: Final = (
    Overload(syntax.AND, [BOOL, BOOL], BOOL),
    Overload(syntax.OR, [BOOL, BOOL], BOOL),
    Overload(syntax.CONDITIONAL, [BOOL, A, A], A),
    Overload(syntax.EQUALS, [A, A], BOOL, estimate=estimate_comparison),
    Overload(syntax.NOT_EQUALS, [A, A], BOOL, estimate=estimate_comparison),
    Overload(syntax.INDEX, [_LIST, INT], A),
    Overload(syntax.INDEX, [_MAP, A], B),
    Overload(syntax.NOT_STRICTLY_FALSE, [BOOL], BOOL),
    Overload(syntax.MAP_INSERT, [_MAP, A, B], _MAP),
    Overload(syntax.MAP_INSERT, [_MAP, _MAP], _MAP),
    Overload("!_", [BOOL], BOOL, operator.not_, mismatch="plain"),
    *_arithmetic(),
    *_comparisons(),
    Overload(
        syntax.IN,
        [A, _LIST],
        BOOL,
        lambda item, items: list_contains(items, item),
        cost=lambda _, items: len(items),
        estimate=lambda operands: Estimate(operands[1].size.max),
        mismatch="plain",
    ),
    Overload(
        syntax.IN,
        [A, _MAP],
        BOOL,
        lambda key, mapping: find_entry(mapping, key) is not MISSING,
        mismatch="plain",
    ),
    *(
        declare("size", [sized], INT, len, mismatch="function")
        for sized in (BYTES, _LIST, _MAP, STRING)
        for declare in (Overload, MemberOverload)
    ),
    _affix_test("startsWith", str.startswith),
    _affix_test("endsWith", str.endswith),
    MemberOverload(
        "contains",
        [STRING, STRING],
        BOOL,
        operator.contains,
        cost=lambda text, part: _cost_of_contains(len(text), len(part)),
        estimate=lambda operands: Estimate(
            _cost_of_contains(operands[0].size.max, operands[1].size.max)
        ),
        mismatch="plain",
    ),
)
