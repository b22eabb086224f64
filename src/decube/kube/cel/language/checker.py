"""Type-checks a syntax tree, with the rules and messages of cel-go's checker.

It sets the type of each node, resolves names, and finds the overloads that each call may run.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.kube.cel.language import syntax, types
from decube.kube.cel.language.syntax import (
    Call,
    CelBindExpression,
    CollectionLiteral,
    CollectionLiteralEntry,
    CompileIssue,
    Comprehension,
    Constant,
    FieldSelection,
    Identifier,
    SyntaxNode,
    to_qualified_name,
)
from decube.kube.cel.language.types import BOOL, DYN, ERROR, Type
from decube.kube.cel.language.unifier import TypeUnifier, most_general_type
from decube.kube.cel.language.values import type_of

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.kube.cel.language.declarations import Environment


def check_types(root: SyntaxNode, environment: Environment) -> list[CompileIssue]:
    """Annotate a syntax tree with types, and return its errors."""
    issues = _TypeChecker(environment).type_check_syntax_tree(root)
    if issues or not environment.checks_literals:
        return issues
    return list(_run_ast_validators(root, environment))


class _TypeChecker:
    def __init__(self, environment: Environment) -> None:
        self._environment = environment
        self._unifier = TypeUnifier()
        self._locals: dict[str, Type] = {}
        self._unresolved: list[SyntaxNode] = []
        self._issues: list[CompileIssue] = []

    def type_check_syntax_tree(self, root: SyntaxNode) -> list[CompileIssue]:
        self._type_check_node(root)
        for node in self._unresolved:
            node.type = self._unifier.substitute_type_variables(node.type, is_final=True)
        return self._issues

    def _type_check_node(self, node: SyntaxNode) -> Type:
        match node:
            case Identifier():
                node.type = self._resolve_identifier_type(
                    node
                ) or self._report_undeclared_reference(node, node.name)
            case FieldSelection():
                node.type = self._resolve_identifier_type(node) or self._type_check_field_selection(
                    node
                )
            case Call():
                node.type = self._type_check_call(node)
            case Constant():
                node.type = type_of(node.value)
            case CollectionLiteral():
                is_struct = node.kind == "struct"
                node.type = (
                    self._type_check_struct_literal(node)
                    if is_struct
                    else self._type_check_list_or_map(node)
                )
            case Comprehension():
                node.type = self._type_check_comprehension(node)
            case CelBindExpression():
                outer = self._locals
                self._locals = {**outer, node.name: self._type_check_node(node.value)}
                node.type = self._unifier.substitute_type_variables(
                    self._type_check_node(node.body)
                )
                self._locals = outer
        if node.type.has_variables:
            self._unresolved.append(node)
        return node.type

    def _resolve_identifier_type(self, node: SyntaxNode) -> Type | None:
        """Return the type of the variable or type that a dotted name refers to, if any."""
        name = to_qualified_name(node)
        if name.partition(".")[0] in self._locals:
            resolved = self._locals.get(name)
        else:
            # A leading dot skips local variables.
            resolved = self._environment.variables.get(name.removeprefix("."))
            if resolved is None and (named := self._environment.type_names.get(name.lstrip("."))):
                resolved = types.type_of_type(named)
        if resolved is not None:
            node.reference = name
        return resolved

    def _type_check_field_selection(self, node: FieldSelection) -> Type:
        selected = self._infer_selected_field_type(node, node.operand, node.field)
        return BOOL if node.is_presence_test else selected

    def _infer_selected_field_type(self, node: SyntaxNode, operand: SyntaxNode, name: str) -> Type:
        """Return the type of `operand.name`, which is optional if the operand is."""
        declared = self._unifier.substitute_type_variables(self._type_check_node(operand))
        target = declared.parameters[0] if declared.is_optional else declared
        selected = DYN
        if target.kind == "map":
            selected = target.parameters[1]
        elif target.kind == "struct":
            selected = self._find_struct_field_type(node, target, name)
        elif target.kind == "variable":
            self._unifier.unify_types([DYN], [target])
        elif target not in (DYN, ERROR):
            self._report_type_error(node, f"type '{target}' does not support field selection")
        is_optional = declared.is_optional or isinstance(node, Call)
        return types.optional_type_of(selected) if is_optional else selected

    def _find_struct_field_type(self, node: SyntaxNode, struct: Type, name: str) -> Type:
        if struct.find_field is None:
            return self._report_type_error(node, f"unexpected failed resolution of '{struct.name}'")
        return struct.find_field(name) or self._report_type_error(node, f"undefined field '{name}'")

    def _type_check_call(self, call: Call) -> Type:
        functions = self._environment.functions
        if call.function == syntax.OPTIONAL_SELECT:
            operand, field = call.operands
            call.candidates, field.type = (0,), types.STRING
            return self._infer_selected_field_type(call, operand, field.value)  # type: ignore[attr-defined]
        if call.is_member:
            qualified = f"{to_qualified_name(call.operands[0]).lstrip('.')}.{call.function}"
            if qualified in functions:
                call.function, call.operands, call.is_member = qualified, call.operands[1:], False
        for operand in call.operands:
            self._type_check_node(operand)
        if call.function not in functions:
            return self._report_undeclared_reference(call, call.function)
        if call.function in (syntax.AND, syntax.OR):
            call.candidates = (0,)
            are_bools = [
                self._unify_or_report_type_mismatch(operand, BOOL) for operand in call.operands
            ]
            return BOOL if all(are_bools) else ERROR
        return self._resolve_overloads(call)

    def _resolve_overloads(self, call: Call) -> Type:
        """Find a call's matching overloads. Its type is `dyn` if their result types differ."""
        unifier, operands = self._unifier, [operand.type for operand in call.operands]
        result: Type | None = None
        for position, overload in enumerate(self._environment.functions[call.function]):
            if overload.is_member != call.is_member or len(overload.parameters) != len(operands):
                continue
            variables: dict[str, Type] = {}
            parameters = [
                unifier.instantiate_type_parameters(part, variables) for part in overload.parameters
            ]
            if unifier.unify_types(operands, parameters):
                call.candidates += (position,)
                returned = unifier.substitute_type_variables(
                    unifier.instantiate_type_parameters(overload.result, variables)
                )
                result = returned if result in (None, returned) else DYN
        if result is not None:
            return result
        names = [
            str(unifier.substitute_type_variables(operand, is_final=True)) for operand in operands
        ]
        signature = f"{names.pop(0)}." if call.is_member else ""
        signature += f"({', '.join(names)})"
        return self._report_type_error(
            call, f"found no matching overload for '{call.function}' applied to '{signature}'"
        )

    def _type_check_list_or_map(self, node: CollectionLiteral) -> Type:
        keys: Type | None = None
        values: Type | None = None
        for entry in node.entries:
            if entry.key is not None:
                keys = self._common_type_or_dyn(keys, self._type_check_node(entry.key))
            values = self._common_type_or_dyn(values, self._type_check_collection_entry(entry))
        if node.kind == "list":
            return types.list_type_of(values or self._unifier.new_type_variable())
        keys = keys or self._unifier.new_type_variable()
        return types.map_type_of(keys, values or self._unifier.new_type_variable())

    def _common_type_or_dyn(self, previous: Type | None, current: Type) -> Type:
        if previous is None:
            return current
        return (
            most_general_type(previous, current)
            if self._unifier.unify_types([previous], [current])
            else DYN
        )

    def _type_check_collection_entry(self, entry: CollectionLiteralEntry) -> Type:
        value = self._type_check_node(entry.value)
        if entry.is_optional and value.is_optional:
            return value.parameters[0]
        if entry.is_optional and value != DYN:
            self._issues.append(
                _type_mismatch_error(entry.value, types.optional_type_of(value), value)
            )
        return value

    def _type_check_struct_literal(self, node: CollectionLiteral) -> Type:
        struct = self._environment.find_struct(node.struct_name)
        if struct is None:
            return self._report_undeclared_reference(node, node.struct_name)
        for entry in node.entries:
            key, value = entry.key or node, self._type_check_collection_entry(entry)
            name = key.value if isinstance(key, Constant) else ""
            declared = self._find_struct_field_type(key, struct, name)
            if not self._unifier.unify_types([declared], [value]):
                message = f"is '{declared}' but provided type is '{value}'"
                self._report_type_error(key, f"expected type of field '{name}' {message}")
        return struct

    def _type_check_comprehension(self, loop: Comprehension) -> Type:
        items = self._unifier.substitute_type_variables(self._type_check_node(loop.range))
        outer, accumulator = self._locals, self._type_check_node(loop.initial)
        variables = zip(loop.variables, self._loop_variable_types(loop, items), strict=False)
        self._locals = {**outer, syntax.ACCUMULATOR: accumulator, **dict(variables)}
        self._type_check_node(loop.condition)
        self._type_check_node(loop.step)
        self._unify_or_report_type_mismatch(loop.step, accumulator)
        result = self._unifier.substitute_type_variables(self._type_check_node(loop.result))
        self._locals = outer
        return result

    def _loop_variable_types(self, loop: Comprehension, items: Type) -> tuple[Type, ...]:
        if items.kind == "list":
            return (types.INT, *items.parameters)[-len(loop.variables) :]
        if items.kind == "map":
            return items.parameters
        if items.kind in ("dyn", "error", "variable"):
            self._unifier.unify_types([DYN], [items])
            return DYN, DYN
        message = "cannot be range of a comprehension (must be list, map, or dynamic)"
        self._report_type_error(loop.range, f"expression of type '{items}' {message}")
        return ERROR, ERROR

    def _unify_or_report_type_mismatch(self, node: SyntaxNode, expected: Type) -> bool:
        is_valid = self._unifier.unify_types([expected], [node.type])
        if not is_valid:
            self._issues.append(_type_mismatch_error(node, expected, node.type))
        return is_valid

    def _report_undeclared_reference(self, node: SyntaxNode, name: str) -> Type:
        return self._report_type_error(node, f"undeclared reference to '{name}' (in container '')")

    def _report_type_error(self, node: SyntaxNode, message: str) -> Type:
        self._issues.append(CompileIssue(node.offset, message))
        return ERROR


def _type_mismatch_error(node: SyntaxNode, expected: Type, actual: Type) -> CompileIssue:
    return CompileIssue(node.offset, f"expected type '{expected}' but found '{actual}'")


def _run_ast_validators(root: SyntaxNode, environment: Environment) -> Iterator[CompileIssue]:
    """Yield the errors of cel-go's `ASTValidator`s: invalid literal operands, and mixed types."""
    pending = [(root, False)]
    while pending:
        node, may_mix_types = pending.pop()
        if isinstance(node, Call):
            # The arguments of `'%s %d'.format(['a', 1])` naturally have different types.
            may_mix_types |= node.function == "format"
            check = environment.functions[node.function][node.candidates[0]].check_literals
            if check is not None and (issue := check(node)):
                yield issue
        elif isinstance(node, CollectionLiteral) and node.kind != "struct" and not may_mix_types:
            mismatches = list(_mixed_type_collection_errors(node.entries))
            yield from mismatches[:1] if node.kind == "list" else mismatches
        pending += [(child, may_mix_types) for child in node.children()]


def _mixed_type_collection_errors(entries: list[CollectionLiteralEntry]) -> Iterator[CompileIssue]:
    def value_type(entry: CollectionLiteralEntry) -> Type:
        declared = entry.value.type
        return declared.parameters[0] if entry.is_optional and declared.is_optional else declared

    for entry in entries[1:]:
        first = entries[0]
        if first.key and entry.key and first.key.type != entry.key.type:
            yield _type_mismatch_error(entry.key, first.key.type, entry.key.type)
        if value_type(first) != value_type(entry):
            yield _type_mismatch_error(entry.value, value_type(first), value_type(entry))
