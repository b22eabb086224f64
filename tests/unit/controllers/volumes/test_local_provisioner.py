"""The built-in provisioner creates the volume that a claim and its class ask for, or none."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest
from tests.support.orchestrator.controllers import Json, snapshot_of

from decube.controllers.runtime.plan import CreateStep, ReconcilePlan
from decube.controllers.volumes.local import LocalProvisionerController
from decube.kube.volumes import LOCAL_PROVISIONER, SELECTED_NODE, STORAGE_PROVISIONER


def plan(spec: Json, *, node: str = "node-1", **class_fields: str) -> ReconcilePlan:
    storage_class = {
        "apiVersion": "storage.k8s.io/v1",
        "kind": "StorageClass",
        "metadata": {"name": "disks"},
        "provisioner": LOCAL_PROVISIONER,
        "reclaimPolicy": "Delete",
        "volumeBindingMode": "WaitForFirstConsumer",
        **class_fields,
    }
    annotations = {STORAGE_PROVISIONER: LOCAL_PROVISIONER} | ({SELECTED_NODE: node} if node else {})
    claim: Json = {
        "metadata": {"name": "a", "namespace": "default", "uid": "c", "annotations": annotations},
        "spec": {
            "storageClassName": "disks",
            "accessModes": ["ReadWriteOnce"],
            "volumeMode": "Filesystem",
            "resources": {"requests": {"storage": "1Gi"}},
            **spec,
        },
    }
    snapshot = snapshot_of(datetime(2026, 1, 1, tzinfo=UTC), storage_class)
    return LocalProvisionerController().plan(claim, snapshot)


@pytest.mark.parametrize("policy", ["Delete", "Retain"])
def test_a_volume_gets_the_reclaim_policy_of_its_class(policy: str) -> None:
    """It always got `Delete`, so the files of a class with `Retain` were deleted with the claim."""
    (step,) = plan({"selector": {}}, reclaimPolicy=policy).steps
    assert isinstance(step, CreateStep)
    assert step.obj["spec"]["persistentVolumeReclaimPolicy"] == policy


def test_a_claim_waits_for_its_class() -> None:
    assert not plan({"storageClassName": "deleted"}).steps


@pytest.mark.parametrize(
    "spec",
    [
        {"dataSourceRef": {"apiGroup": "example.com", "kind": "Archive", "name": "original"}},
        {"selector": {"matchLabels": {"disk": "old"}}},
        {"volumeMode": "Block"},
        {"volumeAttributesClassName": "fast"},
    ],
    ids=lambda spec: next(iter(spec)),
)
def test_a_claim_that_needs_more_than_an_empty_directory_says_so(spec: Json) -> None:
    """A clone started empty, and a block claim waited next to a volume that it could not use."""
    found = plan(spec)
    (event,) = found.events
    assert (found.steps, event.reason) == ([], "ProvisioningFailed")
    assert next(iter(spec)) in event.message


def test_a_clone_gets_no_empty_directory() -> None:
    assert not plan({"dataSource": {"kind": "PersistentVolumeClaim", "name": "original"}}).steps


def test_a_class_that_selects_no_node_says_so() -> None:
    """With the default binding mode, the claim waited for a provisioner that never acted."""
    (event,) = plan({}, node="", volumeBindingMode="Immediate").events
    assert "WaitForFirstConsumer" in event.message
    assert plan({}, node="") == ReconcilePlan()
