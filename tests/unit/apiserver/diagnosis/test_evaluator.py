"""The list of all problems: what stands for what, and what it costs."""

from __future__ import annotations

import asyncio
from functools import partial

import pytest
from tests.support.cost import calls_on_loop
from tests.support.orchestrator.diagnosis import (
    Stored,
    crashed,
    evaluator_of,
    pod,
    stored,
    warning,
    workload,
)

from decube.apiserver.diagnosis.rules import RULES
from decube.apiserver.diagnosis.services import INGRESSES
from decube.kube import kinds

WEB = workload(kinds.DEPLOYMENTS, "web")
REPLICAS = workload(kinds.REPLICA_SETS, "web", WEB)


async def check(objects: list[Stored], readable: str, expected: list[str]) -> None:
    async with evaluator_of(objects) as evaluator:
        problems = await evaluator.list_problems(lambda kind, *_: kind.resource in readable.split())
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
            problems = partial(evaluator.list_problems, lambda *_: True)
            assert await problems() == []
            return await calls_on_loop(problems)

    assert await calls(100) < 5 * await calls(25)


async def test_the_list_of_one_kind_has_the_objects_that_a_workload_stands_for() -> None:
    async with evaluator_of([WEB, REPLICAS, pod("a", REPLICAS, **crashed())]) as evaluator:
        problems = await evaluator.list_problems(lambda *_: True, kinds.PODS)
    assert [problem.subject for problem in problems] == ["Pod default/a"]


async def test_a_healthy_object_is_evaluated_once(monkeypatch: pytest.MonkeyPatch) -> None:
    evaluated: list[object] = []
    monkeypatch.setitem(RULES, kinds.DEPLOYMENTS, lambda _, obj: evaluated.append(obj))
    async with evaluator_of([WEB]) as evaluator:
        await evaluator.diagnose(kinds.DEPLOYMENTS, "default", "web", lambda *_: True)
    assert len(evaluated) == 1


async def test_lists_are_evaluated_one_after_the_other() -> None:
    askers: list[str] = []

    def may_read(user: str, *_: object) -> bool:
        askers.append(user)
        return True

    async with evaluator_of([WEB, REPLICAS, pod("a", REPLICAS, **crashed())]) as evaluator:
        await evaluator.list_problems(lambda *_: True)  # It loads the caches.
        await asyncio.gather(*(evaluator.list_problems(partial(may_read, user)) for user in "ab"))
    assert askers == sorted(askers)


async def test_nothing_is_indexed_for_a_user_without_permissions() -> None:
    events = [warning(WEB, "FailedCreate", str(index)) for index in range(100)]

    async def calls(objects: list[Stored]) -> int:
        async with evaluator_of(objects) as evaluator:
            problems = partial(evaluator.list_problems, lambda *_: False)
            await problems()
            return await calls_on_loop(problems)

    assert await calls([WEB, *events]) - await calls([WEB, events[0]]) < 2 * len(events)


async def test_an_unreadable_object_is_not_reported_as_missing() -> None:
    backend = {"service": {"name": "web", "port": {"number": 80}}}
    ingress = stored(INGRESSES, "web", spec={"defaultBackend": backend})
    async with evaluator_of([ingress], unreadable=[kinds.SERVICES.key("default", "web")]) as found:
        for kind in (INGRESSES, kinds.SERVICES):
            root = (await found.diagnose(kind, "default", "web", lambda *_: True)).causes[-1]
            assert (root.kind, root.reason) == ("Service", "Unreadable")
