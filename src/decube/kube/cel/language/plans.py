"""The compiled form of a CEL syntax node: a closure, and the fixed cost of evaluating it.

A closure does not count its own fixed cost. Its caller adds `CompiledExpression.cost` to the
`EvaluationState`, so that `a.b.c > 1` needs one addition instead of four.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from decube.kube.cel.language.meter import CostLimitExceeded
from decube.kube.cel.language.values import MISSING

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from decube.kube.cel.language.values import Value


class EvaluationState:
    """The state of one CEL evaluation: its variables and its accumulated cost."""

    __slots__ = ("cost", "cost_limit", "locals", "variables")

    def __init__(self, variables: Mapping[str, Value], local_count: int, cost_limit: int) -> None:
        self.variables = variables
        self.locals: list[Value] = [MISSING] * local_count
        self.cost = 0
        self.cost_limit = cost_limit

    def charge_cost(self, cost: int) -> None:
        """Add to the evaluation's accumulated cost. Raises `CostLimitExceeded` over the limit."""
        self.cost += cost
        if self.cost > self.cost_limit:
            raise CostLimitExceeded


class CompiledExpression(NamedTuple):
    """A compiled CEL expression: a closure that evaluates it, and its fixed cost."""

    run: Callable[[EvaluationState], Value]
    cost: int
    root_cost: int | None = None
    """Set for what cel-go calls an *attribute*: a value with selections and indexes after it.

    This part of the cost is not charged if the attribute is an index, or a branch of `?:`.
    """
    constant: Value = MISSING

    @property
    def cost_without_variable_lookup(self) -> int:
        """The expression's fixed CEL cost, minus the cost of reading its root variable.

        CEL does not charge for that read when the expression is an index or a branch of `?:`.
        """
        return self.cost - (self.root_cost or 0)


def compile_constant(value: Value) -> CompiledExpression:
    """Return a compiled expression that always evaluates to the given constant."""
    return CompiledExpression(lambda _: value, 0, constant=value)
