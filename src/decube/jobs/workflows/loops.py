"""Finds the items of a loop when its step starts. No I/O."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.jobs.definitions.step_items import parse_items, validate_items
from decube.jobs.workflows.conditions import values_of
from decube.jobs.workflows.records import STEP_RUNS_MAX
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from decube.jobs.runs.types import StepStatus
    from decube.jobs.types import ForEach


def select_items(
    name: str, loop: ForEach, arguments: Mapping[str, str], statuses: Mapping[str, StepStatus]
) -> Sequence[str]:
    """Return the items of the step `name`. Raises `Invalid` if their list is missing or invalid."""
    items: Sequence[str] = loop.items
    if loop.items_of:
        items = [entry.item for entry in statuses[loop.items_of].runs if entry.has_started]
    elif loop.parameter:
        if loop.parameter not in arguments:
            raise Invalid(f"the run has no argument {loop.parameter}, which lists its items")
        items = _items_in(f"parameter {loop.parameter}", [arguments[loop.parameter]], loop)
    elif loop.step:
        source = statuses[loop.step]
        lists = [text for _, text in values_of(source, loop.value)]
        if not lists and not source.is_empty_loop:
            raise Invalid(f"step {loop.step} produced no value {loop.value}, which lists its items")
        items = _items_in(f"{loop.value} of step {loop.step}", lists, loop)
    total = len(items) + sum(len(other.runs) for other in statuses.values() if other.name != name)
    if total > STEP_RUNS_MAX:
        raise Invalid(
            f"with its {len(items)} items, all steps need {total} runs: a workflow can have "
            f"{STEP_RUNS_MAX}"
        )
    return items


def _items_in(subject: str, lists: Sequence[str], loop: ForEach) -> list[str]:
    items = [item for text in lists for item in parse_items(subject, text, loop.separator)]
    validate_items(subject, items)
    return items
