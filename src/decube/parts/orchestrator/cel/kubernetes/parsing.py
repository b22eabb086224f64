"""Declares the functions that the types written as strings share, such as `ip` and `isIP`."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from decube.parts.orchestrator.cel.language.costs import (
    cost_of_reading_first,
    estimate_reading_first,
)
from decube.parts.orchestrator.cel.language.declarations import MemberOverload, Overload
from decube.parts.orchestrator.cel.language.meter import spend
from decube.parts.orchestrator.cel.language.types import BOOL, INT, STRING, Type
from decube.parts.orchestrator.cel.language.values import EvaluationError
from decube.parts.orchestrator.cel.libraries.conversions import PARSING_STEPS

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from decube.parts.orchestrator.cel.language.values import Value


def quote(text: str) -> str:
    """Quote a string for an error message, like Go's `%q`."""
    return json.dumps(text, ensure_ascii=False)


def declare_parser(
    function: str, predicate: str, result: Type, parse: Callable[..., Value], *options: Type
) -> Iterator[Overload]:
    """Yield a type's CEL parsing and validation functions, such as `url` and `isURL`."""

    def parse_metered(text: str, *arguments: Value) -> Value:
        spend(2 * PARSING_STEPS + len(text))
        return parse(text, *arguments)

    def is_valid(text: str, *arguments: Value) -> bool:
        try:
            parse_metered(text, *arguments)
        except EvaluationError:
            return False
        return True

    for name, returned, implementation in (
        (function, result, parse_metered),
        (predicate, BOOL, is_valid),
    ):
        yield Overload(
            name,
            [STRING, *options],
            returned,
            implementation,
            cost=cost_of_reading_first,
            estimate=estimate_reading_first,
        )


def declare_comparisons(compared: Type, sort_key: Callable[[Value], Value]) -> Iterator[Overload]:
    """Yield `compareTo`, `isGreaterThan` and `isLessThan` for a type."""

    def compare(left: Value, right: Value) -> int:
        first, second = sort_key(left), sort_key(right)
        return int(first > second) - int(first < second)

    pair = [compared, compared]
    yield MemberOverload("compareTo", pair, INT, compare)
    yield MemberOverload("isGreaterThan", pair, BOOL, lambda left, right: compare(left, right) > 0)
    yield MemberOverload("isLessThan", pair, BOOL, lambda left, right: compare(left, right) < 0)
