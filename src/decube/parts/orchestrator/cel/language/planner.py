"""Turns a checked syntax tree into closures, and folds constants as cel-go's `OptOptimize` does."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.cel.language import attributes, operators, syntax
from decube.parts.orchestrator.cel.language.calls import plan_call
from decube.parts.orchestrator.cel.language.costs import LITERAL_COSTS, UNBOUNDED
from decube.parts.orchestrator.cel.language.loops import Loop, plan_loop
from decube.parts.orchestrator.cel.language.plans import Frame, Plan, plan_constant
from decube.parts.orchestrator.cel.language.syntax import (
    Aggregate,
    Bind,
    Call,
    Comprehension,
    Constant,
    Node,
    Select,
)
from decube.parts.orchestrator.cel.language.values import (
    MISSING,
    EvaluationError,
    OptionalValue,
    StructValue,
    describe_value,
    require_key,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from decube.parts.orchestrator.cel.language.declarations import Environment
    from decube.parts.orchestrator.cel.language.values import Value

_CONVERSIONS: Final = frozenset(
    {"bool", "bytes", "double", "duration", "dyn", "int", "string", "timestamp", "type", "uint"}
)
_OPERATORS: Final[Mapping[str, Callable[[list[Plan]], Plan]]] = {
    syntax.AND: lambda operands: operators.plan_logical(operands, decisive=False),
    syntax.OR: lambda operands: operators.plan_logical(operands, decisive=True),
    syntax.CONDITIONAL: lambda operands: operators.plan_conditional(*operands),
    syntax.EQUALS: lambda operands: operators.plan_equality(*operands, is_negated=False),
    syntax.NOT_EQUALS: lambda operands: operators.plan_equality(*operands, is_negated=True),
    syntax.OPTIONAL_SELECT: lambda operands: attributes.plan_optional_index(*operands),
    syntax.OPTIONAL_INDEX: lambda operands: attributes.plan_optional_index(*operands),
    "or": lambda operands: operators.plan_optional_default(*operands, unwraps=False),
    "orValue": lambda operands: operators.plan_optional_default(*operands, unwraps=True),
}


class Planner:
    """Compiles a type-checked syntax tree to closures, and counts its nodes and local variables."""

    def __init__(self, environment: Environment) -> None:
        self._environment = environment
        self._locals: dict[str, Plan] = {}
        self.local_count = 0
        self.node_count = 0
        self.variables: set[str] = set()
        """The variables of the environment that the expression reads."""

    def plan(self, node: Node) -> Plan:
        """Compile a syntax node. Raises `EvaluationError` if constant folding fails."""
        self.node_count += 1
        if node.reference:
            return self._plan_reference(node.reference)
        match node:
            case Constant():
                plan = plan_constant(node.value)
            case Select(is_presence_test=True):
                plan = attributes.plan_presence_test(self.plan(node.operand), node.field)
            case Select():
                plan = _plan_index(node.operand, self.plan(node.operand), plan_constant(node.field))
            case Call():
                plan = self._plan_call(node, list(map(self.plan, node.operands)))
            case Aggregate():
                plan = self._plan_aggregate(node)
            case Comprehension():
                plan = self._plan_comprehension(node)
            case Bind():
                plan = self._plan_bind(node)
            case _:
                raise AssertionError(f"the checker has not resolved {node}")
        return plan

    def _plan_reference(self, reference: str) -> Plan:
        if reference in self._locals:
            return self._locals[reference]
        name = reference.removeprefix(".")
        if name not in self._environment.variables:
            return plan_constant(self._environment.type_names[name])
        self.variables.add(name)
        return attributes.plan_variable(name)

    def _plan_call(self, call: Call, operands: list[Plan]) -> Plan:
        if call.function in _OPERATORS:
            return _OPERATORS[call.function](operands)
        if call.function == syntax.INDEX:
            return _plan_index(call.operands[0], *operands)
        candidates = self._environment.candidates_of(call)
        if call.function == syntax.IN and len(candidates) == 1:
            item, items = operands
            if isinstance(items.constant, list) and (
                lookup := operators.plan_constant_membership(item, items.constant)
            ):
                return lookup
        plan = plan_call(candidates, self._environment.functions[call.function], operands)
        is_constant = call.function in _CONVERSIONS and operands[0].constant is not MISSING
        return _fold(plan) if is_constant else plan

    def _plan_aggregate(self, node: Aggregate) -> Plan:
        entries = [
            (plan_constant(index) if key is None else self.plan(key), self.plan(value), is_optional)
            for index, (key, value, is_optional) in enumerate(node.entries)
        ]
        kind, declared = node.kind, node.type

        def run(frame: Frame) -> Value:
            fields: dict[Value, Value] = {}
            for key_plan, value_plan, is_optional in entries:
                key, value = require_key(key_plan.run(frame)), value_plan.run(frame)
                fields[key] = _unwrap_optional_entry(value) if is_optional else value
                if fields[key] is MISSING:
                    del fields[key]
            if kind == "list":
                return list(fields.values())
            return fields if kind == "map" else StructValue(declared, fields)

        parts = [part for key, value, _ in entries for part in (key, value)]
        plan = Plan(run, LITERAL_COSTS[kind] + sum(part.cost for part in parts))
        is_constant = kind != "struct" and all(part.constant is not MISSING for part in parts)
        return _fold(plan) if is_constant else plan

    def _plan_comprehension(self, node: Comprehension) -> Plan:
        items, outer = self.plan(node.range), self._locals
        slots = tuple(self._new_slot() for _ in node.variables)
        variables = zip(node.variables, map(attributes.plan_loop_variable, slots), strict=True)
        self._locals, nodes_before = {**outer, **dict(variables)}, self.node_count
        predicate = None if node.predicate is None else self.plan(node.predicate)
        transform = None if node.transform is None else self.plan(node.transform)
        self._locals, steps = outer, 1 + self.node_count - nodes_before
        return plan_loop(Loop(node.kind, items, slots, predicate, transform, steps))

    def _plan_bind(self, node: Bind) -> Plan:
        outer, slot, nodes_before = self._locals, self._new_slot(), self.node_count
        value = self.plan(node.value)
        variable = attributes.plan_bound_variable(slot, value, self.node_count - nodes_before)
        self._locals = {**outer, node.name: variable}
        body = self.plan(node.body)
        self._locals = outer

        def run(frame: Frame) -> Value:
            frame.locals[slot] = MISSING
            return body.run(frame)

        return Plan(run, body.cost)

    def _new_slot(self) -> int:
        self.local_count += 1
        return self.local_count - 1


def _plan_index(operand_node: Node, operand: Plan, index: Plan) -> Plan:
    if operand_node.type.is_optional:
        return attributes.plan_optional_index(operand, index)
    return attributes.plan_index(operand, index)


def _fold(plan: Plan) -> Plan:
    return plan_constant(plan.run(Frame({}, 0, UNBOUNDED)))


def _unwrap_optional_entry(value: Value) -> Value:
    if type(value) is not OptionalValue:
        message = "cannot initialize optional entry from non-optional value"
        raise EvaluationError(f"{message} {describe_value(value)}")
    return value.value
