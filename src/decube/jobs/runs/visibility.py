"""What an executor may learn of a run. No I/O."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.jobs.namespaces import namespace_of
from decube.kit.errors import NotFound

if TYPE_CHECKING:
    from decube.jobs.runs.types import Run


def require_visible_to(executor: str, run: Run) -> None:
    """Raise the `NotFound` of an unknown id for a team's run that an executor never had."""
    executors = {run.status.executor, *(attempt.executor for attempt in run.status.attempts)}
    if namespace_of(run.spec.job) and executor not in executors:
        raise NotFound(f"run {run.metadata.name} not found")
