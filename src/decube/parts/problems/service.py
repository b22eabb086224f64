"""Merges the problems of all sources into the list that one user may see."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from decube.access.permissions import Attributes
from decube.kit.errors import Denied, Invalid, Unauthenticated
from decube.model.problems import ProblemList
from decube.parts.problems.evaluation import SharedEvaluation

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.access.guard import Guard
    from decube.access.users import User
    from decube.kit.clock import Clock
    from decube.serving.problem_source import ProblemSource

LIMIT_DEFAULT: Final = 100
LIMIT_MAX: Final = 1000


class Problems:
    """The problems of a server. Those of equal severity are in the order of `sources`."""

    def __init__(self, sources: Iterable[ProblemSource], guard: Guard, clock: Clock) -> None:
        self._guard = guard
        self._evaluations = {
            source: SharedEvaluation(source.name, source.find, source.interval_s, clock)
            for source in sources
        }

    async def list(self, user: User, limit: int = 0) -> ProblemList:
        """Return the first problems, and the totals. Raises `Invalid` and `Unavailable`."""
        if limit > LIMIT_MAX:
            raise Invalid(f"limit {limit} is not 1 to {LIMIT_MAX}", field="limit")
        visible = [source for source in self._evaluations if self._may_read(user, source)]
        results = await asyncio.gather(*(self._evaluations[key].problems() for key in visible))
        found = [
            (source.name, problem)
            for source, problems in zip(visible, results, strict=True)
            for problem in problems
        ]
        found.sort(key=lambda entry: entry[1].severity != "error")
        errors = sum(problem.severity == "error" for _, problem in found)
        first = found[: limit or LIMIT_DEFAULT]
        return ProblemList(
            problems=[replace(problem, source=name) for name, problem in first],
            errors=errors,
            warnings=len(found) - errors,
            hidden_sources=[source.name for source in self._evaluations if source not in visible],
        )

    async def close(self) -> None:
        """Cancel the running evaluations."""
        await asyncio.gather(*(evaluation.close() for evaluation in self._evaluations.values()))

    def _may_read(self, user: User, source: ProblemSource) -> bool:
        try:
            self._guard.check(user, Attributes(source.permission))
        except (Denied, Unauthenticated):
            return False
        return source.admits(user)
