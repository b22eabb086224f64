"""What an approver decides on: the outputs before an approval, and its message. No I/O."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from decube.jobs.definitions.step_messages import substitute
from decube.jobs.definitions.steps import ancestors_of, limits_of, values_declared_by
from decube.jobs.runs.types import StepStatus

if TYPE_CHECKING:
    from decube.jobs.definitions.step_messages import Reference
    from decube.jobs.runs.types import Run

_VALUE_LENGTH_MAX: Final = 500
_UNSET: Final = "(not set)"


class ShownOutput(msgspec.Struct, frozen=True):
    """A value of an earlier step. `key` is the machine or the item, if the step has several."""

    step: str
    key: str
    name: str
    value: str


class ApprovalSubject:
    """The subject of the approval `name`, which is known once that has started.

    `has_all_outputs` is false if the run had no room to record some of `outputs`.
    """

    def __init__(self, run: Run, name: str) -> None:
        self._spec = spec = run.spec
        statuses = {status.name: status for status in run.status.steps}
        has_started = bool(statuses.get(name, StepStatus(name)).started_at)
        earlier = ancestors_of(spec.steps)[name] if has_started else set()
        self._declared: dict[str, tuple[str, ...]] = {}
        self.outputs: list[ShownOutput] = []
        self.has_all_outputs = True
        for step in (step for step in spec.steps if step.name in earlier):
            status, has_keys = statuses[step.name], limits_of(step) is not None
            declared = self._declared[step.name] = values_declared_by(step, spec.step_jobs)
            self._add(step.name, "", status.values or {})
            for entry in status.runs:
                values = entry.outputs | entry.shown
                self._add(step.name, entry.key if has_keys else "", values)
                self.has_all_outputs &= entry.state != "SUCCEEDED" or values.keys() >= {*declared}

    def message(self, template: str) -> str:
        """Return a message with the values that it names."""
        return substitute(template, self._value_of)

    def _add(self, step: str, key: str, values: dict[str, str]) -> None:
        self.outputs += (
            ShownOutput(step, key, name, _shortened(value)) for name, value in values.items()
        )

    def _value_of(self, reference: Reference) -> str | None:
        step, name = reference
        if not step:
            unset = _UNSET if name in self._spec.parameter_types else None
            value = self._spec.arguments.get(name, unset)
            return value and _shortened(value)
        if name not in self._declared.get(step, ()):
            return None
        values = [
            f"{output.key}: {output.value}" if output.key else output.value
            for output in self.outputs
            if (output.step, output.name) == reference
        ]
        return _shortened(", ".join(values)) if values else _UNSET


def _shortened(value: str) -> str:
    return value if len(value) <= _VALUE_LENGTH_MAX else f"{value[: _VALUE_LENGTH_MAX - 3]}..."
