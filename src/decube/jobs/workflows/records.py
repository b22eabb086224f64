"""What a workflow records of its finished children, and the result of a step. No I/O.

The run is rewritten whenever a child ends, so everything in its status has a limit.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

import msgspec
from msgspec.structs import replace

from decube.jobs.definitions.steps import limits_of
from decube.jobs.file_names import selects
from decube.jobs.runs.index import FINISHED_STATES
from decube.jobs.runs.types import StepRun
from decube.jobs.workflows.conditions import FAILED_STATES, shortened
from decube.jobs.workflows.gates import gates_of
from decube.jobs.workflows.inputs import used_products
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.jobs.runs.types import Run, StepState
    from decube.jobs.types import Step
    from decube.jobs.workflows.gates import Gates

STEP_RUNS_MAX: Final = 1000
PASSED_BYTES_MAX: Final = 256 << 10
_SHOWN_BYTES_MAX: Final = 64 << 10
"""The outputs that only approvers see. Further ones are left out, which fails no step."""
_MASK: Final = "***"


class Recorder:
    """Turns the finished children of a run into records, and counts their size."""

    def __init__(self, run: Run, gates: Gates) -> None:
        self._steps = run.spec.steps
        self._gates = gates
        entries = [entry for status in run.status.steps for entry in status.runs]
        self._passed_bytes = sum(len(entry.item.encode()) + _size_of(entry) for entry in entries)
        self._shown_bytes = sum(_shown_size_of(entry.shown) for entry in entries)

    def reserve(self, size_bytes: int) -> None:
        """Make room for something that steps pass on. Raises `Invalid`."""
        if self._passed_bytes + size_bytes > PASSED_BYTES_MAX:
            raise Invalid(
                f"the steps pass on over {PASSED_BYTES_MAX} bytes of values and file names"
            )
        self._passed_bytes += size_bytes

    def record(self, child: Run, item: str) -> StepRun:
        """Return the result of a child, with the values and files that later steps use."""
        status, used = child.status, used_products(child.spec.step, self._steps)
        masked = sorted(used.values & _masked_outputs(child))
        kept = (used.values | used.named).difference(masked)
        entry = StepRun(
            id=child.metadata.name,
            state=cast("StepState", status.state) if status.state in FINISHED_STATES else "LOST",
            executor=child.spec.executor or status.executor,
            attempt=status.attempt,
            started_at=status.started_at,
            finished_at=status.finished_at,
            exit_code=status.exit_code,
            reason=shortened(status.reason),
            outputs={name: value for name, value in status.outputs.items() if name in kept},
            files=tuple(
                file
                for file in status.files
                if any(selects(pattern, file.name) for pattern in used.files)
            ),
            approvals=gates_of(child).summary() if child.spec.is_workflow else None,
            item=item,
        )
        if masked and entry.state == "SUCCEEDED":
            reason = (
                f"its output {masked[0]} contains a secret, so later steps would get {_MASK} in "
                "its place: leave the secret out, or pass a file"
            )
            entry = replace(entry, state="FAILED", exit_code=None, reason=shortened(reason))
        try:
            self.reserve(_size_of(entry))
        except Invalid as error:
            return replace(entry, state="FAILED", reason=error.message, outputs={}, files=())
        return replace(entry, shown=self._shown_outputs(child, entry))

    def _shown_outputs(self, child: Run, entry: StepRun) -> dict[str, str]:
        """Return the declared outputs that only a later approval needs, if they have room."""
        approvals = (step.name for step in self._steps if step.approval is not None)
        if not any(child.spec.step in self._gates.ancestors[name] for name in approvals):
            return {}
        shown = {
            name: shortened(child.status.outputs[name])
            for name in child.spec.task.outputs
            if name in child.status.outputs and name not in entry.outputs
        }
        if self._shown_bytes + _shown_size_of(shown) > _SHOWN_BYTES_MAX:
            return {}
        self._shown_bytes += _shown_size_of(shown)
        return shown


def result_of(step: Step, runs: Sequence[StepRun]) -> tuple[StepState, str]:
    """Return the state and the reason of a step whose runs have all ended."""
    if (limits := limits_of(step)) is None:
        return runs[0].state, _failure_reason(runs[0])
    failed = [entry for entry in runs if entry.state in FAILED_STATES]
    if not failed:
        return "SUCCEEDED", "" if runs else "its list has no items"
    first = ": ".join(filter(None, (failed[0].key, _failure_reason(failed[0]))))
    is_tolerated = len(failed) <= limits.failures_max and len(failed) < len(runs)
    reason = f"{len(failed)} of {len(runs)} {units_of(step)} failed ({first})"
    return "SUCCEEDED" if is_tolerated else "FAILED", reason


def units_of(step: Step) -> str:
    """Return what a step with several runs has one for."""
    return "machines" if step.for_each is None else "items"


def _masked_outputs(child: Run) -> set[str]:
    """Return the outputs in which a secret was masked. Older releases do not say which."""
    status = child.status
    if status.masked_outputs is not None:
        return set(status.masked_outputs)
    suspects = status.outputs.items() if child.spec.secret_names else ()
    return {name for name, value in suspects if _MASK in value}


def _failure_reason(entry: StepRun) -> str:
    return entry.reason or (f"exit code {entry.exit_code}" if entry.exit_code else "")


def _size_of(entry: StepRun) -> int:
    has_products = entry.outputs or entry.files
    return len(msgspec.json.encode((entry.outputs, entry.files))) if has_products else 0


def _shown_size_of(shown: dict[str, str]) -> int:
    return len(msgspec.json.encode(shown)) if shown else 0
