"""Each plan for a Deployment is one step of its update."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest
from tests.support.orchestrator.controllers import Json, snapshot_of

from decube.controllers.deployment.controller import DeploymentController
from decube.controllers.deployment.replica_sets import (
    DESIRED_REPLICAS_ANNOTATION,
    MAX_REPLICAS_ANNOTATION,
    new_replica_set,
)
from decube.controllers.runtime.plan import CreateStep, ReconcilePlan, UpdateStep
from decube.kube.metadata import new_controller_reference
from decube.kube.workloads import REVISION_ANNOTATION
from decube.model.timestamps import rfc3339

NOW = datetime(2026, 1, 1, tzinfo=UTC)


def deployment(replicas: int = 10, image: str = "web:2", **spec: object) -> Json:
    rolling = {"maxSurge": 3, "maxUnavailable": 2}
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": "web", "namespace": "default", "uid": "d", "generation": 1},
        "spec": {
            "replicas": replicas,
            "selector": {"matchLabels": {"app": "web"}},
            "strategy": {"type": "RollingUpdate", "rollingUpdate": rolling},
            "revisionHistoryLimit": 1,
            "progressDeadlineSeconds": 600,
            "template": {
                "metadata": {"labels": {"app": "web"}},
                "spec": {"containers": [{"name": "web", "image": image}]},
            },
            **spec,
        },
    }


def replica_set(owner: Json, size: int, available: int, revision: int) -> Json:
    """Return the ReplicaSet of a Deployment's template."""
    item = new_replica_set(owner)
    desired = owner["spec"]["replicas"]
    numbers = {
        DESIRED_REPLICAS_ANNOTATION: f"{desired}",
        MAX_REPLICAS_ANNOTATION: f"{desired + 3}",
        REVISION_ANNOTATION: f"{revision}",
    }
    item["metadata"] |= {
        "uid": item["metadata"]["name"],
        "generation": 1,
        "creationTimestamp": f"2026-01-01T00:00:{revision:02}Z",
        "ownerReferences": [new_controller_reference(owner)],
        "annotations": numbers,
    }
    item["spec"]["replicas"] = size
    status = {"replicas": size, "readyReplicas": available, "availableReplicas": available}
    return {
        "apiVersion": "apps/v1",
        "kind": "ReplicaSet",
        **item,
        "status": {**status, "observedGeneration": 1},
    }


def sizes(plan: ReconcilePlan, *sets: Json) -> list[int]:
    """Return the sizes of ReplicaSets after a plan."""
    found = {item["metadata"]["name"]: item for item in sets}
    for step in plan.steps:
        if isinstance(step, UpdateStep) and step.name in found:
            found[step.name] = step.mutate(found[step.name])
    return [found[item["metadata"]["name"]]["spec"]["replicas"] for item in sets]


def plan(item: Json, *sets: Json, now: datetime = NOW) -> ReconcilePlan:
    return DeploymentController().plan(item, snapshot_of(now, item, *sets))


def status_after(found: ReconcilePlan, item: Json) -> Json:
    """Return the status that a plan writes."""
    changes = [step for step in found.steps if isinstance(step, UpdateStep) and step.subresource]
    return changes[-1].mutate(item)["status"]


def reason(status: Json) -> str:
    return next(
        condition["reason"]
        for condition in status["conditions"]
        if condition["type"] == "Progressing"
    )


def test_the_first_plan_creates_a_replica_set_with_all_pods() -> None:
    item = deployment()
    found = plan(item)
    (created,) = (step.obj for step in found.steps if isinstance(step, CreateStep))
    assert created["spec"]["replicas"] == 10
    assert created["metadata"]["annotations"] == {
        DESIRED_REPLICAS_ANNOTATION: "10",
        MAX_REPLICAS_ANNOTATION: "13",
        REVISION_ANNOTATION: "1",
    }
    assert len(found.steps) == 1, "a status would delay the pods"
    assert found.requeue_after_s, "no event follows a create that conflicts"


def test_the_first_status_tells_a_created_replica_set_from_an_adopted_one() -> None:
    item = deployment()
    (create,) = plan(item).steps
    stored = {"apiVersion": "apps/v1", "kind": "ReplicaSet", **create.obj}
    stored["metadata"] |= {"uid": "new", "generation": 1, "creationTimestamp": rfc3339(NOW)}
    assert reason(status_after(plan(item, stored), item)) == "NewReplicaSetCreated"
    del stored["metadata"]["ownerReferences"]
    assert reason(status_after(plan(item, stored), item)) == "FoundNewReplicaSet"


def test_a_new_deployment_reports_that_its_replica_set_was_rejected() -> None:
    item = deployment()
    found = DeploymentController().plan(item, snapshot_of(NOW, item, last_rejection="no quota"))
    assert reason(status_after(found, item)) == "ReplicaSetCreateError"


@pytest.mark.parametrize(
    ("old", "new", "after"),
    [
        pytest.param((10, 10), (0, 0), [10, 3], id="start as many as maxSurge allows"),
        pytest.param((10, 10), (3, 0), [8, 3], id="stop as many as maxUnavailable allows"),
        pytest.param((8, 8), (5, 0), [8, 5], id="wait for new pods that do not start"),
        pytest.param((8, 7), (5, 0), [8, 5], id="wait also if an old pod stops to work"),
        pytest.param((8, 8), (5, 5), [3, 5], id="stop old pods as new ones start"),
        pytest.param((8, 4), (5, 5), [3, 5], id="stop old pods that do not work as well"),
        pytest.param((8, 10), (5, 2), [6, 5], id="pods that are already terminating do not count"),
    ],
)
def test_an_update_goes_on_step_by_step(
    old: tuple[int, int], new: tuple[int, int], after: list[int]
) -> None:
    item = deployment()
    sets = replica_set(deployment(image="web:1"), *old, 1), replica_set(item, *new, 2)
    assert sizes(plan(item, *sets), *sets) == after


def test_a_new_size_during_an_update_is_distributed_in_proportion() -> None:
    before, item = deployment(), deployment(20)
    sets = replica_set(deployment(image="web:1"), 8, 8, 1), replica_set(before, 5, 0, 2)
    assert sizes(plan(item, *sets), *sets) == [14, 9]


def test_a_paused_update_only_takes_a_new_size() -> None:
    item = deployment(4, paused=True)
    old = replica_set(deployment(10, "web:1"), 10, 10, 1)
    found = plan(item, old)
    assert sizes(found, old) == [4]
    assert reason(status_after(found, item)) == "DeploymentPaused"


def test_an_old_template_gets_the_newest_revision() -> None:
    item = deployment(image="web:1")
    sets = replica_set(item, 0, 0, 1), replica_set(deployment(), 10, 10, 2)
    change = next(
        step for step in plan(item, *sets).steps if step.name == sets[0]["metadata"]["name"]
    )
    annotations = change.mutate(sets[0])["metadata"]["annotations"]
    assert annotations[REVISION_ANNOTATION] == "3"
    assert annotations["deployment.kubernetes.io/revision-history"] == "1"


def test_an_update_without_progress_fails_after_its_deadline() -> None:
    item = deployment()
    found = replica_set(item, 10, 8, 1)
    item["status"] = status_after(plan(item, found), item)
    assert plan(item, found).requeue_after_s == 601
    late = plan(item, found, now=NOW + timedelta(seconds=601))
    assert reason(status_after(late, item)) == "ProgressDeadlineExceeded"


def test_a_name_that_another_template_has_is_avoided() -> None:
    item = deployment()
    other = replica_set(item, 0, 0, 1)
    other["metadata"] |= {"ownerReferences": [], "labels": {}}
    item["status"] = status_after(plan(item, other), item)
    assert item["status"] == {"collisionCount": 1}
    assert any(isinstance(step, CreateStep) for step in plan(item, other).steps)


def test_a_complete_update_changes_nothing_and_removes_the_oldest_revision() -> None:
    item = deployment()
    sets = [replica_set(deployment(image=f"web:{n}"), 0, 0, n) for n in (4, 5)]
    sets.append(replica_set(item, 10, 10, 6))
    for _ in range(2):
        found = plan(item, *sets)
        for step in found.steps:
            if isinstance(step, UpdateStep) and step.subresource:
                item = step.mutate(item)
    assert [step.name for step in found.steps] == [sets[0]["metadata"]["name"]]
    assert not plan(item, *sets[1:]).steps


def test_a_terminating_replica_set_of_a_predecessor_is_a_collision() -> None:
    """A recreated Deployment had neither pods nor a status while a finalizer held that name."""
    item = deployment()
    namesake = replica_set(item, 0, 0, 1)
    namesake["metadata"] |= {"ownerReferences": [], "deletionTimestamp": rfc3339(NOW)}
    assert status_after(plan(item, namesake), item)["collisionCount"] == 1


@pytest.mark.parametrize(("generation", "starts"), [(1, True), (2, False)])
def test_recreate_waits_for_a_current_status(generation: int, *, starts: bool) -> None:
    """A status from before the old pods were created let both versions run at once."""
    old = replica_set(deployment(image="web:1"), 0, 0, 1)
    old["metadata"]["generation"] = generation
    steps = plan(deployment(strategy={"type": "Recreate"}), old).steps
    assert any(isinstance(step, CreateStep) for step in steps) == starts


def test_old_pods_stay_until_the_new_replica_set_exists() -> None:
    """Without a surge, the only pod was deleted although a quota rejected the new ReplicaSet."""
    strategy = {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}}
    item, old = deployment(1, strategy=strategy), replica_set(deployment(1, "web:1"), 1, 1, 1)
    assert sizes(plan(item, old), old) == [1]
    assert sizes(plan(item, old, replica_set(item, 0, 0, 2)), old) == [0]


def test_a_rejected_replica_set_is_no_revision_and_has_no_pods() -> None:
    """The Deployment named a missing revision, and reported unavailable pods."""
    item, old = deployment(), replica_set(deployment(image="web:1"), 10, 10, 1)
    item["metadata"]["annotations"] = {REVISION_ANNOTATION: "2"}
    snapshot = snapshot_of(NOW, item, old, last_rejection="no quota")
    update = DeploymentController().plan(item, snapshot).steps[-1]
    assert isinstance(update, UpdateStep)
    after = update.mutate(item)
    assert after["metadata"]["annotations"] == {REVISION_ANNOTATION: "1"}
    assert "unavailableReplicas" not in after["status"]


def deployment_with_memory(memory: str) -> Json:
    item = deployment()
    item["spec"]["template"]["spec"]["containers"][0]["resources"] = {"limits": {"memory": memory}}
    return item


@pytest.mark.parametrize(("memory", "rolls"), [("1Gi", False), ("1073741824", False), ("1G", True)])
@pytest.mark.parametrize("has_duplicate", [False, True])
def test_only_another_value_of_a_quantity_starts_a_rollout(
    memory: str, *, rolls: bool, has_duplicate: bool
) -> None:
    """Another notation did too, so earlier releases have left equal ReplicaSets."""
    sets = [replica_set(deployment_with_memory("1073741824"), 10, 10, 2)]
    sets += [replica_set(deployment_with_memory("1Gi"), 0, 0, 1)] * has_duplicate
    found = plan(deployment_with_memory(memory), *sets)
    assert any(step.kind.kind == "ReplicaSet" for step in found.steps) == rolls
