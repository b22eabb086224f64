"""Declares the CEL functions common to types parsed from strings, such as `ip` and `isIP`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.kube.cel.language.costs import (
    estimate_string_traversal_cost,
    runtime_string_traversal_cost,
)
from decube.kube.cel.language.declarations import FunctionOverload, MemberOverload
from decube.kube.cel.language.meter import charge_cpu_budget
from decube.kube.cel.language.types import BOOL, INT, STRING, Type
from decube.kube.cel.language.values import EvaluationError
from decube.kube.cel.libraries.conversions import PARSING_STEPS

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from decube.kube.cel.language.values import Value


def declare_string_parsing_functions(
    function: str, predicate: str, result: Type, parse: Callable[..., Value], *options: Type
) -> Iterator[FunctionOverload]:
    """Yield a type's CEL parsing and validation functions, such as `url` and `isURL`."""

    def charge_cpu_budget_and_parse(text: str, *arguments: Value) -> Value:
        charge_cpu_budget(2 * PARSING_STEPS + len(text))
        return parse(text, *arguments)

    def is_parsable(text: str, *arguments: Value) -> bool:
        try:
            charge_cpu_budget_and_parse(text, *arguments)
        except EvaluationError:
            return False
        return True

    for name, returned, implementation in (
        (function, result, charge_cpu_budget_and_parse),
        (predicate, BOOL, is_parsable),
    ):
        yield FunctionOverload(
            name,
            [STRING, *options],
            returned,
            implementation,
            cost=runtime_string_traversal_cost,
            estimate=estimate_string_traversal_cost,
        )


def declare_comparison_functions(
    compared: Type, sort_key: Callable[[Value], Value]
) -> Iterator[FunctionOverload]:
    """Yield the CEL methods `compareTo`, `isGreaterThan` and `isLessThan` for an ordered type."""

    def compare(left: Value, right: Value) -> int:
        first, second = sort_key(left), sort_key(right)
        return int(first > second) - int(first < second)

    pair = [compared, compared]
    yield MemberOverload("compareTo", pair, INT, compare)
    yield MemberOverload("isGreaterThan", pair, BOOL, lambda left, right: compare(left, right) > 0)
    yield MemberOverload("isLessThan", pair, BOOL, lambda left, right: compare(left, right) < 0)
