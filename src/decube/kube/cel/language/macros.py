"""Expands macros such as `has(a.b)` and `items.all(x, x > 0)`, into the same trees as cel-go."""

from __future__ import annotations

import copy
from functools import partial
from typing import TYPE_CHECKING, Final

from decube.kube.cel.language.meter import charge_cpu_budget
from decube.kube.cel.language.syntax import (
    ACCUMULATOR,
    ADD,
    AND,
    CONDITIONAL,
    EQUALS,
    MAP_INSERT,
    NOT_STRICTLY_FALSE,
    OR,
    Call,
    CelBindExpression,
    CollectionLiteral,
    CollectionLiteralEntry,
    CompileIssue,
    Comprehension,
    Constant,
    FieldSelection,
    Identifier,
    LoopKind,
    SyntaxNode,
    to_qualified_name,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

_COPIED_NODES_MAX: Final = 2000
_STEPS_PER_COPIED_NODE: Final = 500
_SORTED_LIST: Final = "@__sortBy_input__"
_NOT_A_NAME: Final = "argument must be a simple name"


class MacroError(Exception):
    """A macro call is malformed, such as `has(1)`, whose argument is not a field selection."""

    def __init__(self, argument: SyntaxNode, message: str) -> None:
        super().__init__(message)
        self.issue = CompileIssue(argument.offset, message)


def expand_macro(call: Call) -> SyntaxNode:
    """Expand a call if it is a macro, and else return it unchanged. Raises `MacroError`."""
    if not call.is_member:
        return (
            _expand_has_macro(call) if (call.function, len(call.operands)) == ("has", 1) else call
        )
    expand = _MEMBER_MACROS.get((call.function, len(call.operands) - 1))
    return call if expand is None else expand(call)


def _expand_has_macro(call: Call) -> SyntaxNode:
    (argument,) = call.operands
    if not isinstance(argument, FieldSelection):
        raise MacroError(argument, "invalid argument to has() macro")
    return FieldSelection(call.offset, argument.operand, argument.field, is_presence_test=True)


def _loop_variable_names(
    arguments: list[SyntaxNode], message: str = _NOT_A_NAME
) -> tuple[str, ...]:
    names: list[str] = []
    for argument in arguments:
        if not isinstance(argument, Identifier):
            raise MacroError(argument, message)
        if argument.name in names:
            raise MacroError(argument, f"duplicate variable name: {argument.name}")
        if argument.name == "__result__":
            raise MacroError(argument, "iteration variable overwrites accumulator variable")
        names.append(argument.name)
    return tuple(names)


def _expand_all_or_exists_macro(kind: LoopKind, call: Call) -> SyntaxNode:
    """Expand `all`, `exists` or `exists_one`, with one or two variables."""
    at, (items, *variables, predicate) = call.offset, call.operands
    accumulator = partial(Identifier, at, ACCUMULATOR)
    initial: bool | int
    condition: SyntaxNode
    result: SyntaxNode = accumulator()
    if kind == "all":
        initial, condition = True, Call(at, NOT_STRICTLY_FALSE, [accumulator()])
        step = Call(at, AND, [accumulator(), predicate])
    elif kind == "exists":
        initial, condition = False, Call(at, NOT_STRICTLY_FALSE, [Call(at, "!_", [accumulator()])])
        step = Call(at, OR, [accumulator(), predicate])
    else:
        initial, condition = 0, Constant(at, value=True)
        incremented = Call(at, ADD, [accumulator(), Constant(at, 1)])
        step = Call(at, CONDITIONAL, [predicate, incremented, accumulator()])
        result = Call(at, EQUALS, [accumulator(), Constant(at, 1)])
    names = _loop_variable_names(variables)
    return Comprehension(
        at, kind, names, items, predicate, None, Constant(at, initial), condition, step, result
    )


def _expand_map_or_transform_macro(kind: LoopKind, variable_count: int, call: Call) -> SyntaxNode:
    """Expand the macros `map` and `transform…`, which take an optional filter predicate."""
    at, (items, *arguments, transform) = call.offset, call.operands
    message = "argument is not an identifier" if variable_count == 1 else _NOT_A_NAME
    names = _loop_variable_names(arguments[:variable_count], message)
    predicate = arguments[variable_count] if len(arguments) > variable_count else None
    accumulator = partial(Identifier, at, ACCUMULATOR)
    if kind == "list":
        step = Call(
            at,
            ADD,
            [
                accumulator(),
                CollectionLiteral(at, "list", [CollectionLiteralEntry(None, transform)]),
            ],
        )
    elif kind == "map":
        step = Call(at, MAP_INSERT, [accumulator(), Identifier(at, names[0]), transform])
    else:
        step = Call(at, MAP_INSERT, [accumulator(), transform])
    if predicate is not None:
        step = Call(at, CONDITIONAL, [predicate, step, accumulator()])
    initial = CollectionLiteral(at, "list" if kind == "list" else "map", [])
    condition = Constant(at, value=True)
    return Comprehension(
        at, kind, names, items, predicate, transform, initial, condition, step, accumulator()
    )


def _expand_filter_macro(call: Call) -> SyntaxNode:
    variable = call.operands[1]
    return _expand_map_or_transform_macro(
        "list", 1, Call(call.offset, "map", [*call.operands, variable])
    )


def _expand_sort_by_macro(call: Call) -> SyntaxNode:
    at, (items, *arguments) = call.offset, call.operands
    if isinstance(items, Constant) or (
        isinstance(items, CollectionLiteral) and items.kind != "list"
    ):
        message = (
            "sortBy can only be applied to a list, identifier, comprehension, call or select "
            "expression"
        )
        raise MacroError(items, message)
    keys = _expand_map_or_transform_macro(
        "list", 1, Call(at, "map", [Identifier(at, _SORTED_LIST), *arguments])
    )
    sort = Call(at, "@sortByAssociatedKeys", [Identifier(at, _SORTED_LIST), keys], is_member=True)
    return CelBindExpression(at, _SORTED_LIST, items, sort)


def _expand_optional_map_macro(call: Call) -> SyntaxNode:
    """Expand `x.optMap(…)` or `x.optFlatMap(…)` to `x.hasValue() ? … : optional.none()`."""
    at, (optional, variable, body) = call.offset, call.operands
    message = f"{call.function}() variable name must be a simple identifier"
    (name,) = _loop_variable_names([variable], message)
    node_count = sum(1 for _ in optional.self_and_descendants())
    if node_count > _COPIED_NODES_MAX:
        raise MacroError(optional, f"the receiver of {call.function}() is too large")
    charge_cpu_budget(node_count * _STEPS_PER_COPIED_NODE)
    value = Call(at, "value", [copy.deepcopy(optional)], is_member=True)
    mapped: SyntaxNode = CelBindExpression(at, name, value, body)
    if call.function == "optMap":
        mapped = Call(at, "optional.of", [mapped])
    has_value = Call(at, "hasValue", [optional], is_member=True)
    return Call(at, CONDITIONAL, [has_value, mapped, Call(at, "optional.none", [])])


def _expand_bind_macro(call: Call) -> SyntaxNode:
    namespace, variable, value, body = call.operands
    if to_qualified_name(namespace) != "cel":
        return call
    (name,) = _loop_variable_names(
        [variable], "cel.bind() variable names must be simple identifiers"
    )
    return CelBindExpression(call.offset, name, value, body)


_QUANTIFIERS: Final[Mapping[str, LoopKind]] = {
    "all": "all",
    "exists": "exists",
    "exists_one": "exists_one",
    "existsOne": "exists_one",
}
_TRANSFORMS: Final[Mapping[str, tuple[LoopKind, int]]] = {
    "map": ("list", 1),
    "transformList": ("list", 2),
    "transformMap": ("map", 2),
    "transformMapEntry": ("map_entries", 2),
}
_MEMBER_MACROS: Final[Mapping[tuple[str, int], Callable[[Call], SyntaxNode]]] = {
    **{
        (name, variable_count + 1): partial(_expand_all_or_exists_macro, kind)
        for name, kind in _QUANTIFIERS.items()
        for variable_count in (1, 2)
    },
    **{
        (name, variable_count + expression_count): partial(
            _expand_map_or_transform_macro, kind, variable_count
        )
        for name, (kind, variable_count) in _TRANSFORMS.items()
        for expression_count in (1, 2)
    },
    ("filter", 2): _expand_filter_macro,
    ("sortBy", 2): _expand_sort_by_macro,
    ("optMap", 2): _expand_optional_map_macro,
    ("optFlatMap", 2): _expand_optional_map_macro,
    ("bind", 3): _expand_bind_macro,
}
"""The macros by their name and number of arguments."""
