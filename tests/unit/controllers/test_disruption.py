"""Whose replicas a PodDisruptionBudget expects, and the end of a disruption that never came."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest
from tests.support.orchestrator.controllers import Json, cluster, snapshot_of

from decube.controllers.disruption import DisruptionController, StalePodDisruptionController
from decube.controllers.runtime.plan import UpdateStep
from decube.kube.conditions import find_condition
from decube.kube.kinds import PODS
from decube.kube.metadata import new_controller_reference

NOW = datetime(2026, 1, 1, 0, 1, tzinfo=UTC)
DISRUPTION = {
    "type": "DisruptionTarget",
    "status": "True",
    "reason": "PreemptionByScheduler",
    "lastTransitionTime": "2020-01-01T00:00:00Z",
}


def new_object(api_version: str, kind: str, owner: Json = None, **spec: object) -> Json:
    owners = [new_controller_reference(owner)] if owner else []
    metadata = {"name": "a", "namespace": "default", "uid": kind, "ownerReferences": owners}
    metadata |= {"generation": 1, "resourceVersion": "1"}
    return {"apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": spec}


def new_pod(owner: Json = None) -> Json:
    return new_object("v1", "Pod", owner, containers=[{"name": "a", "image": "a"}])


def budget_status(*objects: Json, **old_status: object) -> Json:
    budget = new_object("policy/v1", "PodDisruptionBudget", selector={}, maxUnavailable=1)
    budget["status"] = old_status
    (update,) = DisruptionController().plan(budget, snapshot_of(NOW, budget, *objects)).steps
    assert isinstance(update, UpdateStep)
    return update.mutate(budget)["status"]


@pytest.mark.parametrize(("kind", "expected"), [("ReplicaSet", 1), ("StatefulSet", 3)])
def test_only_a_replica_set_has_the_scale_of_its_deployment(kind: str, expected: int) -> None:
    """All pods of a StatefulSet could be evicted if its operator's Deployment owned it."""
    deployment = new_object("apps/v1", "Deployment", replicas=1)
    workload = new_object("apps/v1", kind, deployment, replicas=3)
    assert budget_status(deployment, workload, new_pod(workload))["expectedPods"] == expected


@pytest.mark.parametrize("kind", ["Deployment", "deployment"])
def test_any_owner_with_a_scale_counts(kind: str) -> None:
    """The pods that a Deployment owned directly could not be evicted."""
    deployment = new_object("apps/v1", "Deployment", replicas=4)
    assert budget_status(deployment, new_pod(deployment | {"kind": kind}))["expectedPods"] == 4


def test_a_budget_keeps_the_conditions_of_others() -> None:
    """They were removed."""
    own = {"type": "Audited", "status": "True"}
    assert own in budget_status(conditions=[own])["conditions"]


async def test_a_pod_that_was_not_deleted_stops_being_a_disruption_target() -> None:
    """It kept the condition, so a Job's `podFailurePolicy` could ignore its later failure."""
    async with cluster() as it:
        it.status = lambda _: None
        await it.create(PODS, {"metadata": {"name": "a"}, "spec": new_pod()["spec"]})
        status = {"phase": "Running", "conditions": [DISRUPTION]}
        await it.change(PODS, "a", lambda pod: pod.update(status=status), "status")

        def condition() -> Json:
            return find_condition(it.all(PODS)[0]["status"]["conditions"], "DisruptionTarget")

        await it.until(lambda: condition()["status"] == "False", "the condition is reset")
        assert condition()["observedGeneration"] == 1


@pytest.mark.parametrize(
    ("metadata", "phase", "condition", "requeue_after_s"),
    [
        ({}, "Running", {"lastTransitionTime": "2026-01-01T00:00:30Z"}, 90),
        ({}, "Running", {"reason": "TerminationByKubelet"}, None),
        ({}, "Failed", {}, None),
        ({"deletionTimestamp": "2020-01-01T00:00:00Z"}, "Running", {}, None),
    ],
)
def test_a_disruption_that_is_recent_or_real_stays(
    metadata: Json, phase: str, condition: Json, requeue_after_s: int | None
) -> None:
    pod = new_pod() | {"status": {"phase": phase, "conditions": [DISRUPTION | condition]}}
    pod["metadata"] |= metadata
    plan = StalePodDisruptionController().plan(pod, snapshot_of(NOW))
    assert (plan.steps, plan.requeue_after_s) == ([], requeue_after_s)
