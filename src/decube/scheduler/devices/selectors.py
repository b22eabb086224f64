"""Evaluates device selectors, and remembers each result for as long as its slice is unchanged."""

from __future__ import annotations

from functools import lru_cache
from typing import TYPE_CHECKING, Final
from weakref import WeakKeyDictionary

from decube.kube.cel.kubernetes.devices import (
    InvalidSelector,
    compile_device_selector,
    device_to_cel_value,
)
from decube.kube.cel.language.values import EvaluationError

if TYPE_CHECKING:
    from decube.kube.cel.language.program import Program
    from decube.scheduler.cache.device_inventory import Device
    from decube.scheduler.devices.budget import WorkBudget

_COST_MAX: Final = 50_000
"""Lower than Kubernetes' limit, because the scheduler shares its thread with the API."""
_STEPS_PER_EVALUATION: Final = 5


class DeviceSelector:
    """A CEL expression, which is compiled at its first use."""

    def __init__(self, expression: str) -> None:
        self._expression = expression
        self._program: Program | str | None = None
        self._results: WeakKeyDictionary[Device, bool | str] = WeakKeyDictionary()

    def evaluate(self, device: Device, budget: WorkBudget) -> bool | str:
        """Return whether a device matches, or the message of an error."""
        if (result := self._results.get(device)) is None:
            budget.require_steps_left()
            result = self._results[device] = self._run(device, budget)
        return result

    def _run(self, device: Device, budget: WorkBudget) -> bool | str:
        if self._program is None:
            budget.steps_left -= len(self._expression)
            try:
                self._program, _ = compile_device_selector(self._expression)
            except InvalidSelector as error:
                self._program = f"CEL compile error: {error}"
        if isinstance(self._program, str):
            return self._program
        try:
            device.cel_value = device.cel_value or device_to_cel_value(device.id[0], device.spec)
        except EvaluationError as error:
            return f"CEL runtime error: {error}"
        value, failure, cost = self._program.evaluate({"device": device.cel_value}, _COST_MAX)
        budget.steps_left -= _STEPS_PER_EVALUATION + cost
        if failure is not None:
            return f"CEL runtime error: {failure}"
        return value if isinstance(value, bool) else "CEL runtime error: the result is not a bool"


@lru_cache(maxsize=512)
def device_selector(expression: str) -> DeviceSelector:
    """Return the selector that all requests with this expression share."""
    return DeviceSelector(expression)
