"""Helpers to compute the CEL cost of function calls, with cel-go's factors and rounding.

A function has a runtime cost for given values, and a static estimate for the largest values that a
schema allows. cel-go's estimate is a range; Kubernetes uses only its maximum, so only that is
computed.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kube.cel.language.syntax import Constant
from decube.kube.cel.language.values import UINT_MAX

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from decube.kube.cel.language.syntax import SyntaxNode
    from decube.kube.cel.language.values import Value

UNBOUNDED: Final = UINT_MAX
"""The number at which sizes and costs saturate."""
LITERAL_COSTS: Final = {"list": 10, "map": 30, "struct": 40}
TRAVERSAL_FACTOR: Final = 0.1
"""The cost of reading one character."""
_PATTERN_FACTOR: Final = 0.25


class SizeRange(NamedTuple):
    """The minimum and maximum length of a string, list or map, for cost estimation."""

    min: int
    max: int

    def plus(self, other: SizeRange) -> SizeRange:
        """Return the size range of two concatenated values."""
        return SizeRange(min(self.min + other.min, UNBOUNDED), min(self.max + other.max, UNBOUNDED))

    def times(self, other: SizeRange) -> SizeRange:
        """Return the product of two size ranges."""
        return SizeRange(min(self.min * other.min, UNBOUNDED), min(self.max * other.max, UNBOUNDED))

    def union(self, other: SizeRange) -> SizeRange:
        """Return the smallest size range that covers both ranges."""
        return SizeRange(min(self.min, other.min), max(self.max, other.max))


UNKNOWN_SIZE: Final = SizeRange(0, UNBOUNDED)


class CallArgument(NamedTuple):
    """A function argument's syntax node and size range, for cost estimation."""

    node: SyntaxNode
    known_size: SizeRange | None
    item_size: Callable[[], SizeRange]

    @property
    def size(self) -> SizeRange:
        """The size of the operand, unbounded if it is unknown."""
        return self.known_size or UNKNOWN_SIZE

    def integer_literal_or_default(self, default: int, if_negative: int = 0) -> int:
        """Return the argument's value if it is an integer literal, and else `default`."""
        if not isinstance(self.node, Constant) or type(self.node.value) is not int:
            return default
        return self.node.value if self.node.value >= 0 else if_negative


class CallCostEstimate(NamedTuple):
    """The estimated worst-case cost of a function call itself, and the size of its result."""

    cost: int
    size: SizeRange | None = None


def multiply_by_cost_factor(size: int, factor: float) -> int:
    """Multiply a size by a factor and round up, like `MultiplyByCostFactor`."""
    return min(math.ceil(size * factor), UNBOUNDED)


def string_traversal_cost(length: int) -> int:
    """Return the CEL cost of scanning a string of the given length."""
    return math.ceil(length * TRAVERSAL_FACTOR)


def regex_match_cost(text_length: int, pattern_length: int) -> int:
    """Return the cost of matching a string with a regular expression."""
    return string_traversal_cost(text_length + 1) * multiply_by_cost_factor(
        pattern_length, _PATTERN_FACTOR
    )


def runtime_string_traversal_cost(text: Value, *_: Value) -> int:
    """Return the runtime cost of a function that scans its first argument once."""
    return string_traversal_cost(len(text))


def estimate_string_traversal_cost(operands: Sequence[CallArgument]) -> CallCostEstimate:
    """Estimate the cost of a function that scans its first argument once."""
    return CallCostEstimate(string_traversal_cost(operands[0].size.max))


def estimate_string_copy_cost(operands: Sequence[CallArgument]) -> CallCostEstimate:
    """Estimate the cost of a function whose result is at most as long as the string it scans."""
    return CallCostEstimate(string_traversal_cost(operands[0].size.max), operands[0].size)
