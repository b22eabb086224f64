"""A quota's usage follows the objects of its namespace."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest
from tests.support.cost import longest_stall
from tests.support.orchestrator.controllers import Cluster, Json, cluster, snapshot_of

from decube.controllers.resource_quota import ResourceQuotaController
from decube.controllers.runtime.controller import ControllerContext
from decube.controllers.runtime.plan import ReconcilePlan
from decube.kit.clock import ManualClock
from decube.kube.kinds import PODS, RESOURCE_QUOTAS, SECRETS


def pod(name: str, memory: str, **spec: object) -> Json:
    container = {"name": "a", "image": "a", "resources": {"requests": {"memory": memory}}}
    return {"metadata": {"name": name}, "spec": {"containers": [container], **spec}}


async def until_used(running: Cluster, **expected: dict[str, str]) -> None:
    def used() -> Json:
        quotas = running.all(RESOURCE_QUOTAS)
        return {quota["metadata"]["name"]: quota["status"].get("used") for quota in quotas}

    await running.until(lambda: used() == expected, f"the usage {expected}")


async def test_equal_and_different_objects_are_added_up_by_scope() -> None:
    async with cluster() as running:
        for new in (
            pod("a", "1Gi"),
            pod("b", "1Gi"),
            pod("c", "1Gi", activeDeadlineSeconds=600),
            pod("d", "4Gi"),
        ):
            await running.create(PODS, new)
        await running.create(SECRETS, {"metadata": {"name": "a"}})
        for name, spec in (
            ("total", {"hard": {"memory": "9Gi", "secrets": "9"}}),
            ("batch", {"hard": {"pods": "9"}, "scopes": ["Terminating"]}),
        ):
            await running.create(RESOURCE_QUOTAS, {"metadata": {"name": name}, "spec": spec})
        await until_used(running, total={"memory": "7Gi", "secrets": "1"}, batch={"pods": "1"})
        for kind, name in ((SECRETS, "a"), (PODS, "a"), (PODS, "c")):
            await running.delete(kind, name)
        await until_used(running, total={"memory": "5Gi", "secrets": "0"}, batch={"pods": "0"})


async def test_a_resource_that_nothing_counts_has_no_usage() -> None:
    """A limit without effect, such as one for GPUs without `requests.`, looked unused."""
    counted = (
        "requests.a.io/gpu",
        "count/secrets",
        "a.storageclass.storage.k8s.io/requests.storage",
    )
    spec = {"hard": dict.fromkeys((*counted, "a.io/gpu", "limits.a.io/gpu"), "1")}
    async with cluster() as running:
        await running.create(RESOURCE_QUOTAS, {"metadata": {"name": "a"}, "spec": spec})
        await until_used(running, a=dict.fromkeys(counted, "0"))


async def test_a_quota_without_limits_settles() -> None:
    """Its status was recounted every five seconds, with a pause of its namespace's writes."""
    async with cluster() as running:
        quota: Json = await running.create(RESOURCE_QUOTAS, {"metadata": {"name": "a"}})
        snapshot = snapshot_of(datetime(2026, 1, 1, tzinfo=UTC))
        assert ResourceQuotaController(running.caches).plan(quota, snapshot) == ReconcilePlan()


@pytest.mark.parametrize(("second", "memory"), [(30, "1Gi"), (31, "0")])
async def test_a_stuck_pod_releases_its_quota_after_the_grace_period(
    second: int, memory: str
) -> None:
    stuck = {"apiVersion": "v1", "kind": "Pod", **pod("a", "1Gi")}
    stuck["metadata"] |= {
        "namespace": "default",
        "deletionTimestamp": "2026-01-01T00:00:00Z",
        "deletionGracePeriodSeconds": 30,
    }
    hard = {"memory": "9Gi", "count/pods": "9"}
    async with cluster() as running:
        quota: Json = await running.create(
            RESOURCE_QUOTAS, {"metadata": {"name": "a"}, "spec": {"hard": hard}}
        )
        quota["status"] = {"hard": hard, "used": {"memory": memory, "count/pods": "1"}}
        snapshot = snapshot_of(datetime(2026, 1, 1, second=second, tzinfo=UTC), stuck)
        assert not ResourceQuotaController(running.caches).plan(quota, snapshot).steps


async def test_the_first_count_of_many_pods_does_not_stall_the_server() -> None:
    pods = [
        {"apiVersion": "v1", "kind": "Pod", **pod(f"p{number}", "1Gi")} for number in range(500)
    ]
    for new in pods:
        new["metadata"]["namespace"] = "default"
    snapshot = snapshot_of(datetime(2026, 1, 1, tzinfo=UTC), *pods)
    async with cluster() as running:
        quota: Json = await running.create(RESOURCE_QUOTAS, {"metadata": {"name": "a"}})
    context = ControllerContext(running.registry, running.caches, ManualClock(), "test")
    reconcile = ResourceQuotaController(running.caches).reconcile
    assert await longest_stall(lambda: reconcile(quota, snapshot, context)) < 0.5
