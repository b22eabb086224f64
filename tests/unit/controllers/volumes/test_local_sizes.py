"""A claim shows the capacity that its volume really has, and the troubles of its limit."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest
from tests.support.orchestrator.controllers import Json, snapshot_of

from decube.controllers.runtime.plan import UpdateStep
from decube.controllers.volumes.local_sizes import LocalVolumeSizeController
from decube.kube.local_volumes import VolumeDirectoryState, new_local_volume_metadata
from decube.kube.volume_kinds import ENFORCED_LIMIT, KIND, NEARLY_FULL


def reconcile(request: str, capacity: str, annotations: dict[str, str], owner: str = "c") -> Json:
    """Return the object that is written for a claim that shows 1Gi, or {}."""
    metadata = new_local_volume_metadata("one", "volume", VolumeDirectoryState.PRESENT)
    metadata["uid"] = "v"
    metadata["annotations"] |= annotations
    volume: Json = {
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": metadata,
        "spec": {"capacity": {"storage": capacity}, "claimRef": {"uid": owner}},
    }
    claim: Json = {
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": {"name": "data", "namespace": "shop", "uid": "c"},
        "spec": {"volumeName": "volume", "resources": {"requests": {"storage": request}}},
        "status": {"phase": "Bound", "capacity": {"storage": "1Gi"}},
    }
    snapshot = snapshot_of(datetime(2026, 1, 1, tzinfo=UTC), volume)
    for step in LocalVolumeSizeController().plan(claim, snapshot).steps:
        assert isinstance(step, UpdateStep)
        return step.mutate(claim if step.name == "data" else volume)
    return {}


def test_an_ordinary_directory_costs_no_write() -> None:
    assert reconcile("1Gi", "1Gi", {}) == {}


def test_the_claim_shows_a_new_capacity_only_when_the_node_has_reported_it() -> None:
    before = {KIND: "sized", ENFORCED_LIMIT: "1Gi"}
    assert reconcile("2Gi", "1Gi", before)["spec"]["capacity"] == {"storage": "2Gi"}
    assert reconcile("2Gi", "2Gi", before)["status"]["capacity"] == {"storage": "1Gi"}
    after = before | {ENFORCED_LIMIT: "2Gi"}
    assert reconcile("2Gi", "2Gi", after)["status"]["capacity"] == {"storage": "2Gi"}


@pytest.mark.parametrize("limit", ["1Gi", "none"])
def test_the_claim_shows_the_limit_that_the_node_enforces(limit: str) -> None:
    claim = reconcile("1Gi", "1Gi", {ENFORCED_LIMIT: limit})
    assert claim["metadata"]["annotations"] == {ENFORCED_LIMIT: limit}


def test_a_claim_cannot_enlarge_the_volume_of_another() -> None:
    assert reconcile("2Gi", "1Gi", {}, owner="other") == {}


@pytest.mark.parametrize(
    ("annotations", "condition"),
    [
        ({KIND: "sized"}, "VolumeWithoutLimit"),
        ({KIND: "sized", ENFORCED_LIMIT: "1Gi", NEARLY_FULL: "true"}, "VolumeNearlyFull"),
    ],
)
def test_a_trouble_reaches_the_claim(annotations: dict[str, str], condition: str) -> None:
    (found,) = reconcile("1Gi", "1Gi", annotations)["status"]["conditions"]
    assert found["type"] == condition
