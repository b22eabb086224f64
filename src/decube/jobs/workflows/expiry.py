"""Finds the approvals that have expired before any step used them. No I/O.

An approval is used once a step that it guards has left the queue. From then on it holds for the
rest of the run, so that no release stops halfway. Steps that a retry reuses do not count.
"""

from __future__ import annotations

from datetime import datetime
from typing import TYPE_CHECKING

from decube.jobs.workflows.gates import nested_approvals

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from decube.jobs.runs.types import StepRun, StepStatus
    from decube.jobs.types import Step
    from decube.jobs.workflows.gates import Gates


class ApprovalExpiry:
    """The expiry of a run's approvals. `started` has the active children that left the queue."""

    def __init__(
        self,
        run_id: str,
        gates: Gates,
        statuses: Mapping[str, StepStatus],
        started: frozenset[str],
        now: datetime,
    ) -> None:
        self._run_id = run_id
        self._gates = gates
        self._statuses = statuses
        self._started = started
        self._now = now

    def lapsed_gates(self, step: Step) -> list[str]:
        """Return the gates of a step that are not valid now, and that no step has used in time."""
        return [
            gate
            for gate in (self._gates.before(step) if step.approval is None else ())
            if self._has_expired(gate) or not self._gates.is_open(gate)
            if not self._is_used(gate)
        ]

    def delays_s(self) -> Iterator[float]:
        """Yield the time that is left to each valid approval."""
        for gate in self._gates.names:
            if (end := _end_of(self._statuses[gate])) is not None and end > self._now:
                yield (end - self._now).total_seconds()

    def _has_expired(self, gate: str) -> bool:
        end = _end_of(self._statuses[gate])
        return end is not None and self._now >= end

    def _is_used(self, gate: str) -> bool:
        behind = (self._statuses[name] for name in self._gates.behind(gate))
        return any(self._has_started(entry) for status in behind for entry in status.runs)

    def _has_started(self, entry: StepRun) -> bool:
        is_reused = entry.id < self._run_id  # ids grow with the time
        return not is_reused and (entry.has_started or entry.id in self._started)


def _end_of(status: StepStatus) -> datetime | None:
    nested = nested_approvals(status)
    if nested is not None and not nested.is_final:
        return None  # its own steps have used it
    end = (nested or status).valid_until
    return datetime.fromisoformat(end) if end else None
