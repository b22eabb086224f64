"""Plans allocate the devices of DRA drivers, as the cluster would."""

from __future__ import annotations

import asyncio

import pytest
from tests.support.orchestrator.devices import new_object, new_slice, new_template
from tests.support.plan_clusters import NOW, Object, new_cluster, workload

from decube.plans.process import run_sandbox
from decube.plans.types import (
    AddMachines,
    Apply,
    Change,
    Delete,
    Drain,
    LoseMachine,
    PlanRequest,
    Report,
)


def training(replicas: int, **spec: object) -> Object:
    deployment = workload("training", replicas)
    claims = [{"name": "gpu", "resourceClaimTemplateName": "one"}]
    deployment["spec"]["template"]["spec"] |= {"resourceClaims": claims, **spec}
    return deployment


@pytest.fixture(scope="module")
def cluster() -> list[bytes]:
    """Of two nodes, one has two devices. One of them is in use."""
    devices = [new_object("DeviceClass", "gpu", {}), new_slice("new-1", "x", "y")]
    return new_cluster(2, [*devices, new_template("one"), training(1)])


def plan(objects: list[bytes], *changes: Change | Object) -> Report:
    made = [Apply(manifest=change) if isinstance(change, dict) else change for change in changes]
    return asyncio.run(run_sandbox(PlanRequest(changes=made, now=NOW), objects))


def test_replicas_are_planned_onto_the_devices_that_exist(cluster: list[bytes]) -> None:
    assert plan(cluster, training(2)).verdict == "safe"
    report = plan(cluster, training(3))
    assert report.verdict == "harm"
    assert "cannot allocate all claims" in str(report.entries)


@pytest.mark.parametrize("change", [Drain(node="new-1"), LoseMachine(node="new-1")])
def test_pods_cannot_move_to_a_node_without_devices(cluster: list[bytes], change: Change) -> None:
    report = plan(cluster, change)
    assert report.verdict == "harm"
    assert "cannot allocate all claims" in str(report.entries)


def test_a_new_machine_has_the_devices_of_its_model(cluster: list[bytes]) -> None:
    """It had none, so no number of machines seemed to help."""
    assert plan(cluster, AddMachines(like="new-1"), training(4)).verdict == "safe"
    assert plan(cluster, AddMachines(like="new-1"), training(5)).verdict == "harm"
    assert plan(cluster, AddMachines(like="new-2"), training(3)).verdict == "harm"


def test_a_pod_that_skips_the_scheduler_gets_no_devices(cluster: list[bytes]) -> None:
    """It was planned to start, while a real node keeps it waiting."""
    report = plan(cluster, training(1, nodeName="new-1"))
    assert report.verdict == "harm"
    assert "use a nodeSelector instead of nodeName" in str(report.entries)


def test_an_extended_resource_is_planned_onto_the_devices_of_its_class(
    cluster: list[bytes],
) -> None:
    def serving(replicas: int) -> Object:
        deployment = workload("serving", replicas)
        resources = deployment["spec"]["template"]["spec"]["containers"][0]["resources"]
        resources["limits"] = {"deviceclass.resource.kubernetes.io/gpu": "1"}
        return deployment

    assert plan(cluster, serving(1)).verdict == "safe"
    assert "cannot allocate all claims" in str(plan(cluster, serving(2)).entries)


@pytest.mark.parametrize(
    ("resource", "name"), [("resourceclaimtemplates", "one"), ("deviceclasses", "gpu")]
)
def test_deleting_what_the_next_pod_needs_is_harm(
    cluster: list[bytes], resource: str, name: str
) -> None:
    """It was called safe, because the running pod keeps its device."""
    report = plan(cluster, Delete(group="resource.k8s.io", resource=resource, name=name))
    assert report.verdict == "harm"
    assert "cannot start new pods" in str(report.entries)
