"""Merging, limits and sharing of evaluations."""

from __future__ import annotations

import asyncio
from typing import Literal

import pytest

from decube.access.guard import OpenGuard
from decube.access.permissions import Permission
from decube.access.users import ANONYMOUS, OWNER, User
from decube.api.problems.service import LIMIT_MAX, PER_USER_EVALUATIONS_MAX, ProblemQuery, Problems
from decube.kit.clock import ManualClock
from decube.kit.errors import Invalid, Unavailable
from decube.model.problems import Problem
from decube.serving.problem_evaluation import WAIT_S
from decube.serving.problem_source import PerUserProblemSource, ProblemSource

ALL = ProblemQuery()
READ = Permission("list", "things")


def a_problem(name: str, severity: Literal["error", "warning"] = "error") -> Problem:
    return Problem(kind="A", resource="a", name=name, severity=severity, reason="B", message="c")


def source_of(*outcomes: Problem | Exception) -> ProblemSource:
    async def find() -> list[Problem]:
        if isinstance(outcomes[0], Exception):
            raise outcomes[0]
        return [outcome for outcome in outcomes if isinstance(outcome, Problem)]

    return ProblemSource(name="things", find=find, permission=READ)


async def test_the_limit_keeps_errors_and_the_totals() -> None:
    source = source_of(a_problem("a", "warning"), a_problem("b"), a_problem("c"))
    listed = await Problems([source], OpenGuard(), ManualClock()).list(OWNER, ProblemQuery(1))
    assert [(problem.name, problem.source) for problem in listed.problems] == [("b", "things")]
    assert (listed.errors, listed.warnings) == (2, 1)
    with pytest.raises(Invalid, match="limit 1001"):
        ProblemQuery(LIMIT_MAX + 1)


@pytest.mark.parametrize(
    ("error", "cause"),
    [(Unavailable("no quorum"), "no quorum"), (KeyError("secret"), "an internal error occurred")],
)
async def test_a_failing_source_is_a_problem_in_every_namespace(
    error: Exception, cause: str
) -> None:
    problems = Problems([source_of(error), source_of(a_problem("a"))], OpenGuard(), ManualClock())
    assert len((await problems.list(OWNER, ALL)).problems) == 2
    (failure,) = (await problems.list(OWNER, ProblemQuery(namespace="shop"))).problems
    assert (failure.reason, failure.message.endswith(cause)) == ("CheckFailed", True)


async def test_a_query_for_one_source_evaluates_no_other() -> None:
    calls = []

    async def find() -> list[Problem]:
        calls.append("other")
        return []

    other = ProblemSource(name="other", find=find, permission=READ)
    problems = Problems([other, source_of(a_problem("a"))], OpenGuard(), ManualClock())
    (problem,) = (await problems.list(OWNER, ProblemQuery(source="things"))).problems
    assert (problem.name, calls) == ("a", [])
    assert not (await problems.list(OWNER, ProblemQuery(source="absent"))).problems


async def test_a_hanging_source_delays_a_response_only_briefly() -> None:
    clock = ManualClock()
    hanging = ProblemSource(name="slow", find=asyncio.Future, permission=READ)
    problems = Problems([hanging], OpenGuard(), clock)
    listing = asyncio.create_task(problems.list(OWNER, ALL))
    while not clock.sleepers:  # noqa: ASYNC110 - only yields to the task
        await asyncio.sleep(0)
    await clock.advance(WAIT_S)
    assert [problem.reason for problem in (await listing).problems] == ["CheckFailed"]
    await problems.close()


async def test_a_users_result_is_shared_with_nobody_and_ends_with_the_roles() -> None:
    calls, version = [], 1

    async def find(user: User, _resource: str) -> list[Problem]:
        calls.append(user.name)
        return [a_problem(user.name)]

    source = PerUserProblemSource(name="objects", find=find, policy_version=lambda: version)
    problems, ann = Problems([source], OpenGuard(), ManualClock()), User(name="ann", method="token")
    for user in (OWNER, ann, ann):
        assert (await problems.list(user, ALL)).problems[0].name == user.name
    version = 2
    await problems.list(ann, ALL)
    assert calls == [OWNER.name, "ann", "ann"]
    assert (await problems.list(ANONYMOUS, ALL)).hidden_sources == ["objects"]


async def test_one_user_cannot_displace_the_results_of_others() -> None:
    calls = []

    async def find(user: User, _resource: str) -> list[Problem]:
        calls.append(user.name)
        return []

    source = PerUserProblemSource(name="objects", find=find, policy_version=lambda: 1)
    problems, ann = Problems([source], OpenGuard(), ManualClock()), User(name="ann", method="token")
    await problems.list(OWNER, ALL)
    for index in range(PER_USER_EVALUATIONS_MAX):
        await problems.list(ann, ProblemQuery(resource=str(index)))
    await problems.list(OWNER, ALL)
    assert calls.count(OWNER.name) == 1
