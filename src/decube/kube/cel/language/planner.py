"""Turns a checked syntax tree into closures, and folds constants as cel-go's `OptOptimize` does."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kube.cel.language import attributes, operators, syntax
from decube.kube.cel.language.calls import compile_function_call
from decube.kube.cel.language.costs import LITERAL_COSTS, UNBOUNDED
from decube.kube.cel.language.loops import CompiledComprehensionParts, compile_comprehension_loop
from decube.kube.cel.language.plans import CompiledExpression, EvaluationState, compile_constant
from decube.kube.cel.language.syntax import (
    Call,
    CelBindExpression,
    CollectionLiteral,
    Comprehension,
    Constant,
    FieldSelection,
    SyntaxNode,
)
from decube.kube.cel.language.values import (
    MISSING,
    EvaluationError,
    OptionalValue,
    StructValue,
    format_value_for_error,
    require_valid_map_key,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from decube.kube.cel.language.declarations import Environment
    from decube.kube.cel.language.values import Value

_CONVERSIONS: Final = frozenset(
    {"bool", "bytes", "double", "duration", "dyn", "int", "string", "timestamp", "type", "uint"}
)
_OPERATORS: Final[Mapping[str, Callable[[list[CompiledExpression]], CompiledExpression]]] = {
    syntax.AND: lambda operands: operators.compile_logical_operator(operands, decisive=False),
    syntax.OR: lambda operands: operators.compile_logical_operator(operands, decisive=True),
    syntax.CONDITIONAL: lambda operands: operators.compile_ternary_conditional(*operands),
    syntax.EQUALS: lambda operands: operators.compile_equality_operator(
        *operands, is_negated=False
    ),
    syntax.NOT_EQUALS: lambda operands: operators.compile_equality_operator(
        *operands, is_negated=True
    ),
    syntax.OPTIONAL_SELECT: lambda operands: attributes.compile_optional_field_or_index(*operands),
    syntax.OPTIONAL_INDEX: lambda operands: attributes.compile_optional_field_or_index(*operands),
    "or": lambda operands: operators.compile_optional_or_and_or_value(*operands, unwraps=False),
    "orValue": lambda operands: operators.compile_optional_or_and_or_value(*operands, unwraps=True),
}


class ExpressionCompiler:
    """Compiles a type-checked syntax tree to closures, and counts its nodes and local variables."""

    def __init__(self, environment: Environment) -> None:
        self._environment = environment
        self._locals: dict[str, CompiledExpression] = {}
        self.local_count = 0
        self.node_count = 0
        self.variables: set[str] = set()
        """The variables of the environment that the expression reads."""

    def plan(self, node: SyntaxNode) -> CompiledExpression:
        """Compile a node to a closure. Raises `EvaluationError` if constant folding fails."""
        self.node_count += 1
        if node.reference:
            return self._compile_identifier(node.reference)
        match node:
            case Constant():
                plan = compile_constant(node.value)
            case FieldSelection(is_presence_test=True):
                plan = attributes.compile_field_presence_test(self.plan(node.operand), node.field)
            case FieldSelection():
                plan = _compile_field_selection_or_index(
                    node.operand, self.plan(node.operand), compile_constant(node.field)
                )
            case Call():
                plan = self._compile_call(node, list(map(self.plan, node.operands)))
            case CollectionLiteral():
                plan = self._compile_collection_literal(node)
            case Comprehension():
                plan = self._compile_comprehension(node)
            case CelBindExpression():
                plan = self._compile_cel_bind(node)
            case _:
                raise AssertionError(f"the checker has not resolved {node}")
        return plan

    def _compile_identifier(self, reference: str) -> CompiledExpression:
        if reference in self._locals:
            return self._locals[reference]
        name = reference.removeprefix(".")
        if name not in self._environment.variables:
            return compile_constant(self._environment.type_names[name])
        self.variables.add(name)
        return attributes.compile_variable_lookup(name)

    def _compile_call(self, call: Call, operands: list[CompiledExpression]) -> CompiledExpression:
        if call.function in _OPERATORS:
            return _OPERATORS[call.function](operands)
        if call.function == syntax.INDEX:
            return _compile_field_selection_or_index(call.operands[0], *operands)
        candidates = self._environment.candidate_overloads_for_call(call)
        if call.function == syntax.IN and len(candidates) == 1:
            item, items = operands
            if isinstance(items.constant, list) and (
                lookup := operators.compile_in_constant_list(item, items.constant)
            ):
                return lookup
        plan = compile_function_call(
            candidates, self._environment.functions[call.function], operands
        )
        is_constant = call.function in _CONVERSIONS and operands[0].constant is not MISSING
        return _evaluate_at_compile_time(plan) if is_constant else plan

    def _compile_collection_literal(self, node: CollectionLiteral) -> CompiledExpression:
        entries = [
            (
                compile_constant(index) if key is None else self.plan(key),
                self.plan(value),
                is_optional,
            )
            for index, (key, value, is_optional) in enumerate(node.entries)
        ]
        kind, declared = node.kind, node.type

        def run(frame: EvaluationState) -> Value:
            fields: dict[Value, Value] = {}
            for key_plan, value_plan, is_optional in entries:
                key, value = require_valid_map_key(key_plan.run(frame)), value_plan.run(frame)
                fields[key] = _unwrap_optional_collection_entry(value) if is_optional else value
                if fields[key] is MISSING:
                    del fields[key]
            if kind == "list":
                return list(fields.values())
            return fields if kind == "map" else StructValue(declared, fields)

        parts = [part for key, value, _ in entries for part in (key, value)]
        plan = CompiledExpression(run, LITERAL_COSTS[kind] + sum(part.cost for part in parts))
        is_constant = kind != "struct" and all(part.constant is not MISSING for part in parts)
        return _evaluate_at_compile_time(plan) if is_constant else plan

    def _compile_comprehension(self, node: Comprehension) -> CompiledExpression:
        items, outer = self.plan(node.range), self._locals
        slots = tuple(self._allocate_local_variable_slot() for _ in node.variables)
        variables = zip(
            node.variables, map(attributes.compile_loop_variable_lookup, slots), strict=True
        )
        self._locals, nodes_before = {**outer, **dict(variables)}, self.node_count
        predicate = None if node.predicate is None else self.plan(node.predicate)
        transform = None if node.transform is None else self.plan(node.transform)
        self._locals, steps = outer, 1 + self.node_count - nodes_before
        return compile_comprehension_loop(
            CompiledComprehensionParts(node.kind, items, slots, predicate, transform, steps)
        )

    def _compile_cel_bind(self, node: CelBindExpression) -> CompiledExpression:
        outer, slot, nodes_before = (
            self._locals,
            self._allocate_local_variable_slot(),
            self.node_count,
        )
        value = self.plan(node.value)
        variable = attributes.compile_cel_bind_variable_lookup(
            slot, value, self.node_count - nodes_before
        )
        self._locals = {**outer, node.name: variable}
        body = self.plan(node.body)
        self._locals = outer

        def run(frame: EvaluationState) -> Value:
            frame.locals[slot] = MISSING
            return body.run(frame)

        return CompiledExpression(run, body.cost)

    def _allocate_local_variable_slot(self) -> int:
        self.local_count += 1
        return self.local_count - 1


def _compile_field_selection_or_index(
    operand_node: SyntaxNode, operand: CompiledExpression, index: CompiledExpression
) -> CompiledExpression:
    if operand_node.type.is_optional:
        return attributes.compile_optional_field_or_index(operand, index)
    return attributes.compile_field_or_index_access(operand, index)


def _evaluate_at_compile_time(plan: CompiledExpression) -> CompiledExpression:
    return compile_constant(plan.run(EvaluationState({}, 0, UNBOUNDED)))


def _unwrap_optional_collection_entry(value: Value) -> Value:
    if type(value) is not OptionalValue:
        message = "cannot initialize optional entry from non-optional value"
        raise EvaluationError(f"{message} {format_value_for_error(value)}")
    return value.value
