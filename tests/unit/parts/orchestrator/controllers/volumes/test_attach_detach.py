"""Volumes of CSI drivers are attached to the nodes of their pods."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest
from tests.support.orchestrator.controllers import Json, snapshot_of

from decube.model.timestamps import rfc3339
from decube.parts.orchestrator.controllers.runtime.plan import CreateStep, DeleteStep
from decube.parts.orchestrator.controllers.volumes.attach_detach import AttachDetachController
from decube.parts.orchestrator.model.metadata import name_of

NOW = datetime(2026, 1, 1, tzinfo=UTC)
IN_USE = "kubernetes.io/csi/disks.example.com^disk-1"


def item(version: str, kind: str, name: str, spec: Json, **more: object) -> Json:
    namespace = {"namespace": "default"} if version == "v1" and kind != "Node" else {}
    metadata = {"name": name, "uid": name, **namespace}
    return {"apiVersion": version, "kind": kind, "metadata": metadata, "spec": spec, **more}


def volume(*modes: str) -> Json:
    spec = {
        "csi": {"driver": "disks.example.com", "volumeHandle": "disk-1"},
        "claimRef": {"namespace": "default", "name": "data", "uid": "data"},
        "accessModes": modes or ("ReadWriteOnce",),
    }
    found = item("v1", "PersistentVolume", "pv", spec)
    del found["metadata"]["namespace"]
    return found


def pod(name: str, node: str, phase: str = "Running", claim: str = "data") -> Json:
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": claim}}]
    spec = {"nodeName": node, "volumes": volumes}
    return item("v1", "Pod", name, spec, status={"phase": phase})


def attachment(node: str) -> Json:
    spec = {"attacher": "disks.example.com", "nodeName": node}
    spec["source"] = {"persistentVolumeName": "pv"}  # type: ignore[assignment]
    return item("storage.k8s.io/v1", "VolumeAttachment", f"to-{node}", spec)


def node(name: str, *, ready: str = "True", since_s: int = 0, taint: str = "") -> Json:
    time = rfc3339(NOW - timedelta(seconds=since_s))
    condition = {"type": "Ready", "status": ready, "lastTransitionTime": time}
    status = {"conditions": [condition], "volumesInUse": [IN_USE]}
    return item("v1", "Node", name, {"taints": [{"key": taint}] if taint else []}, status=status)


def steps(planned: Json, *others: Json) -> list[str]:
    """Return what the plan does: `+node` for each new attachment, `-name` for each deleted one."""
    found = []
    claim = item("v1", "PersistentVolumeClaim", "data", {"volumeName": "pv"})
    for step in AttachDetachController().plan(planned, snapshot_of(NOW, claim, *others)).steps:
        if isinstance(step, CreateStep):
            found.append(f"+{step.obj['spec']['nodeName']}")
        else:
            assert isinstance(step, DeleteStep)
            found.append(f"-{step.name}")
    return found


def test_a_volume_follows_its_pod() -> None:
    assert steps(volume(), pod("web", "a")) == ["+a"]
    assert steps(volume(), pod("web", "a"), attachment("a")) == []
    assert steps(volume(), pod("web", "a", "Succeeded"), attachment("a")) == ["-to-a"]
    assert steps(volume(), attachment("a")) == ["-to-a"]


def test_a_volume_for_one_node_moves_only_after_it_is_free() -> None:
    assert steps(volume(), pod("new", "b"), attachment("a"), node("a")) == []
    assert steps(volume(), pod("one", "a"), pod("two", "b")) == ["+a"]
    assert steps(volume("ReadWriteMany"), pod("one", "a"), pod("two", "b")) == ["+a", "+b"]


def test_some_drivers_need_no_attachments() -> None:
    driver = item("storage.k8s.io/v1", "CSIDriver", "disks.example.com", {"attachRequired": False})
    assert steps(volume(), pod("web", "a"), driver) == []


@pytest.mark.parametrize(
    ("holder", "expected"),
    [
        pytest.param(node("a"), [], id="mounted"),
        pytest.param(
            node("a", ready="Unknown", since_s=300), [], id="unreachable for five minutes"
        ),
        pytest.param(
            node("a", ready="Unknown", since_s=400), ["-to-a"], id="unreachable for longer"
        ),
        pytest.param(
            node("a", taint="node.kubernetes.io/out-of-service"), ["-to-a"], id="out of service"
        ),
    ],
)
def test_a_mounted_volume_stays_attached(holder: Json, expected: list[str]) -> None:
    """Its node still writes to it, until it is certainly gone."""
    assert steps(volume(), attachment("a"), holder) == expected


def test_only_the_volume_that_is_bound_to_a_claim_is_attached() -> None:
    """The volume of a deleted claim was attached for the pods of a new claim with its name."""
    released, spare = volume(), volume()
    released["spec"]["claimRef"]["uid"] = "deleted"
    spare["metadata"]["name"] = "spare"
    assert steps(released, pod("web", "a")) == []
    assert steps(released, pod("web", "a"), attachment("a")) == ["-to-a"]
    assert steps(spare, pod("web", "a")) == []


def test_a_running_pod_keeps_its_volume_without_the_claim() -> None:
    snapshot = snapshot_of(NOW, pod("web", "a"), attachment("a"))
    assert not AttachDetachController().plan(volume(), snapshot).steps


def test_a_volume_without_its_claim_is_not_attached() -> None:
    """A released or reserved volume was attached for a pod that named the missing claim."""
    assert not AttachDetachController().plan(volume(), snapshot_of(NOW, pod("web", "a"))).steps


@pytest.mark.parametrize(("state", "expected"), [("waiting", ["-to-a"]), ("running", [])])
def test_a_terminating_pod_needs_its_volume_only_while_it_runs(
    state: str, expected: list[str]
) -> None:
    """A pod that had not started when its node failed kept the volume from its replacement."""
    old = pod("old", "a")
    old["metadata"]["deletionTimestamp"] = rfc3339(NOW)
    old["status"]["containerStatuses"] = [{"state": {state: {}}}]
    assert steps(volume(), old, pod("new", "b"), attachment("a")) == expected


def test_a_pod_learns_that_another_node_has_its_volume() -> None:
    claim = item("v1", "PersistentVolumeClaim", "data", {"volumeName": "pv"})
    snapshot = snapshot_of(NOW, claim, pod("old", "a"), pod("new", "b"), attachment("a"))
    (event,) = AttachDetachController().plan(volume(), snapshot).events
    assert event.involved_object is not None
    assert (event.reason, name_of(event.involved_object)) == ("FailedAttachVolume", "new")
    assert not AttachDetachController().plan(volume("ReadWriteMany"), snapshot).events


def test_volumes_with_the_same_handle_are_one_disk() -> None:
    """It was attached to two nodes, or detached from a node on which a pod needed it."""
    second = volume()
    second["metadata"]["name"] = "second"
    second["spec"]["claimRef"] = {"namespace": "default", "name": "other", "uid": "other"}
    first, other = volume(), item("v1", "PersistentVolumeClaim", "other", {"volumeName": "second"})
    assert (
        steps(second, first, other, pod("web", "a"), attachment("a"), pod("db", "b", claim="other"))
        == []
    )
    assert steps(first, second, other, attachment("a"), pod("db", "a", claim="other")) == []
