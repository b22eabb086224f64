"""Compiles variables, fields and indexes: `a`, `a.b`, `a[b]`, `a.?b`, `a[?b]` and `has(a.b)`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.kube.cel.language.meter import charge_cpu_budget
from decube.kube.cel.language.plans import CompiledExpression, EvaluationState
from decube.kube.cel.language.values import (
    KEY_CLASSES,
    MISSING,
    NONE,
    NUMBER_CLASSES,
    EvaluationError,
    OptionalValue,
    find_map_value,
    format_value_for_error,
    type_of,
)

if TYPE_CHECKING:
    from decube.kube.cel.language.values import Value


def compile_variable_lookup(name: str) -> CompiledExpression:
    """Compile a read of a top-level CEL variable, such as `self`."""

    def run(frame: EvaluationState) -> Value:
        try:
            return frame.variables[name]
        except KeyError:
            raise EvaluationError(f"no such attribute(s): {name}") from None

    return CompiledExpression(run, 1, root_cost=1)


def compile_loop_variable_lookup(slot: int) -> CompiledExpression:
    """Compile a read of a comprehension's loop variable."""
    return CompiledExpression(lambda frame: frame.locals[slot], 1, root_cost=1)


def compile_cel_bind_variable_lookup(
    slot: int, value: CompiledExpression, steps: int
) -> CompiledExpression:
    """Compile a read of a `cel.bind` variable, which is evaluated lazily on its first read."""

    def run(frame: EvaluationState) -> Value:
        if frame.locals[slot] is MISSING:
            charge_cpu_budget(steps)
            frame.charge_cost(value.cost)
            frame.locals[slot] = value.run(frame)
        return frame.locals[slot]

    return CompiledExpression(run, 1, root_cost=1)


def compile_field_or_index_access(
    operand: CompiledExpression, index: CompiledExpression
) -> CompiledExpression:
    """Compile `operand[index]`, and `operand.field`, which is treated as `operand["field"]`."""
    operand = _add_field_or_index_access_cost(operand)
    run_operand, run_index, name = operand.run, index.run, index.constant

    def evaluate_field_selection(frame: EvaluationState) -> Value:
        container = run_operand(frame)
        if isinstance(container, dict):
            try:
                return container[name]
            except KeyError:
                raise _missing_key_error(container, name) from None
        return _get_map_value_or_list_item(container, name)

    def run(frame: EvaluationState) -> Value:
        return _get_map_value_or_list_item(run_operand(frame), run_index(frame))

    cost = operand.cost + 1 + index.cost_without_variable_lookup
    return CompiledExpression(
        evaluate_field_selection if type(name) is str else run, cost, operand.root_cost
    )


def compile_optional_field_or_index(
    operand: CompiledExpression, index: CompiledExpression
) -> CompiledExpression:
    """Compile `operand[?index]` or `operand.?field`, which is `optional.none()` if it is absent."""
    operand = _add_field_or_index_access_cost(operand)
    run_operand, run_index, index_cost = operand.run, index.run, index.cost_without_variable_lookup

    def run(frame: EvaluationState) -> Value:
        container = run_operand(frame)
        if container is NONE:
            return NONE
        frame.cost += index_cost
        value = _find_element_by_key_or_index(container, run_index(frame))
        if value is MISSING:
            return NONE
        frame.cost += 1
        return OptionalValue(value)

    return CompiledExpression(run, operand.cost, operand.root_cost)


def compile_field_presence_test(operand: CompiledExpression, name: str) -> CompiledExpression:
    """Compile the field presence test `has(operand.name)`."""
    run_operand = operand.run

    def run(frame: EvaluationState) -> bool:
        container = run_operand(frame)
        if container is NONE:
            frame.cost -= 1
            return False
        return _find_element_by_key_or_index(container, name) is not MISSING

    return CompiledExpression(run, _add_field_or_index_access_cost(operand).cost, root_cost=0)


def _add_field_or_index_access_cost(plan: CompiledExpression) -> CompiledExpression:
    return (
        CompiledExpression(plan.run, plan.cost + 1, root_cost=1) if plan.root_cost is None else plan
    )


def _get_map_value_or_list_item(container: Value, key: Value) -> Value:
    value = _find_element_by_key_or_index(container, key)
    if type(container) is OptionalValue:
        return NONE if value is MISSING else OptionalValue(value)
    if value is MISSING:
        raise _missing_key_error(container, key)
    return value


def _find_element_by_key_or_index(container: Value, key: Value) -> Value:
    """Return a map's value or a list's item, or `MISSING`, like cel-go's `refQualify`."""
    if type(container) is OptionalValue:
        container = container.value
    if type(key) not in KEY_CLASSES:
        raise EvaluationError(f"invalid qualifier type: {type_of(key).name}")
    if isinstance(container, dict):
        return find_map_value(container, key)
    if not isinstance(container, list):
        return MISSING
    if type(key) not in NUMBER_CLASSES:
        raise EvaluationError(f"unsupported index type '{type_of(key).name}' in list")
    if type(key) is float and not key.is_integer():
        raise EvaluationError(f"unsupported index value {key} in list")
    return container[int(key)] if 0 <= key < len(container) else MISSING


def _missing_key_error(container: Value, key: Value) -> EvaluationError:
    problem = "index out of bounds" if isinstance(container, list) else "no such key"
    return EvaluationError(f"{problem}: {format_value_for_error(key)}")
