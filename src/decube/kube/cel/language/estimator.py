"""Estimates the highest cost of a checked expression, like cel-go's `checker.Cost`.

The estimate decides which CRDs Kubernetes accepts, and add-ons tune their rules to just fit. So it
has to be the same number, also where cel-go's is surprising.

The size of a value comes from the expression that builds it, or from its *path*, which a callback
looks up in a schema: in `self.ports.all(p, p.name != '')`, `p.name` has the path `self`, `ports`,
`@items`, `name`.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kube.cel.language import syntax
from decube.kube.cel.language.costs import (
    LITERAL_COSTS,
    UNBOUNDED,
    UNKNOWN_SIZE,
    CallArgument,
    CallCostEstimate,
    SizeRange,
)
from decube.kube.cel.language.syntax import (
    Call,
    CelBindExpression,
    CollectionLiteral,
    Comprehension,
    Constant,
    FieldSelection,
    SyntaxNode,
)
from decube.kube.cel.language.types import SCALARS
from decube.kube.cel.language.values import runtime_value_size

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from decube.kube.cel.language.declarations import Environment, FunctionOverload

    SizeOfPath = Callable[[Sequence[str]], SizeRange | None]

_ONE: Final = SizeRange(1, 1)


def estimate_cost(root: SyntaxNode, environment: Environment, size_of_path: SizeOfPath) -> int:
    """Return the worst-case cost of a CEL expression, capped at `UNBOUNDED`."""
    return min(_CostEstimator(environment, size_of_path).cost(root), UNBOUNDED)


class _FieldPath(NamedTuple):
    """The path of a value in the schema, such as `self.ports`, for looking up its maximum size.

    To get the same cost estimates as cel-go, it reproduces a quirk. There a path is a Go slice
    (the first `length` names of a shared `array`) extended with `append`, so sibling paths can
    overwrite each other: `x.a.all(y, y == x.b)` may be estimated with the size of `x.b`, not `x.a`.
    """

    array: list[str]
    length: int

    @property
    def segments(self) -> list[str]:
        return self.array[: self.length]

    def child(self, name: str) -> _FieldPath:
        array = self.array
        if self.length == len(array):
            array = array + [""] * max(1, len(array))
        array[self.length] = name
        return _FieldPath(array, self.length + 1)


_NO_PATH: Final = _FieldPath([], 0)


class _KeyAndValueSizes(NamedTuple):
    """The size ranges of the keys and values of a CEL list or map, for cost estimation."""

    kind: str
    key: SizeRange
    value: SizeRange


class _VariableSizeEstimate(NamedTuple):
    path: _FieldPath
    size: SizeRange | None
    entries: _KeyAndValueSizes | None = None


class _CostEstimator:
    def __init__(self, environment: Environment, size_of_path: SizeOfPath) -> None:
        self._environment = environment
        self._size_of_path = size_of_path
        self._locals: dict[str, _VariableSizeEstimate] = {}
        self._paths: dict[SyntaxNode, _FieldPath] = {}
        self._sizes: dict[SyntaxNode, SizeRange | None] = {}
        self._entries: dict[SyntaxNode, _KeyAndValueSizes | None] = {}

    def cost(self, node: SyntaxNode) -> int:
        """Return the worst-case cost of a syntax node, and record its field path and size range."""
        if node.reference:
            local = self._locals.get(node.reference)
            self._paths[node] = _FieldPath([node.reference], 1) if local is None else local.path
            return 1
        cost = 0
        match node:
            case FieldSelection():
                cost = self._cost_of_field_selection(node)
            case Call():
                cost = self._cost_of_call(node)
            case CollectionLiteral():
                cost = self._cost_of_collection_literal(node)
            case Comprehension():
                cost = self._cost_of_comprehension(node)
            case CelBindExpression():
                outer, cost = self._locals, LITERAL_COSTS["list"] + self.cost(node.value)
                self._locals = {
                    **outer,
                    node.name: self._estimate_local_variable_size(node.value),
                }
                cost += self.cost(node.body)
                self._locals = outer
                self._propagate_size_estimates(node, node.body)
        return cost

    def _cost_of_field_selection(self, node: FieldSelection) -> int:
        cost = self.cost(node.operand)
        if node.is_presence_test:
            return cost
        self._paths[node] = self._field_path_of_node(node.operand).child(node.field)
        return cost + (node.operand.type.kind in ("map", "struct"))

    def _cost_of_call(self, call: Call) -> int:
        if call.function == "dyn":
            cost = 1 + self.cost(call.operands[0])
            self._propagate_size_estimates(call, call.operands[0])
            return cost
        costs, known = {}, {}
        # The receiver comes last, which matters because paths overwrite each other.
        for node in (*call.operands[call.is_member :], *call.operands[: call.is_member]):
            costs[node] = self.cost(node)
            known[node] = CallArgument(
                node, self._estimate_value_size(node), partial(self._estimate_list_item_size, node)
            )
        operands = [known[node] for node in call.operands]
        if call.function in (syntax.AND, syntax.OR):
            return sum(costs.values())
        if call.function == syntax.CONDITIONAL:
            condition, if_true, if_false = call.operands
            self._sizes[call] = known[if_true].size.union(known[if_false].size)
            self._entries[call] = self._union_of_key_and_value_sizes(if_true, if_false)
            return costs[condition] + max(costs[if_true], costs[if_false])
        return sum(costs.values()) + self._max_cost_of_overloads(call, operands)

    def _max_cost_of_overloads(self, call: Call, operands: list[CallArgument]) -> int:
        """Return the cost of a call's most expensive overload, and record its result's size."""
        cost, size = 0, None
        for overload in self._environment.candidate_overloads_for_call(call):
            estimate = (
                CallCostEstimate(1) if overload.estimate is None else overload.estimate(operands)
            )
            cost = max(cost, estimate.cost)
            if estimate.size is not None:
                size = estimate.size.union(size or estimate.size)
            if call.function == syntax.ADD and estimate.size is not None:
                self._entries[call] = self._union_of_key_and_value_sizes(*call.operands)
            elif call.function == syntax.INDEX and not overload.parameters[0].is_optional:
                size = self._estimate_indexed_element_size(call, overload)
            size = size or self._estimate_value_size(call)
        self._sizes[call] = size
        return cost

    def _estimate_indexed_element_size(
        self, call: Call, overload: FunctionOverload
    ) -> SizeRange | None:
        step = "@items" if overload.parameters[0].kind == "list" else "@values"
        self._paths[call] = self._field_path_of_node(call.operands[0]).child(step)
        entries = self._estimate_key_and_value_sizes(call.operands[0])
        return None if entries is None else entries.value

    def _cost_of_collection_literal(self, node: CollectionLiteral) -> int:
        cost = LITERAL_COSTS[node.kind]
        keys = values = SizeRange(UNBOUNDED if node.entries else 0, 0)
        for key, value, _ in node.entries:
            cost += (0 if key is None else self.cost(key)) + self.cost(value)
            keys = keys.union(
                _ONE if key is None else self._estimate_value_size(key) or UNKNOWN_SIZE
            )
            values = values.union(self._estimate_value_size(value) or UNKNOWN_SIZE)
        if node.kind != "struct":
            self._sizes[node] = SizeRange(len(node.entries), len(node.entries))
            self._entries[node] = _KeyAndValueSizes(
                node.kind, _ONE if node.kind == "list" else keys, values
            )
        return cost

    def _cost_of_comprehension(self, loop: Comprehension) -> int:
        outer, cost = self._locals, self.cost(loop.range) + self.cost(loop.initial)
        accumulator = self._estimate_local_variable_size(loop.initial)
        variables = zip(loop.variables, self._estimate_loop_variable_sizes(loop), strict=True)
        self._locals = {**outer, syntax.ACCUMULATOR: accumulator, **dict(variables)}
        iteration_cost = min(self.cost(loop.condition) + self.cost(loop.step), UNBOUNDED)
        cost += self.cost(loop.result)
        self._locals = outer
        count = self._estimate_value_size(loop.range) or UNKNOWN_SIZE
        if isinstance(loop.initial, Constant):
            self._sizes[loop] = _ONE
        else:
            self._sizes[loop], self._entries[loop] = (
                count,
                self._estimate_key_and_value_sizes(loop.step),
            )
        return cost + count.max * iteration_cost

    def _estimate_loop_variable_sizes(self, loop: Comprehension) -> list[_VariableSizeEstimate]:
        entries, path = (
            self._estimate_key_and_value_sizes(loop.range),
            self._field_path_of_node(loop.range),
        )
        is_list = (loop.range.type.kind if entries is None else entries.kind) == "list"
        key, value = (None, None) if entries is None else (entries.key, entries.value)
        steps = [("@indices", key), ("@items", value)]
        if not is_list:
            steps = [("@keys", key), ("@values", value)]
        if len(loop.variables) == 1:
            steps = [steps[is_list]]
        return [_VariableSizeEstimate(path.child(step), size) for step, size in steps]

    def _estimate_local_variable_size(self, value: SyntaxNode) -> _VariableSizeEstimate:
        return _VariableSizeEstimate(
            self._field_path_of_node(value),
            self._estimate_value_size(value),
            self._estimate_key_and_value_sizes(value),
        )

    def _propagate_size_estimates(self, target: SyntaxNode, source: SyntaxNode) -> None:
        self._sizes[target], self._entries[target] = (
            self._estimate_value_size(source),
            self._estimate_key_and_value_sizes(source),
        )

    def _field_path_of_node(self, node: SyntaxNode) -> _FieldPath:
        return self._paths.get(node, _NO_PATH)

    def _estimate_value_size(self, node: SyntaxNode) -> SizeRange | None:
        """Return the size range of a node's value, or None if unknown. Like `computeSize`."""
        if (size := self._sizes.get(node)) is not None:
            return size
        if isinstance(node, Constant):
            return SizeRange(runtime_value_size(node.value), runtime_value_size(node.value))
        if (segments := self._field_path_of_node(node).segments) and (
            size := self._size_of_path(segments)
        ):
            self._sizes[node] = size
            return size
        declared = node.type
        while declared.is_optional:
            declared = declared.parameters[0]
        if declared in SCALARS:
            return _ONE
        local = self._locals.get(node.reference)
        return None if local is None else local.size

    def _estimate_list_item_size(self, node: SyntaxNode) -> SizeRange:
        segments = self._field_path_of_node(node).segments
        return (self._size_of_path([*segments, "@items"]) if segments else None) or UNKNOWN_SIZE

    def _estimate_key_and_value_sizes(self, node: SyntaxNode) -> _KeyAndValueSizes | None:
        local = self._locals.get(node.reference)
        return self._entries.get(node) if local is None else local.entries

    def _union_of_key_and_value_sizes(
        self, first_node: SyntaxNode, second_node: SyntaxNode
    ) -> _KeyAndValueSizes | None:
        first, second = (
            self._estimate_key_and_value_sizes(first_node),
            self._estimate_key_and_value_sizes(second_node),
        )
        if first is None or second is None:
            return None
        return _KeyAndValueSizes(
            first.kind, first.key.union(second.key), first.value.union(second.value)
        )
