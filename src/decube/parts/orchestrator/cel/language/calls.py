"""Plans calls of declared functions.

A call chooses its overload by the classes of its operands, also if the checker has left only one:
`dyn` and nullable fields can hold anything. Each call remembers its choices.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.cel.language import types
from decube.parts.orchestrator.cel.language.meter import spend
from decube.parts.orchestrator.cel.language.plans import Frame, Plan
from decube.parts.orchestrator.cel.language.values import (
    NO_SUCH_OVERLOAD,
    EvaluationError,
    size_of,
    type_of,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from decube.parts.orchestrator.cel.language.declarations import Overload
    from decube.parts.orchestrator.cel.language.values import Value

_RECEIVER_TYPES: Final = (types.STRING, types.DURATION, types.TIMESTAMP)
_UNCHARGED_ITEMS_PER_STEP: Final = 4


def plan_call(
    candidates: Sequence[Overload], declared: Sequence[Overload], operands: Sequence[Plan]
) -> Plan:
    """Compile a function call that picks its overload from `candidates` by the argument types."""
    first = candidates[0]
    dispatcher = _Dispatcher(candidates, declared)
    if first.compile_pattern is not None and type(pattern := operands[1].constant) is str:
        first.compile_pattern(pattern)
        dispatcher.mismatch = "plain"
    cost, runs = sum(operand.cost for operand in operands), [operand.run for operand in operands]
    has_fixed_cost = all(overload.cost is None for overload in candidates)
    if has_fixed_cost and len(runs) == 1:
        return Plan(_unary_closure(dispatcher, *runs), cost + 1)
    if has_fixed_cost and len(runs) == 2:  # noqa: PLR2004 - binary
        return Plan(_binary_closure(dispatcher, *runs), cost + 1)
    is_charged = len(candidates) == 1 or first.is_always_charged
    return Plan(_general_closure(dispatcher, runs, is_charged=is_charged), cost)


class _Dispatcher:
    """Chooses a function call's overload by the runtime types of its arguments."""

    __slots__ = ("_candidates", "_declared", "chosen", "mismatch")

    def __init__(self, candidates: Sequence[Overload], declared: Sequence[Overload]) -> None:
        self._candidates = candidates
        self._declared = declared
        self.mismatch = candidates[0].mismatch
        self.chosen: dict[object, Overload] = {}

    def choose(self, classes: object, *values: Value) -> Overload:
        """Return the overload that matches the arguments, and cache it by their Python classes."""
        actual = [type_of(value) for value in values]
        for overload in self._candidates:
            if all(map(_accepts, overload.parameters, actual)):
                self.chosen[classes] = overload
                return overload
        function = self._candidates[0].function
        if self.mismatch == "signature":
            names = ", ".join(operand.name for operand in actual)
            raise EvaluationError(f"{NO_SUCH_OVERLOAD}: {function}({names})")
        supports_function = actual[0] in _RECEIVER_TYPES or any(
            _accepts(overload.parameters[0], actual[0]) for overload in self._declared
        )
        is_plain = self.mismatch == "plain" or supports_function
        raise EvaluationError(NO_SUCH_OVERLOAD if is_plain else f"{NO_SUCH_OVERLOAD}: {function}")


def _accepts(parameter: types.Type, actual: types.Type) -> bool:
    return parameter.kind in ("dyn", "variable") or parameter.name == actual.name


def _unary_closure(
    dispatcher: _Dispatcher, run_operand: Callable[[Frame], Value]
) -> Callable[[Frame], Value]:
    find_overload = dispatcher.chosen.get

    def run(frame: Frame) -> Value:
        value = run_operand(frame)
        overload = find_overload(type(value)) or dispatcher.choose(type(value), value)
        return overload.implementation(value)

    return run


def _binary_closure(
    dispatcher: _Dispatcher, run_left: Callable[[Frame], Value], run_right: Callable[[Frame], Value]
) -> Callable[[Frame], Value]:
    find_overload = dispatcher.chosen.get

    def run(frame: Frame) -> Value:
        left, right = run_left(frame), run_right(frame)
        classes = type(left), type(right)
        overload = find_overload(classes) or dispatcher.choose(classes, left, right)
        return overload.implementation(left, right)

    return run


def _general_closure(
    dispatcher: _Dispatcher, runs: list[Callable[[Frame], Value]], *, is_charged: bool
) -> Callable[[Frame], Value]:
    def run(frame: Frame) -> Value:
        values = [run_operand(frame) for run_operand in runs]
        classes = tuple(map(type, values))
        overload = dispatcher.chosen.get(classes) or dispatcher.choose(classes, *values)
        if overload.cost is None:
            frame.cost += 1
        elif is_charged:
            frame.charge(cost := overload.cost(*values))
            spend(cost)
        else:
            frame.cost += 1
            spend(sum(map(size_of, values)) // _UNCHARGED_ITEMS_PER_STEP)
        return overload.implementation(*values)

    return run
