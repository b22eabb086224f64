"""Compiles calls of declared CEL functions to closures.

A call chooses its overload by the runtime types of its arguments, even if the type checker has left
only one candidate: `dyn` and nullable fields can hold anything. Each call site caches its choices.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kube.cel.language import types
from decube.kube.cel.language.meter import charge_cpu_budget
from decube.kube.cel.language.plans import CompiledExpression, EvaluationState
from decube.kube.cel.language.values import (
    NO_SUCH_OVERLOAD,
    EvaluationError,
    runtime_value_size,
    type_of,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from decube.kube.cel.language.declarations import FunctionOverload
    from decube.kube.cel.language.values import Value

_RECEIVER_TYPES: Final = (types.STRING, types.DURATION, types.TIMESTAMP)
_UNCHARGED_ITEMS_PER_STEP: Final = 4


def compile_function_call(
    candidates: Sequence[FunctionOverload],
    declared: Sequence[FunctionOverload],
    operands: Sequence[CompiledExpression],
) -> CompiledExpression:
    """Compile a function call that picks its overload from `candidates` by the argument types."""
    first = candidates[0]
    dispatcher = _OverloadDispatcher(candidates, declared)
    if first.compile_pattern is not None and type(pattern := operands[1].constant) is str:
        first.compile_pattern(pattern)
        dispatcher.mismatch = "plain"
    cost, runs = sum(operand.cost for operand in operands), [operand.run for operand in operands]
    has_fixed_cost = all(overload.cost is None for overload in candidates)
    if has_fixed_cost and len(runs) == 1:
        return CompiledExpression(_compile_unary_call(dispatcher, *runs), cost + 1)
    if has_fixed_cost and len(runs) == 2:  # noqa: PLR2004 - binary
        return CompiledExpression(_compile_binary_call(dispatcher, *runs), cost + 1)
    is_charged = len(candidates) == 1 or first.is_always_charged
    return CompiledExpression(
        _compile_call_of_any_arity(dispatcher, runs, is_charged=is_charged), cost
    )


class _OverloadDispatcher:
    """Chooses a function call's overload by the runtime types of its arguments."""

    __slots__ = ("_candidates", "_declared", "chosen", "mismatch")

    def __init__(
        self, candidates: Sequence[FunctionOverload], declared: Sequence[FunctionOverload]
    ) -> None:
        self._candidates = candidates
        self._declared = declared
        self.mismatch = candidates[0].mismatch
        self.chosen: dict[object, FunctionOverload] = {}

    def choose_overload(self, classes: object, *values: Value) -> FunctionOverload:
        """Return the overload that matches the arguments, and cache it by their Python classes."""
        actual = [type_of(value) for value in values]
        for overload in self._candidates:
            if all(map(_parameter_accepts_type, overload.parameters, actual, strict=False)):
                self.chosen[classes] = overload
                return overload
        function = self._candidates[0].function
        if self.mismatch == "signature":
            names = ", ".join(operand.name for operand in actual)
            raise EvaluationError(f"{NO_SUCH_OVERLOAD}: {function}({names})")
        supports_function = actual[0] in _RECEIVER_TYPES or any(
            _parameter_accepts_type(overload.parameters[0], actual[0])
            for overload in self._declared
        )
        is_plain = self.mismatch == "plain" or supports_function
        raise EvaluationError(NO_SUCH_OVERLOAD if is_plain else f"{NO_SUCH_OVERLOAD}: {function}")


def _parameter_accepts_type(parameter: types.Type, actual: types.Type) -> bool:
    return parameter.kind in ("dyn", "variable") or parameter.name == actual.name


def _compile_unary_call(
    dispatcher: _OverloadDispatcher, run_operand: Callable[[EvaluationState], Value]
) -> Callable[[EvaluationState], Value]:
    find_overload = dispatcher.chosen.get

    def run(frame: EvaluationState) -> Value:
        value = run_operand(frame)
        overload = find_overload(type(value)) or dispatcher.choose_overload(type(value), value)
        return overload.implementation(value)

    return run


def _compile_binary_call(
    dispatcher: _OverloadDispatcher,
    run_left: Callable[[EvaluationState], Value],
    run_right: Callable[[EvaluationState], Value],
) -> Callable[[EvaluationState], Value]:
    find_overload = dispatcher.chosen.get

    def run(frame: EvaluationState) -> Value:
        left, right = run_left(frame), run_right(frame)
        classes = type(left), type(right)
        overload = find_overload(classes) or dispatcher.choose_overload(classes, left, right)
        return overload.implementation(left, right)

    return run


def _compile_call_of_any_arity(
    dispatcher: _OverloadDispatcher,
    runs: list[Callable[[EvaluationState], Value]],
    *,
    is_charged: bool,
) -> Callable[[EvaluationState], Value]:
    def run(frame: EvaluationState) -> Value:
        values = [run_operand(frame) for run_operand in runs]
        classes = tuple(map(type, values))
        overload = dispatcher.chosen.get(classes) or dispatcher.choose_overload(classes, *values)
        if overload.cost is None:
            frame.cost += 1
        elif is_charged:
            frame.charge_cost(cost := overload.cost(*values))
            charge_cpu_budget(cost)
        else:
            frame.cost += 1
            charge_cpu_budget(sum(map(runtime_value_size, values)) // _UNCHARGED_ITEMS_PER_STEP)
        return overload.implementation(*values)

    return run
