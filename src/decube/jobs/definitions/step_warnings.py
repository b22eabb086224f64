"""Finds what is valid in a workflow, but probably not what its author wants. No I/O."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.jobs.definitions.step_messages import references_in
from decube.jobs.definitions.steps import (
    ancestors_of,
    in_execution_order,
    paired_step,
    parameter_types_of,
    values_declared_by,
    waits_for_success,
)

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from decube.jobs.types import JobSpec, Step


def message_warnings(spec: JobSpec) -> Iterator[str]:
    """Yield a warning for each reference in the message of an approval that will stay text."""
    steps, parameters = {step.name: step for step in spec.steps}, parameter_types_of(spec)
    for step in spec.steps:
        references = references_in(step.approval.message) if step.approval else ()
        earlier = ancestors_of(in_execution_order(spec.steps))[step.name] if references else set()
        for reference in dict.fromkeys(references):
            source = steps[reference.step] if reference.step in earlier else None
            if source is None:
                is_known = not reference.step and reference.name in parameters
            else:  # The outputs of a job can change.
                is_known = bool(source.job) or reference.name in values_declared_by(source, {})
            if not is_known:
                yield (
                    f"the message of approval {step.name} shows {reference} as it is written: that "
                    "is neither a plain parameter nor an output of an earlier step"
                )


def step_warnings(steps: Sequence[Step]) -> Iterator[str]:
    """Yield a warning for each approval that guards nothing, and each rollback that ignores one."""
    approvals = [step.name for step in steps if step.approval is not None]
    if not approvals:
        return
    ordered = in_execution_order(steps)
    ancestors = ancestors_of(ordered)
    executed = [step for step in ordered if step.approval is None]
    guarded: set[str] = set()
    for approval in approvals:
        behind = {
            step.name
            for step in executed
            if approval in ancestors[step.name] and waits_for_success(step, approval)
        }
        guarded |= behind
        if not behind:
            yield (
                f"approval {approval} guards nothing: no step of this job waits until it is given. "
                f"Add `needs: [{approval}]` to those that should"
            )
    unguarded = [
        step.name for step in executed if step.when == "success" and step.name not in guarded
    ]
    for step in steps:
        may_undo = step.when == "failure" and step.undoes != ()
        if may_undo and guarded and unguarded and not (step.needs or paired_step(step)):
            yield (
                f"step {step.name} has no needs, so it also runs if step {unguarded[0]} fails and "
                "nothing was approved. If it is a rollback, let it need the steps that it undoes; "
                "if it is an alarm, give it `undoes: []`"
            )
