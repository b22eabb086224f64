"""cel-go's extensions for lists (version 3) and for sets."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from decube.kube.cel.language.costs import (
    LITERAL_COSTS,
    TRAVERSAL_FACTOR,
    UNBOUNDED,
    CallCostEstimate,
    SizeRange,
    multiply_by_cost_factor,
)
from decube.kube.cel.language.declarations import FunctionOverload, MemberOverload
from decube.kube.cel.language.meter import charge_cpu_budget
from decube.kube.cel.language.types import BOOL, BYTES, INT, LIST, ORDERED, STRING, A, list_type_of
from decube.kube.cel.language.values import EvaluationError, list_contains, type_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from decube.kube.cel.language.costs import CallArgument
    from decube.kube.cel.language.values import Value

_LIST: Final = list_type_of(A)
_NEW_LIST_COST: Final = 1 + LITERAL_COSTS["list"]
_RANGE_SIZE_MAX: Final = 1_000_000
_SORT_STEPS_PER_ITEM: Final = 20


def _slice_list(items: list[Value], start: int, end: int) -> list[Value]:
    if start < 0 or end < 0:
        problem = "negative indexes not supported"
    elif start > end:
        problem = "start index must be less than or equal to end index"
    elif end > len(items):
        problem = f"list is length {len(items)}"
    else:
        return items[start:end]
    raise EvaluationError(f"cannot slice({start}, {end}), {problem}")


def _flatten_list(items: list[Value], depth: int = 1) -> list[Value]:
    if depth < 0:
        raise EvaluationError("level must be non-negative")
    charge_cpu_budget(2 * len(items))
    flat: list[Value] = []
    for item in items:
        flat += _flatten_list(item, depth - 1) if depth and isinstance(item, list) else [item]
    charge_cpu_budget(len(flat))
    return flat


def _integer_range(size: int) -> list[int]:
    if size < 0:
        raise EvaluationError(f"lists.range: size must be non-negative, got {size}")
    if size > _RANGE_SIZE_MAX:
        raise EvaluationError(
            f"lists.range: size {size} exceeds maximum allowed ({_RANGE_SIZE_MAX})"
        )
    return list(range(size))


def _distinct_items(items: list[Value]) -> list[Value]:
    unique: list[Value] = []
    for item in items:
        if not list_contains(unique, item):
            unique.append(item)
    return unique


def _sort_by_keys(items: list[Value], keys: list[Value]) -> list[Value]:
    charge_cpu_budget(
        sum(
            _SORT_STEPS_PER_ITEM + (len(key) // 100 if type(key) in (str, bytes) else 0)
            for key in keys
        )
    )
    if keys and type_of(keys[0]) not in ORDERED:
        raise EvaluationError("list elements must be comparable")
    if len(set(map(type, keys))) > 1:
        raise EvaluationError("list elements must have the same type")
    return [items[index] for index in sorted(range(len(keys)), key=keys.__getitem__)]


def _contains_all(items: list[Value], others: list[Value]) -> bool:
    return all(list_contains(items, other) for other in others)


def _are_equal_as_sets(items: list[Value], others: list[Value]) -> bool:
    return _contains_all(items, others) and _contains_all(others, items)


def _have_common_item(items: list[Value], others: list[Value]) -> bool:
    return bool(items and others) and any(list_contains(others, item) for item in items)


def _cost_of_sort_or_distinct(*operands: list[Value]) -> int:
    """Return the CEL cost of sorting or deduplicating the list `operands[-1]`, which is O(n²)."""
    keys = operands[-1]
    factor = 2 + TRAVERSAL_FACTOR if keys and type(keys[0]) in (str, bytes) else 2
    return int(len(keys) ** 2 * factor) + _NEW_LIST_COST


def _cost_of_slice(items: list[Value], start: int, end: int) -> int:
    return (end - start if 0 <= start <= end <= len(items) else 1) + _NEW_LIST_COST


def _estimate_list_creation_cost(size: SizeRange, factor: float = 1) -> CallCostEstimate:
    return CallCostEstimate(multiply_by_cost_factor(size.max, factor) + _NEW_LIST_COST, size)


def _estimate_sort_or_distinct_cost(
    factor: float, operands: Sequence[CallArgument]
) -> CallCostEstimate:
    return _estimate_list_creation_cost(operands[-1].size.times(operands[-1].size), factor)


def _estimate_slice_cost(operands: Sequence[CallArgument]) -> CallCostEstimate:
    items, start, end = operands
    length = (
        end.integer_literal_or_default(items.size.max) - start.integer_literal_or_default(0)
    ) % (UNBOUNDED + 1)
    return _estimate_list_creation_cost(SizeRange(length, length))


def _estimate_flatten_cost(operands: Sequence[CallArgument]) -> CallCostEstimate:
    items, *depth = operands
    return _estimate_list_creation_cost(
        items.size, depth[0].integer_literal_or_default(UNBOUNDED) if depth else 1
    )


def _estimate_integer_range_cost(operands: Sequence[CallArgument]) -> CallCostEstimate:
    length = operands[0].integer_literal_or_default(UNBOUNDED)
    return _estimate_list_creation_cost(SizeRange(length, length))


def _declare_sort_functions() -> Iterator[FunctionOverload]:
    for key in ORDERED:
        keys = list_type_of(key)
        estimate = partial(
            _estimate_sort_or_distinct_cost,
            2 + TRAVERSAL_FACTOR if key in (STRING, BYTES) else 2,
        )
        declare = partial(
            MemberOverload, cost=_cost_of_sort_or_distinct, estimate=estimate, mismatch="function"
        )
        yield declare("sort", [keys], keys, lambda items: _sort_by_keys(items, items))
        yield declare("@sortByAssociatedKeys", [_LIST, keys], _LIST, _sort_by_keys)


def _declare_set_comparison_function(
    function: str, test: Callable[..., bool], passes: int
) -> FunctionOverload:
    return FunctionOverload(
        function,
        [_LIST, _LIST],
        BOOL,
        test,
        cost=lambda items, others: 1 + len(items) * len(others) * passes,
        estimate=lambda operands: CallCostEstimate(
            1 + operands[0].size.max * operands[1].size.max * passes
        ),
    )


OVERLOADS: Final = (
    MemberOverload(
        "slice",
        [_LIST, INT, INT],
        _LIST,
        _slice_list,
        cost=_cost_of_slice,
        estimate=_estimate_slice_cost,
    ),
    *(
        MemberOverload(
            "flatten",
            parameters,
            result,
            _flatten_list,
            cost=lambda items, depth=1: len(items) * (1 if depth < 0 else depth) + _NEW_LIST_COST,
            estimate=_estimate_flatten_cost,
        )
        for parameters, result in (([list_type_of(_LIST)], _LIST), ([LIST, INT], LIST))
    ),
    FunctionOverload(
        "lists.range",
        [INT],
        list_type_of(INT),
        _integer_range,
        cost=lambda size: (size if 0 <= size <= _RANGE_SIZE_MAX else 1) + _NEW_LIST_COST,
        estimate=_estimate_integer_range_cost,
    ),
    MemberOverload(
        "reverse",
        [_LIST],
        _LIST,
        lambda items: items[::-1],
        cost=lambda items: len(items) + _NEW_LIST_COST,
        estimate=lambda operands: _estimate_list_creation_cost(operands[0].size),
    ),
    MemberOverload(
        "distinct",
        [_LIST],
        _LIST,
        _distinct_items,
        cost=_cost_of_sort_or_distinct,
        estimate=partial(_estimate_sort_or_distinct_cost, 2),
    ),
    *_declare_sort_functions(),
    _declare_set_comparison_function("sets.contains", _contains_all, 1),
    _declare_set_comparison_function("sets.intersects", _have_common_item, 1),
    _declare_set_comparison_function("sets.equivalent", _are_equal_as_sets, 2),
)
