"""Deployments replace their pods step by step."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.controllers import Cluster, cluster

from decube.kube.kinds import DEPLOYMENTS, PODS, REPLICA_SETS, built_in_kind
from decube.kube.pods import is_active, is_ready

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.kube.metadata import Object


@pytest.fixture
async def running() -> AsyncIterator[Cluster]:
    async with cluster() as found:
        yield found


def deployment(replicas: int, **spec: object) -> Object:
    return {
        "metadata": {"name": "web"},
        "spec": {
            "replicas": replicas,
            "selector": {"matchLabels": {"app": "web"}},
            "template": {
                "metadata": {"labels": {"app": "web"}},
                "spec": {"containers": [{"name": "web", "image": "web:1"}]},
            },
            **spec,
        },
    }


def use_image(item: Object, image: str) -> None:
    item["spec"]["template"]["spec"]["containers"][0]["image"] = image


def is_rolled_out(running: Cluster, generation: int) -> bool:
    """Return what `kubectl rollout status` waits for."""
    (item,) = running.all(DEPLOYMENTS)
    status, desired = item.get("status", {}), item["spec"]["replicas"]
    return status.get("observedGeneration", 0) >= generation and all(
        status.get(name, 0) == desired
        for name in ("replicas", "updatedReplicas", "availableReplicas")
    )


async def test_an_update_keeps_enough_pods_and_can_be_undone(running: Cluster) -> None:
    made = await running.create(DEPLOYMENTS, deployment(8))
    await running.until(lambda: is_rolled_out(running, 1), "the first pods run")
    numbers = []

    def is_updated() -> bool:
        # As in Kubernetes, `maxSurge` limits the replicas: a new pod can precede a deletion.
        replicas = sum(item["spec"]["replicas"] for item in running.all(REPLICA_SETS))
        pods = [pod for pod in running.all(PODS) if is_active(pod)]
        numbers.append((replicas, sum(map(is_ready, pods))))
        return is_rolled_out(running, 2)

    await running.change(DEPLOYMENTS, "web", lambda item: use_image(item, "web:2"))
    await running.until(is_updated, "the new pods run")
    assert max(total for total, _ in numbers) <= 10
    assert min(ready for _, ready in numbers) >= 6
    await running.change(DEPLOYMENTS, "web", lambda item: item.update(spec=made["spec"]))
    await running.until(lambda: is_rolled_out(running, 3), "the old template is back")
    revisions = {
        item["metadata"]["annotations"]["deployment.kubernetes.io/revision"]: item["spec"][
            "replicas"
        ]
        for item in running.all(REPLICA_SETS)
    }
    assert revisions == {"2": 0, "3": 8}
    found = await running.get(DEPLOYMENTS, "web")
    assert found["metadata"]["annotations"]["deployment.kubernetes.io/revision"] == "3"
    await running.until_settled()


async def test_recreate_starts_no_pod_before_the_old_ones_have_ended(running: Cluster) -> None:
    await running.create(DEPLOYMENTS, deployment(3, strategy={"type": "Recreate"}))
    await running.until(lambda: is_rolled_out(running, 1), "the first pods run")

    def is_updated() -> bool:
        images = {pod["spec"]["containers"][0]["image"] for pod in running.all(PODS)}
        assert len(images) <= 1
        return is_rolled_out(running, 2)

    await running.change(DEPLOYMENTS, "web", lambda item: use_image(item, "web:2"))
    await running.until(is_updated, "the new pods run")


async def test_controllers_that_restart_during_an_update_create_nothing_twice(
    running: Cluster,
) -> None:
    """New controllers do not know what former ones wrote just before."""
    await running.create(DEPLOYMENTS, deployment(20))
    totals = []
    for number in range(2, 12):
        totals.append(sum(map(is_active, running.all(PODS))))
        await running.change(DEPLOYMENTS, "web", partial(use_image, image=f"web:{number}"))
        await running.restart()
        await running.until(lambda: running.all(PODS), "there are pods")
    await running.until(lambda: is_rolled_out(running, 11), "the last template runs")
    await running.until_settled()
    assert max(totals) <= 25
    assert len(running.all(PODS)) == 20


async def test_events_say_what_controllers_did(running: Cluster) -> None:
    events = built_in_kind("v1", "Event")
    running.all(events)
    await running.create(DEPLOYMENTS, deployment(2))
    await running.until(lambda: is_rolled_out(running, 1), "the pods run")
    (name,) = (item["metadata"]["name"] for item in running.all(REPLICA_SETS))
    desired = {f"Scaled up replica set {name} from 0 to 2"}
    desired |= {f"Created pod: {pod['metadata']['name']}" for pod in running.all(PODS)}
    await running.until(
        lambda: desired <= {event["message"] for event in running.all(events)}, "the events"
    )
