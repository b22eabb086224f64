"""Compiles CEL comprehensions to Python loops that have the same runtime cost as in cel-go."""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kube.cel.language.costs import LITERAL_COSTS
from decube.kube.cel.language.meter import CostLimitExceeded, charge_cpu_budget
from decube.kube.cel.language.plans import CompiledExpression, EvaluationState, compile_constant
from decube.kube.cel.language.values import (
    MISSING,
    NO_SUCH_OVERLOAD,
    EvaluationError,
    format_value_for_error,
    require_valid_map_key,
    type_of,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from decube.kube.cel.language.syntax import LoopKind
    from decube.kube.cel.language.values import Value

_STEPS_PER_BATCH: Final = 256
_TRUE: Final = compile_constant(value=True)


class CompiledComprehensionParts(NamedTuple):
    """The compiled parts of a CEL loop such as `all` or `map`: collection, predicate, transform.

    `slots` are the indexes of its loop variables in `EvaluationState.locals`.
    """

    kind: LoopKind
    range: CompiledExpression
    slots: tuple[int, ...]
    predicate: CompiledExpression | None
    transform: CompiledExpression | None
    steps_per_iteration: int


def compile_comprehension_loop(loop: CompiledComprehensionParts) -> CompiledExpression:
    """Compile a CEL comprehension, such as `all` or `map`, to a Python loop."""
    if loop.kind in ("all", "exists"):
        return CompiledExpression(_compile_all_or_exists(loop), loop.range.cost + 1)
    if loop.kind == "exists_one":
        count = _compile_filter_and_map(loop, _TRUE, 2)
        return CompiledExpression(lambda frame: len(count(frame)) == 1, loop.range.cost + 2)
    transform = loop.transform or _TRUE
    if loop.kind == "list":
        literal_cost = LITERAL_COSTS["list"] if transform.constant is MISSING else 0
        return CompiledExpression(
            _compile_filter_and_map(loop, transform, 2 + literal_cost), loop.range.cost + 1
        )
    if loop.kind == "map":
        key_slot, run_value = loop.slots[0], transform.run
        transform = CompiledExpression(
            lambda frame: {require_valid_map_key(frame.locals[key_slot]): run_value(frame)},
            transform.cost + 1,
        )
    collect = _compile_filter_and_map(loop, transform, 2)
    return CompiledExpression(
        lambda frame: _merge_disjoint_maps(collect(frame)), loop.range.cost + 1
    )


def _compile_all_or_exists(loop: CompiledComprehensionParts) -> Callable[[EvaluationState], bool]:
    """Return a closure that runs an `all` or `exists` loop.

    As in CEL's `&&` and `||`, an item that decides the result overrides the errors of other items.
    """
    predicate, slot = loop.predicate or _TRUE, loop.slots[-1]
    decisive = loop.kind == "exists"
    neutral, condition_cost = not decisive, 3 if decisive else 2
    run_predicate, iteration_cost = predicate.run, condition_cost + 1 + predicate.cost

    def run(frame: EvaluationState) -> bool:
        failure, variables = None, frame.locals
        items = iter(_iterate_list_or_map(loop, frame))
        for variables[slot] in items:
            frame.cost += iteration_cost
            if frame.cost > frame.cost_limit:
                raise CostLimitExceeded
            try:
                value = run_predicate(frame)
            except EvaluationError as error:
                failure = failure or str(error)
                continue
            if value is decisive:
                # cel-go notices the end at the next item.
                frame.cost += 0 if next(items, MISSING) is MISSING else condition_cost
                return not neutral
            if value is not neutral:
                failure = failure or NO_SUCH_OVERLOAD
        if failure is not None:
            raise EvaluationError(failure)
        return neutral

    return run


def _compile_filter_and_map(
    loop: CompiledComprehensionParts, transform: CompiledExpression, step_cost: int
) -> Callable[[EvaluationState], list[Value]]:
    """Return a closure that transforms the items of a loop that satisfy its predicate."""
    predicate, slot = loop.predicate or _TRUE, loop.slots[-1]
    run_predicate, predicate_cost = predicate.run, predicate.cost
    run_transform, transform_cost = transform.run, step_cost + transform.cost

    def run(frame: EvaluationState) -> list[Value]:
        results, failure, variables = [], None, frame.locals
        for variables[slot] in _iterate_list_or_map(loop, frame):
            frame.cost += predicate_cost
            if frame.cost > frame.cost_limit:
                raise CostLimitExceeded
            is_selected = None
            try:
                is_selected = run_predicate(frame)
                if is_selected is True:
                    frame.cost += transform_cost
                    results.append(run_transform(frame))
                elif is_selected is not False:
                    failure = NO_SUCH_OVERLOAD
            except EvaluationError as error:
                # As in the expansion, the error of a predicate replaces an earlier one.
                failure = failure if is_selected and failure else str(error)
        if failure is not None:
            raise EvaluationError(failure)
        return results

    return run


def _iterate_list_or_map(
    loop: CompiledComprehensionParts, frame: EvaluationState
) -> Iterable[Value]:
    """Return an iterable over the list or map of a CEL comprehension.

    In a two-variable comprehension, each step also assigns the index or key to the first variable.
    """
    container = loop.range.run(frame)
    if not isinstance(container, (list, dict)):
        raise EvaluationError(f"got '{type_of(container).name}', expected iterable type")
    items: Iterable[Value] = container
    if len(loop.slots) > 1:
        items = _iterate_two_variable_loop(container, frame.locals, loop.slots[0])
    steps = len(container) * loop.steps_per_iteration
    if steps > _STEPS_PER_BATCH:
        return _iterate_with_cpu_budget(items, loop.steps_per_iteration)
    charge_cpu_budget(steps)
    return items


def _iterate_two_variable_loop(
    container: list[Value] | dict[Value, Value], variables: list[Value], key_slot: int
) -> Iterator[Value]:
    for key in range(len(container)) if isinstance(container, list) else container:
        variables[key_slot] = key
        yield container[key]


def _iterate_with_cpu_budget(items: Iterable[Value], steps_per_item: int) -> Iterator[Value]:
    """Yield a loop's items, charging the evaluation's CPU budget before each batch of them."""
    iterator, batch_size = iter(items), 1 + _STEPS_PER_BATCH // steps_per_item
    for first in iterator:
        charge_cpu_budget(batch_size * steps_per_item)
        yield first
        yield from islice(iterator, batch_size - 1)


def _merge_disjoint_maps(maps: list[Value]) -> dict[Value, Value]:
    merged: dict[Value, Value] = {}
    for entries in maps:
        if not isinstance(entries, dict):
            raise EvaluationError(
                f"{NO_SUCH_OVERLOAD}: cel.@mapInsert(map, {type_of(entries).name})"
            )
        charge_cpu_budget(len(entries))
        for key in entries:
            if key in merged:
                raise EvaluationError(
                    f"insert failed: key {format_value_for_error(key)} already exists"
                )
            merged[key] = entries[key]
    return merged
