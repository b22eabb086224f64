"""Merges the problems of all sources into the list that one user may see."""

from __future__ import annotations

import asyncio
from collections import Counter
from dataclasses import dataclass
from functools import cache, partial
from typing import TYPE_CHECKING, Final, NamedTuple

from msgspec.structs import replace

from decube.access.permissions import Attributes
from decube.access.users import ANONYMOUS, tenant_of
from decube.kit.errors import Denied, Invalid, Unauthenticated
from decube.model.problems import ProblemList
from decube.serving.problem_evaluation import CHECK_FAILED, SharedEvaluation
from decube.serving.problem_source import PerUserProblemSource, ProblemSource

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Hashable, Iterable, Sequence

    from decube.access.guard import Guard
    from decube.access.users import User
    from decube.kit.clock import Clock
    from decube.model.problems import Problem
    from decube.serving.problem_source import AnyProblemSource

LIMIT_DEFAULT: Final = 100
LIMIT_MAX: Final = 1000
PER_USER_EVALUATIONS_MAX: Final = 128
_WATCH_INTERVAL_S: Final = 1.0
_HEARTBEAT_S: Final = 30.0


@dataclass(frozen=True, slots=True)
class ProblemQuery:
    """Which problems to list. Raises `Invalid`."""

    limit: int = 0
    resource: str = ""
    namespace: str = ""
    source: str = ""

    def __post_init__(self) -> None:
        """Validate the limit."""
        if self.limit > LIMIT_MAX:
            raise Invalid(f"limit {self.limit} is not 1 to {LIMIT_MAX}", field="limit")

    def selects(self, source: AnyProblemSource) -> bool:
        """Return whether a source has to be evaluated."""
        has_resource = isinstance(source, PerUserProblemSource) or self.resource in (
            "",
            *source.resources,
        )
        return has_resource and self.source in ("", source.name)

    def matches(self, problem: Problem) -> bool:
        """Return whether a problem is selected. A failed check concerns all objects."""
        resource = f"{problem.resource}.{problem.group}" if problem.group else problem.resource
        is_selected = self.resource in ("", resource) and self.namespace in ("", problem.namespace)
        return is_selected or problem.reason == CHECK_FAILED


class _EvaluationKey(NamedTuple):
    source: PerUserProblemSource
    user: User
    resource: str
    policy_version: Hashable
    """No result outlives the roles with which it was found."""


class Problems:
    """The problems of a server. Those of equal severity are in the order of `sources`."""

    def __init__(
        self,
        sources: Iterable[AnyProblemSource],
        guard: Guard,
        clock: Clock,
        always_on_guard: Guard | None = None,
    ) -> None:
        self._sources = tuple(sources)
        self._guard, self._always_on_guard = guard, always_on_guard or guard
        self._clock = clock
        self._shared = {
            source: SharedEvaluation(source.name, source.find, source.interval_s, clock)
            for source in self._sources
            if isinstance(source, ProblemSource)
        }
        self._per_user: dict[_EvaluationKey, SharedEvaluation] = {}
        """The least recently used is first."""

    async def list(self, user: User, query: ProblemQuery) -> ProblemList:
        """Return the first problems, and the totals. Raises `Unavailable`."""
        asked = [source for source in self._sources if query.selects(source)]
        visible = [source for source in asked if self._may_read(user, source)]
        results = await asyncio.gather(
            *(self._problems_of(source, user, query.resource) for source in visible)
        )
        found = [
            (source.name, problem)
            for source, problems in zip(visible, results, strict=True)
            for problem in self._readable(user, source, filter(query.matches, problems))
        ]
        found.sort(key=lambda entry: entry[1].severity != "error")
        errors = sum(problem.severity == "error" for _, problem in found)
        first = found[: query.limit or LIMIT_DEFAULT]
        return ProblemList(
            problems=[replace(problem, source=name) for name, problem in first],
            errors=errors,
            warnings=len(found) - errors,
            hidden_sources=[source.name for source in asked if source not in visible],
        )

    async def watch(self, user: User, query: ProblemQuery) -> AsyncGenerator[ProblemList]:
        """Yield the list at once, after each change, and as a heartbeat."""
        sent, sent_s = None, 0.0
        while True:
            current, now_s = await self.list(user, query), self._clock.monotonic_s()
            if current != sent or now_s - sent_s >= _HEARTBEAT_S:
                yield current
                sent, sent_s = current, now_s
            await self._clock.sleep(_WATCH_INTERVAL_S)

    async def close(self) -> None:
        """Cancel the running evaluations."""
        evaluations = (*self._shared.values(), *self._per_user.values())
        await asyncio.gather(*(evaluation.close() for evaluation in evaluations))

    async def _problems_of(
        self, source: AnyProblemSource, user: User, resource: str
    ) -> Sequence[Problem]:
        if isinstance(source, ProblemSource):
            return await self._shared[source].problems()
        key = _EvaluationKey(source, user, resource, source.policy_version())
        evaluation = self._per_user.pop(key, None) or SharedEvaluation(
            source.name, partial(source.find, user, resource), source.interval_s, self._clock
        )
        self._per_user[key] = evaluation
        if len(self._per_user) > PER_USER_EVALUATIONS_MAX:
            await self._evict_evaluation()
        return await evaluation.problems()

    async def _evict_evaluation(self) -> None:
        """Drop the oldest of the tenant with the most, so that nobody displaces the others."""
        tenants = {key: tenant_of(key.user.name) for key in self._per_user}
        counts = Counter(tenants.values())
        await self._per_user.pop(max(tenants, key=lambda key: counts[tenants[key]])).close()

    def _may_read(self, user: User, source: AnyProblemSource) -> bool:
        if isinstance(source, PerUserProblemSource):
            return user != ANONYMOUS
        is_partly = source.is_namespaced and self._guard.allows_any_object(user, source.permission)
        return (is_partly or self._allows(user, source, "")) and source.admits(user)

    def _readable(
        self, user: User, source: AnyProblemSource, problems: Iterable[Problem]
    ) -> Iterable[Problem]:
        if isinstance(source, PerUserProblemSource) or not source.is_namespaced:
            return problems
        allows = cache(partial(self._allows, user, source))
        return (problem for problem in problems if allows(problem.namespace))

    def _allows(self, user: User, source: ProblemSource, namespace: str) -> bool:
        guard = self._always_on_guard if source.needs_roles else self._guard
        try:
            guard.check(user, Attributes(source.permission, namespace))
        except Denied, Unauthenticated:
            return False
        return True
