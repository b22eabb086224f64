"""Compiles and evaluates expressions.

    checked = parse_and_type_check("self.all(x, x > 0)", environment)  # parser, checker
    checked.estimate_cost(size_of_path)                                # estimator
    Program(checked).evaluate({"self": [1, 2]}, cost_limit)            # planner

A program has no state, so threads can share it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kube.cel.language.checker import check_types
from decube.kube.cel.language.estimator import estimate_cost
from decube.kube.cel.language.meter import METER, CostLimitExceeded, charge_cpu_budget
from decube.kube.cel.language.parser import parse
from decube.kube.cel.language.planner import ExpressionCompiler
from decube.kube.cel.language.plans import EvaluationState
from decube.kube.cel.language.syntax import CompileError, CompileIssue
from decube.kube.cel.language.types import TypeTooLarge
from decube.kube.cel.language.values import EvaluationError

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.kube.cel.language.declarations import Environment
    from decube.kube.cel.language.estimator import SizeOfPath
    from decube.kube.cel.language.syntax import SyntaxNode
    from decube.kube.cel.language.values import Value

_DEPTH_MAX: Final = 200
"""The estimator and the planner need up to three Python frames for each level of the tree."""
_COMPILE_STEPS_PER_CHARACTER: Final = 20
_STEPS_PER_EVALUATION: Final = 20
_STEPS_PER_COST: Final = 10
"""One evaluation may take this many steps for each unit of its cost limit. It bounds memory."""
_TOO_DEEP: Final = "max recursion depth exceeded"


class TypeCheckedExpression(NamedTuple):
    """An expression without syntax and type errors."""

    root: SyntaxNode
    environment: Environment

    def estimate_cost(self, size_of_path: SizeOfPath) -> int:
        """Return the worst-case evaluation cost, given the maximum sizes of the variables."""
        return estimate_cost(self.root, self.environment, size_of_path)


def parse_and_type_check(source: str, environment: Environment) -> TypeCheckedExpression:
    """Parse and type-check a CEL expression, like `Env.Compile`. Raises `CompileError`."""
    charge_cpu_budget(len(source) * _COMPILE_STEPS_PER_CHARACTER)
    try:
        root = parse(source)
        issues = (
            [CompileIssue(-1, _TOO_DEEP)]
            if _is_nested_too_deeply(root)
            else check_types(root, environment)
        )
    except RecursionError:
        issues = [CompileIssue(-1, _TOO_DEEP)]
    except TypeTooLarge:
        issues = [CompileIssue(-1, "the expression builds a type with too many parts")]
    if issues:
        raise CompileError(source, *issues)
    return TypeCheckedExpression(root, environment)


def _is_nested_too_deeply(root: SyntaxNode) -> bool:
    level = [root]
    for _ in range(_DEPTH_MAX):
        if not (level := [child for node in level for child in node.children()]):
            return False
    return True


class EvaluationResult(NamedTuple):
    """The result of an evaluation: a value or an error, and the actual cost."""

    value: Value
    error: EvaluationError | CostLimitExceeded | None
    cost: int


class Program:
    """A compiled CEL expression that is ready to evaluate, like `cel.Program`.

    The constructor folds constants, and raises `EvaluationError` if one fails, such as `int('a')`.
    """

    __slots__ = ("_local_count", "_plan", "_steps", "result_type", "variables")

    def __init__(self, checked: TypeCheckedExpression) -> None:
        planner = ExpressionCompiler(checked.environment)
        self._plan = planner.plan(checked.root)
        self._local_count = planner.local_count
        self._steps = _STEPS_PER_EVALUATION + planner.node_count
        self.result_type = checked.root.type
        self.variables = frozenset(planner.variables)

    def evaluate(self, variables: Mapping[str, Value], cost_limit: int) -> EvaluationResult:
        """Evaluate the expression, and return its value or error together with its cost.

        Raises only if the CPU budget of an enclosing `enforce_cpu_budget` block runs out.
        """
        frame = EvaluationState(variables, self._local_count, cost_limit)
        withheld_steps = max(0, METER.steps_left - cost_limit * _STEPS_PER_COST)
        METER.steps_left -= withheld_steps
        try:
            charge_cpu_budget(self._steps)
            frame.cost = self._plan.cost
            value = self._plan.run(frame)
            frame.charge_cost(0)
        except CostLimitExceeded:
            return EvaluationResult(None, CostLimitExceeded(), max(frame.cost, cost_limit + 1))
        except (EvaluationError, RecursionError) as error:
            message = _TOO_DEEP if isinstance(error, RecursionError) else str(error)
            is_over_limit = frame.cost > cost_limit
            failure = CostLimitExceeded() if is_over_limit else EvaluationError(message)
            return EvaluationResult(None, failure, frame.cost)
        finally:
            METER.steps_left += withheld_steps
        return EvaluationResult(value, None, frame.cost)
