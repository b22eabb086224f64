"""Compiles CEL's short-circuiting operators, equality, and `in` with a constant list."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kube.cel.language.costs import string_traversal_cost
from decube.kube.cel.language.plans import CompiledExpression, EvaluationState, compile_constant
from decube.kube.cel.language.values import (
    KEY_CLASSES,
    NO_SUCH_OVERLOAD,
    NONE,
    EvaluationError,
    OptionalValue,
    equals,
    runtime_value_size,
)

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.kube.cel.language.values import Value

_FIXED_SIZE_CLASSES: Final = (int, bool, float)


def compile_logical_operator(
    operands: Sequence[CompiledExpression], *, decisive: bool
) -> CompiledExpression:
    """Compile `a || b` or `a && b`. `decisive` is the value that short-circuits: True for `||`.

    An operand that decides the result overrides the errors of others: `error || true` is true.
    """
    terms = [(operand.run, operand.cost) for operand in operands]
    neutral = not decisive

    def run(frame: EvaluationState) -> bool:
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

    return CompiledExpression(run, 0)


def compile_ternary_conditional(
    condition: CompiledExpression, if_true: CompiledExpression, if_false: CompiledExpression
) -> CompiledExpression:
    """Compile `condition ? if_true : if_false`."""
    run_condition = condition.run
    branches = [(branch.run, branch.cost_without_variable_lookup) for branch in (if_false, if_true)]

    def run(frame: EvaluationState) -> Value:
        choice = run_condition(frame)
        if type(choice) is not bool:
            raise EvaluationError(NO_SUCH_OVERLOAD)
        run_branch, cost = branches[choice]
        frame.cost += cost
        return run_branch(frame)

    return CompiledExpression(run, condition.cost, root_cost=0)


def compile_equality_operator(
    left: CompiledExpression, right: CompiledExpression, *, is_negated: bool
) -> CompiledExpression:
    """Compile `==` or `!=`, whose cost depends on the size of the smaller operand."""
    run_left, run_right = left.run, right.run

    def run(frame: EvaluationState) -> bool:
        first, second = run_left(frame), run_right(frame)
        first_class = type(first)
        if first_class is type(second):
            if first_class is str:
                frame.cost += string_traversal_cost(min(len(first), len(second)))
                return (first == second) is not is_negated
            if first_class in _FIXED_SIZE_CLASSES:
                frame.cost += 1
                return (first == second) is not is_negated
        frame.charge_cost(
            string_traversal_cost(min(runtime_value_size(first), runtime_value_size(second)))
        )
        return equals(first, second) is not is_negated

    return CompiledExpression(run, left.cost + right.cost)


def compile_in_constant_list(
    item: CompiledExpression, constants: list[Value]
) -> CompiledExpression | None:
    """Compile `x in [1, 2]` to a set lookup. Return None if a constant is not a valid map key."""
    if not constants:
        return compile_constant(value=False)
    if any(type(constant) not in KEY_CLASSES for constant in constants):
        return None
    # In Python, `True == 1`.
    members, run_item = {(type(value) is bool, value) for value in constants}, item.run

    def run(frame: EvaluationState) -> bool:
        value = run_item(frame)
        return type(value) in KEY_CLASSES and (type(value) is bool, value) in members

    return CompiledExpression(run, item.cost)


def compile_optional_or_and_or_value(
    optional: CompiledExpression, default: CompiledExpression, *, unwraps: bool
) -> CompiledExpression:
    """Compile `optional.orValue(default)` if `unwraps` is true, and else `optional.or(default)`."""

    def run(frame: EvaluationState) -> Value:
        value = optional.run(frame)
        if value is NONE:
            frame.cost += default.cost
            return default.run(frame)
        if type(value) is not OptionalValue:
            raise EvaluationError(NO_SUCH_OVERLOAD)
        return value.value if unwraps else value

    return CompiledExpression(run, optional.cost)
