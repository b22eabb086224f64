"""Plans the operators that need not evaluate all operands, and equality."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.cel.language.costs import traversal_cost
from decube.parts.orchestrator.cel.language.plans import Frame, Plan, plan_constant
from decube.parts.orchestrator.cel.language.values import (
    KEY_CLASSES,
    NO_SUCH_OVERLOAD,
    NONE,
    EvaluationError,
    OptionalValue,
    equals,
    size_of,
)

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.parts.orchestrator.cel.language.values import Value

_FIXED_SIZE_CLASSES: Final = (int, bool, float)


def plan_logical(operands: Sequence[Plan], *, decisive: bool) -> Plan:
    """Compile `||` (`decisive` is true) or `&&`. An operand that decides it hides errors."""
    terms = [(operand.run, operand.cost) for operand in operands]
    neutral = not decisive

    def run(frame: Frame) -> bool:
        failure = None
        for run_term, cost in terms:
            frame.cost += cost
            try:
                value = run_term(frame)
            except EvaluationError as error:
                failure = failure or str(error)
                continue
            if value is decisive:
                return not neutral
            if value is not neutral:
                failure = failure or NO_SUCH_OVERLOAD
        if failure is not None:
            raise EvaluationError(failure)
        return neutral

    return Plan(run, 0)


def plan_conditional(condition: Plan, if_true: Plan, if_false: Plan) -> Plan:
    """Compile `condition ? if_true : if_false`."""
    run_condition = condition.run
    branches = [(branch.run, branch.nested_cost) for branch in (if_false, if_true)]

    def run(frame: Frame) -> Value:
        choice = run_condition(frame)
        if type(choice) is not bool:
            raise EvaluationError(NO_SUCH_OVERLOAD)
        run_branch, cost = branches[choice]
        frame.cost += cost
        return run_branch(frame)

    return Plan(run, condition.cost, root_cost=0)


def plan_equality(left: Plan, right: Plan, *, is_negated: bool) -> Plan:
    """Compile `==` or `!=`, whose cost depends on the size of the smaller operand."""
    run_left, run_right = left.run, right.run

    def run(frame: Frame) -> bool:
        first, second = run_left(frame), run_right(frame)
        first_class = type(first)
        if first_class is type(second):
            if first_class is str:
                frame.cost += traversal_cost(min(len(first), len(second)))
                return (first == second) is not is_negated
            if first_class in _FIXED_SIZE_CLASSES:
                frame.cost += 1
                return (first == second) is not is_negated
        frame.charge(traversal_cost(min(size_of(first), size_of(second))))
        return equals(first, second) is not is_negated

    return Plan(run, left.cost + right.cost)


def plan_constant_membership(item: Plan, constants: list[Value]) -> Plan | None:
    """Compile `item in [constants]` to a zero-cost lookup, if the constants allow it."""
    if not constants:
        return plan_constant(value=False)
    if any(type(constant) not in KEY_CLASSES for constant in constants):
        return None
    # In Python, `True == 1`.
    members, run_item = {(type(value) is bool, value) for value in constants}, item.run

    def run(frame: Frame) -> bool:
        value = run_item(frame)
        return type(value) in KEY_CLASSES and (type(value) is bool, value) in members

    return Plan(run, item.cost)


def plan_optional_default(optional: Plan, default: Plan, *, unwraps: bool) -> Plan:
    """Compile `optional.orValue(default)` (`unwraps` is true) or `optional.or(default)`."""

    def run(frame: Frame) -> Value:
        value = optional.run(frame)
        if value is NONE:
            frame.cost += default.cost
            return default.run(frame)
        if type(value) is not OptionalValue:
            raise EvaluationError(NO_SUCH_OVERLOAD)
        return value.value if unwraps else value

    return Plan(run, optional.cost)
