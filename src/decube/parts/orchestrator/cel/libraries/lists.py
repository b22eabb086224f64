"""cel-go's extensions for lists (version 3) and for sets."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.cel.language.costs import (
    LITERAL_COSTS,
    TRAVERSAL_FACTOR,
    UNBOUNDED,
    Estimate,
    Size,
    scale,
)
from decube.parts.orchestrator.cel.language.declarations import MemberOverload, Overload
from decube.parts.orchestrator.cel.language.meter import spend
from decube.parts.orchestrator.cel.language.types import (
    BOOL,
    BYTES,
    INT,
    LIST,
    ORDERED,
    STRING,
    A,
    list_of,
)
from decube.parts.orchestrator.cel.language.values import EvaluationError, list_contains, type_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from decube.parts.orchestrator.cel.language.costs import Operand
    from decube.parts.orchestrator.cel.language.values import Value

_LIST: Final = list_of(A)
_NEW_LIST_COST: Final = 1 + LITERAL_COSTS["list"]
_RANGE_SIZE_MAX: Final = 1_000_000
_SORT_STEPS_PER_ITEM: Final = 20


def _slice(items: list[Value], start: int, end: int) -> list[Value]:
    if start < 0 or end < 0:
        problem = "negative indexes not supported"
    elif start > end:
        problem = "start index must be less than or equal to end index"
    elif end > len(items):
        problem = f"list is length {len(items)}"
    else:
        return items[start:end]
    raise EvaluationError(f"cannot slice({start}, {end}), {problem}")


def _flatten(items: list[Value], depth: int = 1) -> list[Value]:
    if depth < 0:
        raise EvaluationError("level must be non-negative")
    spend(2 * len(items))
    flat: list[Value] = []
    for item in items:
        flat += _flatten(item, depth - 1) if depth and isinstance(item, list) else [item]
    spend(len(flat))
    return flat


def _range(size: int) -> list[int]:
    if size < 0:
        raise EvaluationError(f"lists.range: size must be non-negative, got {size}")
    if size > _RANGE_SIZE_MAX:
        raise EvaluationError(
            f"lists.range: size {size} exceeds maximum allowed ({_RANGE_SIZE_MAX})"
        )
    return list(range(size))


def _distinct(items: list[Value]) -> list[Value]:
    unique: list[Value] = []
    for item in items:
        if not list_contains(unique, item):
            unique.append(item)
    return unique


def _sort_by_keys(items: list[Value], keys: list[Value]) -> list[Value]:
    spend(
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


def _are_equivalent(items: list[Value], others: list[Value]) -> bool:
    return _contains_all(items, others) and _contains_all(others, items)


def _intersect(items: list[Value], others: list[Value]) -> bool:
    return bool(items and others) and any(list_contains(others, item) for item in items)


def _cost_of_pairs(*operands: list[Value]) -> int:
    """Return the cost of comparing all items of the last operand with each other."""
    keys = operands[-1]
    factor = 2 + TRAVERSAL_FACTOR if keys and type(keys[0]) in (str, bytes) else 2
    return int(len(keys) ** 2 * factor) + _NEW_LIST_COST


def _cost_of_slice(items: list[Value], start: int, end: int) -> int:
    return (end - start if 0 <= start <= end <= len(items) else 1) + _NEW_LIST_COST


def _estimate_new_list(size: Size, factor: float = 1) -> Estimate:
    return Estimate(scale(size.max, factor) + _NEW_LIST_COST, size)


def _estimate_pairs(factor: float, operands: Sequence[Operand]) -> Estimate:
    return _estimate_new_list(operands[-1].size.times(operands[-1].size), factor)


def _estimate_slice(operands: Sequence[Operand]) -> Estimate:
    items, start, end = operands
    length = (end.constant_or(items.size.max) - start.constant_or(0)) % (UNBOUNDED + 1)
    return _estimate_new_list(Size(length, length))


def _estimate_flatten(operands: Sequence[Operand]) -> Estimate:
    items, *depth = operands
    return _estimate_new_list(items.size, depth[0].constant_or(UNBOUNDED) if depth else 1)


def _estimate_range(operands: Sequence[Operand]) -> Estimate:
    length = operands[0].constant_or(UNBOUNDED)
    return _estimate_new_list(Size(length, length))


def _sorts() -> Iterator[Overload]:
    for key in ORDERED:
        keys = list_of(key)
        estimate = partial(_estimate_pairs, 2 + TRAVERSAL_FACTOR if key in (STRING, BYTES) else 2)
        declare = partial(
            MemberOverload, cost=_cost_of_pairs, estimate=estimate, mismatch="function"
        )
        yield declare("sort", [keys], keys, lambda items: _sort_by_keys(items, items))
        yield declare("@sortByAssociatedKeys", [_LIST, keys], _LIST, _sort_by_keys)


def _set_relation(function: str, test: Callable[..., bool], passes: int) -> Overload:
    return Overload(
        function,
        [_LIST, _LIST],
        BOOL,
        test,
        cost=lambda items, others: 1 + len(items) * len(others) * passes,
        estimate=lambda operands: Estimate(
            1 + operands[0].size.max * operands[1].size.max * passes
        ),
    )


OVERLOADS: Final = (
    MemberOverload(
        "slice", [_LIST, INT, INT], _LIST, _slice, cost=_cost_of_slice, estimate=_estimate_slice
    ),
    *(
        MemberOverload(
            "flatten",
            parameters,
            result,
            _flatten,
            cost=lambda items, depth=1: len(items) * (1 if depth < 0 else depth) + _NEW_LIST_COST,
            estimate=_estimate_flatten,
        )
        for parameters, result in (([list_of(_LIST)], _LIST), ([LIST, INT], LIST))
    ),
    Overload(
        "lists.range",
        [INT],
        list_of(INT),
        _range,
        cost=lambda size: (size if 0 <= size <= _RANGE_SIZE_MAX else 1) + _NEW_LIST_COST,
        estimate=_estimate_range,
    ),
    MemberOverload(
        "reverse",
        [_LIST],
        _LIST,
        lambda items: items[::-1],
        cost=lambda items: len(items) + _NEW_LIST_COST,
        estimate=lambda operands: _estimate_new_list(operands[0].size),
    ),
    MemberOverload(
        "distinct",
        [_LIST],
        _LIST,
        _distinct,
        cost=_cost_of_pairs,
        estimate=partial(_estimate_pairs, 2),
    ),
    *_sorts(),
    _set_relation("sets.contains", _contains_all, 1),
    _set_relation("sets.intersects", _intersect, 1),
    _set_relation("sets.equivalent", _are_equivalent, 2),
)
