"""Volumes of CSI drivers are attached to the nodes of their pods."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest
from tests.support.orchestrator.controllers import Json, cluster, snapshot_of

from decube.controllers.runtime.plan import CreateStep, DeleteStep, ReconcilePlan
from decube.controllers.volumes.attach_detach import AttachDetachController
from decube.kube.kinds import NODES, PODS, VOLUME_ATTACHMENTS, built_in_kind
from decube.kube.metadata import name_of
from decube.model.timestamps import rfc3339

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


def plan(planned: Json, *others: Json) -> ReconcilePlan:
    """Plan a volume that is older than the other objects. The nodes `a` and `b` exist."""
    nodes = [item("v1", "Node", name, {}) for name in {"a", "b"} - set(map(name_of, others))]
    return AttachDetachController().plan(planned, snapshot_of(NOW, planned, *others, *nodes))


def steps(planned: Json, *others: Json) -> list[str]:
    """Return what the plan does: `+node` for each new attachment, `-name` for each deleted one."""
    found = []
    claim = item("v1", "PersistentVolumeClaim", "data", {"volumeName": "pv"})
    for step in plan(planned, claim, *others).steps:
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


def test_a_volume_is_not_attached_for_a_missing_node() -> None:
    """The attachment kept the volume from a pod on an existing node."""
    assert steps(volume(), pod("one", "absent"), pod("two", "b")) == ["+b"]
    assert steps(volume(), pod("one", "absent"), attachment("absent")) == []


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
    assert not plan(volume(), pod("web", "a"), attachment("a")).steps


def test_a_volume_without_its_claim_is_not_attached() -> None:
    """A released or reserved volume was attached for a pod that named the missing claim."""
    assert not plan(volume(), pod("web", "a")).steps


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
    objects = claim, pod("old", "a"), pod("new", "b"), attachment("a")
    (event,) = plan(volume(), *objects).events
    assert event.involved_object is not None
    assert (event.reason, name_of(event.involved_object)) == ("FailedAttachVolume", "new")
    assert not plan(volume("ReadWriteMany"), *objects).events
    objects[2]["status"]["phase"] = "Pending"
    (same,) = plan(volume(), *objects).events
    assert same.identity == event.identity, "a changed event is recorded again"


def alias_with_claim() -> tuple[Json, Json]:
    alias = volume()
    alias["metadata"]["name"] = "second"
    alias["spec"]["claimRef"] = {"namespace": "default", "name": "other", "uid": "other"}
    return alias, item("v1", "PersistentVolumeClaim", "other", {"volumeName": "second"})


def test_volumes_with_the_same_handle_are_one_disk() -> None:
    """It was attached to two nodes, or detached from a node on which a pod needed it."""
    objects = *alias_with_claim(), attachment("a")
    assert steps(volume(), *objects, pod("web", "a"), pod("db", "b", claim="other")) == []
    assert steps(volume(), *objects, pod("db", "a", claim="other")) == []


def test_only_the_oldest_alias_attaches_a_disk() -> None:
    """Two aliases attached it to two nodes, before the cache had either attachment."""
    alias, claim = alias_with_claim()
    objects = alias, claim, pod("db", "b", claim="other")
    assert steps(volume(), *objects) == ["+b"]
    assert not AttachDetachController().plan(alias, snapshot_of(NOW, volume(), *objects)).steps


async def test_a_disk_follows_the_pods_of_a_younger_alias() -> None:
    async with cluster() as it:
        alias, claim = alias_with_claim()
        claim["spec"] |= {
            "accessModes": ["ReadWriteOnce"],
            "resources": {"requests": {"storage": "1Gi"}},
        }
        for obj in (volume(), alias, claim):
            kind = built_in_kind("v1", obj["kind"])
            obj["metadata"] = {"name": name_of(obj), "namespace": "default" * kind.is_namespaced}
            if obj is not claim:
                obj["spec"] |= {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"]}
                del obj["spec"]["claimRef"]
            await it.create(kind, obj)
        spec = pod("db", "b", claim="other")["spec"] | {"containers": [{"name": "a", "image": "a"}]}
        await it.create(PODS, {"metadata": {"name": "db"}, "spec": spec})
        await it.until_settled()
        await it.create(NODES, {"metadata": {"name": "b", "namespace": ""}})
        await it.until(lambda: it.all(VOLUME_ATTACHMENTS), "the disk is attached")
        await it.delete(PODS, "db")
        await it.until(lambda: not it.all(VOLUME_ATTACHMENTS), "the disk is detached")
