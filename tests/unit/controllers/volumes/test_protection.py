"""Deleted claims and volumes stay while they are used."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest
from tests.support.orchestrator.controllers import Json, cluster, snapshot_of

from decube.controllers.runtime.plan import UpdateStep
from decube.controllers.volumes.ephemeral import EphemeralVolumeController
from decube.controllers.volumes.protection import (
    ClaimProtectionController,
    VolumeProtectionController,
)
from decube.kube.kinds import NODES, PERSISTENT_VOLUME_CLAIMS, PODS

NOW = datetime(2026, 1, 1, tzinfo=UTC)
CLAIM = {"persistentVolumeClaim": {"claimName": "data"}}


def deleted(kind: str, finalizer: str, **fields: object) -> Json:
    metadata = {
        "name": "data",
        "namespace": "default",
        "uid": "1",
        "deletionTimestamp": "2026-01-01T00:00:00Z",
        "finalizers": [f"kubernetes.io/{finalizer}"],
    }
    return {"apiVersion": "v1", "kind": kind, "metadata": metadata, **fields}


@pytest.mark.parametrize(
    ("volume", "node", "is_released"),
    [(CLAIM, "node-1", False), (CLAIM, "", True), ({"emptyDir": {}}, "node-1", True)],
)
def test_a_claim_stays_while_a_pod_on_a_node_uses_it(
    volume: Json, node: str, *, is_released: bool
) -> None:
    claim = deleted("PersistentVolumeClaim", "pvc-protection")
    pod = {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "a", "namespace": "default", "uid": "2"},
        "spec": {"nodeName": node, "volumes": [{"name": "x", **volume}]},
    }
    found = ClaimProtectionController().plan(claim, snapshot_of(NOW, claim, pod))
    assert bool(found.steps) is is_released


@pytest.mark.parametrize(("phase", "is_released"), [("Bound", False), ("Released", True)])
def test_a_volume_stays_while_a_claim_has_it(phase: str, *, is_released: bool) -> None:
    volume = deleted("PersistentVolume", "pv-protection", status={"phase": phase})
    found = VolumeProtectionController().plan(volume, snapshot_of(NOW, volume))
    assert bool(found.steps) is is_released


async def test_foreground_deletion_of_a_pod_with_an_ephemeral_volume_ends() -> None:
    """The pod and its claim waited for each other, for example after the TTL of a Job."""
    request = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    spec = {
        "nodeName": "node-1",
        "containers": [{"name": "a", "image": "a"}],
        "volumes": [{"name": "x", "ephemeral": {"volumeClaimTemplate": {"spec": request}}}],
    }
    async with cluster() as it:
        await it.create(NODES, {"metadata": {"name": "node-1", "namespace": ""}})
        await it.create(PODS, {"metadata": {"name": "a"}, "spec": spec})
        await it.until(lambda: it.all(PERSISTENT_VOLUME_CLAIMS), "the claim exists")
        await it.change(
            PERSISTENT_VOLUME_CLAIMS,
            "a-x",
            lambda claim: claim["metadata"].update(finalizers=["kubernetes.io/pvc-protection"]),
        )
        await it.delete(PODS, "a", "Foreground")
        await it.until(lambda: not it.all(PODS) + it.all(PERSISTENT_VOLUME_CLAIMS), "both are gone")


@pytest.mark.parametrize(
    ("kind", "finalizer"),
    [("PersistentVolumeClaim", "pvc-protection"), ("PersistentVolume", "pv-protection")],
)
def test_a_lost_finalizer_comes_back(kind: str, finalizer: str) -> None:
    """After `kubectl replace`, storage that was in use could be deleted."""
    terminating = deleted(kind, finalizer)
    terminating["metadata"]["finalizers"] = []
    item = {**terminating, "metadata": {"name": "data", "namespace": "default", "uid": "1"}}
    controllers = (ClaimProtectionController(), VolumeProtectionController())
    (controller,) = (found for found in controllers if found.kind.kind == kind)
    (step,) = controller.plan(item, snapshot_of(NOW, item)).steps
    assert isinstance(step, UpdateStep)
    protected = step.mutate(item)
    assert protected["metadata"]["finalizers"] == [f"kubernetes.io/{finalizer}"]
    assert step.mutate(terminating) == terminating
    for settled in (protected, terminating):
        assert not controller.plan(settled, snapshot_of(NOW, settled)).steps


@pytest.mark.parametrize(
    ("owner", "is_foreign"),
    [({}, False), ({"uid": "earlier"}, True), ({"controller": False}, True)],
)
def test_a_pod_keeps_only_its_own_ephemeral_claim(owner: Json, *, is_foreign: bool) -> None:
    """A recreated pod with a `nodeName` and the claim of the old pod waited for each other."""
    claim = deleted("PersistentVolumeClaim", "pvc-protection")
    reference = {"apiVersion": "v1", "kind": "Pod", "name": "a", "uid": "this", "controller": True}
    claim["metadata"] |= {"name": "a-x", "ownerReferences": [reference | owner]}
    volume = {"name": "x", "ephemeral": {"volumeClaimTemplate": {"spec": {}}}}
    pod: Json = {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "a", "namespace": "default", "uid": "this"},
        "spec": {"nodeName": "node-1", "volumes": [volume]},
    }
    snapshot = snapshot_of(NOW, claim, pod)
    found = ClaimProtectionController().plan(claim, snapshot)
    assert bool(found.steps) is is_foreign
    events = EphemeralVolumeController().plan(pod, snapshot).events
    assert [event.reason for event in events] == ["FailedBinding"] * is_foreign
