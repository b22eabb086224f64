"""Plans variables, selections and indexes: `a`, `a.b`, `a[b]`, `a.?b`, `a[?b]` and `has(a.b)`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.parts.orchestrator.cel.language.meter import spend
from decube.parts.orchestrator.cel.language.plans import Frame, Plan
from decube.parts.orchestrator.cel.language.values import (
    KEY_CLASSES,
    MISSING,
    NONE,
    NUMBER_CLASSES,
    EvaluationError,
    OptionalValue,
    describe_value,
    find_entry,
    type_of,
)

if TYPE_CHECKING:
    from decube.parts.orchestrator.cel.language.values import Value


def plan_variable(name: str) -> Plan:
    """Compile a read of a top-level CEL variable, such as `self`."""

    def run(frame: Frame) -> Value:
        try:
            return frame.variables[name]
        except KeyError:
            raise EvaluationError(f"no such attribute(s): {name}") from None

    return Plan(run, 1, root_cost=1)


def plan_loop_variable(slot: int) -> Plan:
    """Compile a read of a comprehension's loop variable."""
    return Plan(lambda frame: frame.locals[slot], 1, root_cost=1)


def plan_bound_variable(slot: int, value: Plan, steps: int) -> Plan:
    """Compile a read of a `cel.bind` variable, which is evaluated lazily on its first read."""

    def run(frame: Frame) -> Value:
        if frame.locals[slot] is MISSING:
            spend(steps)
            frame.charge(value.cost)
            frame.locals[slot] = value.run(frame)
        return frame.locals[slot]

    return Plan(run, 1, root_cost=1)


def plan_index(operand: Plan, index: Plan) -> Plan:
    """Compile `operand[index]`, or `operand.field` as an index with a constant string."""
    operand = _as_attribute(operand)
    run_operand, run_index, name = operand.run, index.run, index.constant

    def run_selection(frame: Frame) -> Value:
        container = run_operand(frame)
        if isinstance(container, dict):
            try:
                return container[name]
            except KeyError:
                raise _missing_key_error(container, name) from None
        return _get(container, name)

    def run(frame: Frame) -> Value:
        return _get(run_operand(frame), run_index(frame))

    cost = operand.cost + 1 + index.nested_cost
    return Plan(run_selection if type(name) is str else run, cost, operand.root_cost)


def plan_optional_index(operand: Plan, index: Plan) -> Plan:
    """Compile `operand[?index]`, or any index on an optional. A missing value adds no cost."""
    operand = _as_attribute(operand)
    run_operand, run_index, index_cost = operand.run, index.run, index.nested_cost

    def run(frame: Frame) -> Value:
        container = run_operand(frame)
        if container is NONE:
            return NONE
        frame.cost += index_cost
        value = _find(container, run_index(frame))
        if value is MISSING:
            return NONE
        frame.cost += 1
        return OptionalValue(value)

    return Plan(run, operand.cost, operand.root_cost)


def plan_presence_test(operand: Plan, name: str) -> Plan:
    """Compile the field presence test `has(operand.name)`."""
    run_operand = operand.run

    def run(frame: Frame) -> bool:
        container = run_operand(frame)
        if container is NONE:
            frame.cost -= 1
            return False
        return _find(container, name) is not MISSING

    return Plan(run, _as_attribute(operand).cost, root_cost=0)


def _as_attribute(plan: Plan) -> Plan:
    return Plan(plan.run, plan.cost + 1, root_cost=1) if plan.root_cost is None else plan


def _get(container: Value, key: Value) -> Value:
    value = _find(container, key)
    if type(container) is OptionalValue:
        return NONE if value is MISSING else OptionalValue(value)
    if value is MISSING:
        raise _missing_key_error(container, key)
    return value


def _find(container: Value, key: Value) -> Value:
    """Return the value of a key or index, or `MISSING`, like `refQualify`."""
    if type(container) is OptionalValue:
        container = container.value
    if type(key) not in KEY_CLASSES:
        raise EvaluationError(f"invalid qualifier type: {type_of(key).name}")
    if isinstance(container, dict):
        return find_entry(container, key)
    if not isinstance(container, list):
        return MISSING
    if type(key) not in NUMBER_CLASSES:
        raise EvaluationError(f"unsupported index type '{type_of(key).name}' in list")
    if type(key) is float and not key.is_integer():
        raise EvaluationError(f"unsupported index value {key} in list")
    return container[int(key)] if 0 <= key < len(container) else MISSING


def _missing_key_error(container: Value, key: Value) -> EvaluationError:
    problem = "index out of bounds" if isinstance(container, list) else "no such key"
    return EvaluationError(f"{problem}: {describe_value(key)}")
