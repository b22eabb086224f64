"""Bounds the work of a scheduling attempt, which shares its thread with the API."""

from __future__ import annotations

from dataclasses import dataclass


class OutOfSteps(Exception):
    """A search or a scheduling attempt has used up its work."""


@dataclass(slots=True)
class WorkBudget:
    """The work that is left for one scheduling attempt, in steps of a few microseconds."""

    steps_left: int

    def require_steps_left(self) -> None:
        """Raise `OutOfSteps` unless more work may begin."""
        if self.steps_left <= 0:
            raise OutOfSteps
