"""Kubernetes' functions of lists: `isSorted`, `sum`, `min`, `max`, `indexOf` and `lastIndexOf`."""

from __future__ import annotations

from functools import partial
from itertools import pairwise
from typing import TYPE_CHECKING, Final

from decube.kube.cel.language.costs import (
    CallCostEstimate,
    estimate_string_traversal_cost,
    string_traversal_cost,
)
from decube.kube.cel.language.declarations import MemberOverload
from decube.kube.cel.language.meter import charge_cpu_budget
from decube.kube.cel.language.types import (
    BOOL,
    BYTES,
    DOUBLE,
    DURATION,
    INT,
    ORDERED,
    STRING,
    UINT,
    A,
    list_type_of,
)
from decube.kube.cel.language.values import (
    NO_SUCH_OVERLOAD,
    NUMBER_CLASSES,
    Duration,
    EvaluationError,
    Uint,
    equals,
    type_of,
)
from decube.kube.cel.libraries.standard import check_int_overflow, check_uint_overflow
from decube.kube.cel.libraries.strings import string_search_cost

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from decube.kube.cel.language.costs import CallArgument
    from decube.kube.cel.language.values import Value

_ZEROS: Final = {INT: 0, UINT: Uint(0), DOUBLE: 0.0, DURATION: Duration(0)}
_STEPS_PER_ITEM: Final = 5


def _require_comparable_items(function: str, items: list[Value]) -> list[Value]:
    classes = set(map(type, items))
    if items and type_of(items[0]) not in ORDERED:
        raise EvaluationError(f"{NO_SUCH_OVERLOAD}: {function}(list)")
    if len(classes) > 1 and not classes <= NUMBER_CLASSES:
        raise EvaluationError(NO_SUCH_OVERLOAD)
    return items


def _is_sorted(items: list[Value]) -> bool:
    return not any(
        left > right for left, right in pairwise(_require_comparable_items("isSorted", items))
    )


def _min_or_max_item(choose: Callable[[list[Value]], Value], items: list[Value]) -> Value:
    if not items:
        raise EvaluationError(f"{choose.__name__} called on empty list")
    return choose(_require_comparable_items(choose.__name__, items))


def _sum_items(zero: Value, items: list[Value]) -> Value:
    if not items:
        return zero
    if (item_type := type_of(items[0])) not in _ZEROS:
        raise EvaluationError(f"{NO_SUCH_OVERLOAD}: sum(list)")
    if len(set(map(type, items))) > 1:
        raise EvaluationError(NO_SUCH_OVERLOAD)
    if item_type == DURATION:
        return Duration(check_int_overflow(sum(item.nanoseconds for item in items)))
    if item_type == DOUBLE:
        return sum(items)
    return check_int_overflow(sum(items)) if item_type == INT else check_uint_overflow(sum(items))


def _find_item_index(
    order: Callable[[range], Iterable[int]], items: list[Value], value: Value
) -> int:
    return next((index for index in order(range(len(items))) if equals(items[index], value)), -1)


def _value_traversal_cost(value: Value, *_: Value) -> int:
    """Return the CEL cost of traversing a value recursively, like `traversalCost`."""
    if isinstance(value, (str, bytes)):
        charge_cpu_budget(cost := string_search_cost(value))
        return cost
    if not isinstance(value, (list, dict)):
        return 1
    charge_cpu_budget(_STEPS_PER_ITEM * len(value))
    cost = sum(map(_value_traversal_cost, value))
    return cost + sum(_value_traversal_cost(value[key]) for key in value if isinstance(value, dict))


def _estimate_list_traversal_cost(operands: Sequence[CallArgument]) -> CallCostEstimate:
    items = operands[0]
    if not items.node.type.parameters:
        return estimate_string_traversal_cost(operands)
    has_text = items.node.type.parameters[0] in (STRING, BYTES)
    return CallCostEstimate(
        items.size.max * (1 + has_text * string_traversal_cost(items.item_size().max))
    )


_declare: Final = partial(
    MemberOverload,
    cost=_value_traversal_cost,
    estimate=_estimate_list_traversal_cost,
    is_always_charged=True,
)
OVERLOADS: Final = (
    *(_declare("isSorted", [list_type_of(item)], BOOL, _is_sorted) for item in ORDERED),
    *(
        _declare("sum", [list_type_of(item)], item, partial(_sum_items, zero))
        for item, zero in _ZEROS.items()
    ),
    *(
        _declare("min", [list_type_of(item)], item, partial(_min_or_max_item, min))
        for item in ORDERED
    ),
    *(
        _declare("max", [list_type_of(item)], item, partial(_min_or_max_item, max))
        for item in ORDERED
    ),
    _declare("indexOf", [list_type_of(A), A], INT, partial(_find_item_index, iter)),
    _declare("lastIndexOf", [list_type_of(A), A], INT, partial(_find_item_index, reversed)),
)
