"""The list of all problems: what stands for what, and what it costs."""

from __future__ import annotations

from functools import partial

import pytest
from tests.support.cost import calls_on_loop
from tests.support.orchestrator.diagnosis import (
    Stored,
    crashed,
    evaluator_of,
    pod,
    stored,
    workload,
)

from decube.parts.orchestrator.model import kinds

WEB = workload(kinds.DEPLOYMENTS, "web")
REPLICAS = workload(kinds.REPLICA_SETS, "web", WEB)


async def check(objects: list[Stored], readable: str, expected: list[str]) -> None:
    async with evaluator_of(objects) as evaluator:
        problems = await evaluator.problems(lambda kind, *_: kind.resource in readable.split())
    assert [problem.kind for problem in problems] == expected


@pytest.mark.parametrize(
    ("readable", "expected"),
    [
        ("deployments replicasets pods", ["Deployment"]),
        ("replicasets pods", ["ReplicaSet"]),
        ("pods", ["Pod"]),
        ("deployments pods", ["Deployment", "Pod"]),
        ("", []),
    ],
)
async def test_only_a_readable_workload_stands_for_its_pods(
    readable: str, expected: list[str]
) -> None:
    await check([WEB, REPLICAS, pod("a", REPLICAS, **crashed())], readable, expected)


async def test_a_workload_does_not_stand_for_the_pods_of_a_namesake() -> None:
    namesake = stored(kinds.REPLICA_SETS, "web", metadata={"uid": "other"})
    await check([REPLICAS, pod("a", namesake, **crashed())], "replicasets pods", ["Pod"])


async def test_the_work_is_linear_in_services_and_workloads() -> None:
    """Each Service without pods decoded all workloads of its namespace."""

    async def calls(count: int) -> int:
        names = [f"app-{index}" for index in range(count)]
        objects = [
            *(workload(kinds.DEPLOYMENTS, name, desired=0) for name in names),
            *(stored(kinds.SERVICES, name, spec={"selector": {"app": name}}) for name in names),
        ]
        async with evaluator_of(objects) as evaluator:
            problems = partial(evaluator.problems, lambda *_: True)
            assert await problems() == []
            return await calls_on_loop(problems)

    assert await calls(100) < 5 * await calls(25)
