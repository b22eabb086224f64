"""What CSI drivers publish limits the nodes of pods with their volumes."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from decube.parts.orchestrator.scheduler.cache.cache import Cluster, Placed
from decube.parts.orchestrator.scheduler.framework import judge
from decube.parts.orchestrator.scheduler.messages import explain_verdict
from decube.parts.orchestrator.scheduler.pod_info import Demand, Demands
from decube.parts.orchestrator.scheduler.preemption import preempt
from decube.parts.orchestrator.scheduler.stored_volumes import (
    CsiDriver,
    CsiNode,
    PersistentVolume,
    PersistentVolumeClaim,
    StorageCapacity,
    StorageClass,
)
from decube.parts.orchestrator.scheduler.structs import Node, Pod

DRIVER = "disks.example.com"
DEMANDS = Demands()


@pytest.fixture
def cluster() -> Cluster:
    made = Cluster()
    for name, rack in (("node-0", "a"), ("node-1", "b"), ("node-2", "b")):
        metadata = {"name": name, "labels": {"rack": rack}}
        made.nodes.set(
            msgspec.convert({"metadata": metadata, "status": {"allocatable": {"pods": "9"}}}, Node)
        )
    set_class(made)
    return made


def set_class(cluster: Cluster, **more: object) -> None:
    kind = {"provisioner": DRIVER, "volumeBindingMode": "WaitForFirstConsumer", **more}
    cluster.volumes.classes["disks"] = msgspec.convert(kind, StorageClass)
    cluster.volumes.version += 1


def add_claim(cluster: Cluster, name: str, *, mode: str = "ReadWriteOnce", bound: bool) -> None:
    spec: dict[str, Any] = {
        "storageClassName": "disks",
        "accessModes": [mode],
        "resources": {"requests": {"storage": "5Gi"}},
    }
    if bound:
        spec["volumeName"] = name
        source = {"driver": DRIVER, "volumeHandle": f"disk-{name}"}
        cluster.volumes.volumes[name] = msgspec.convert({"spec": {"csi": source}}, PersistentVolume)
    claim = {"metadata": {"name": name}, "spec": spec, "status": {"phase": "Bound" * bound}}
    cluster.volumes.claims["default", name] = msgspec.convert(claim, PersistentVolumeClaim)
    cluster.volumes.version += 1


def demand(claim: str, priority: int = 0) -> Demand:
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": claim}}]
    spec: dict[str, Any] = {"containers": [{}], "volumes": volumes, "priority": priority}
    pod = {"metadata": {"name": claim, "namespace": "default"}, "spec": spec}
    return DEMANDS.of(msgspec.convert(pod, Pod))


def place(cluster: Cluster, node: str, claim: str) -> None:
    cluster.place(("default", f"{claim}-{node}"), Placed(demand(claim), node))


def feasible(cluster: Cluster, claim: str) -> list[str]:
    verdict = judge(cluster, demand(claim))
    return [name for name, row in cluster.nodes.rows.items() if verdict.feasible[row]]


def why(cluster: Cluster, claim: str) -> str:
    return explain_verdict(3, judge(cluster, demand(claim)))


def test_a_node_takes_as_many_volumes_as_its_driver_allows(cluster: Cluster) -> None:
    """Pods with the same volume count once, and a volume without a place counts, too."""
    for node, count in (("node-0", 1), ("node-1", 2)):
        about = {"spec": {"drivers": [{"name": DRIVER, "allocatable": {"count": count}}]}}
        cluster.volumes.csi_nodes[node] = msgspec.convert(about, CsiNode)
    # The API shows a node without drivers like this.
    without = msgspec.convert({"spec": {"drivers": None}}, CsiNode)
    cluster.volumes.csi_nodes["node-2"] = without
    for name in ("first", "second"):
        add_claim(cluster, name, bound=True)
    add_claim(cluster, "new", bound=False)
    place(cluster, "node-0", "first")
    place(cluster, "node-1", "first")
    assert feasible(cluster, "first") == ["node-0", "node-1", "node-2"]
    assert feasible(cluster, "second") == feasible(cluster, "new") == ["node-1", "node-2"]
    place(cluster, "node-1", "new")
    assert feasible(cluster, "second") == ["node-2"]
    cluster.nodes.remove("node-2")
    reason = "2 node(s) exceed max volume count."
    assert why(cluster, "second") == f"0/3 nodes are available: {reason}"
    cluster.remove(("default", "new-node-1"))
    assert feasible(cluster, "second") == ["node-1"]


def test_a_volume_for_one_pod_is_not_shared(cluster: Cluster) -> None:
    """A more important pod gets it."""
    add_claim(cluster, "own", mode="ReadWriteOncePod", bound=True)
    assert len(feasible(cluster, "own")) == 3
    place(cluster, "node-1", "own")
    text = "3 node has pod using PersistentVolumeClaim with the same name and ReadWriteOncePod"
    assert why(cluster, "own") == f"0/3 nodes are available: {text} access mode."
    important = demand("own", priority=5)
    found = preempt(cluster, important, judge(cluster, important))
    assert (found.node, len(found.victims)) == ("node-1", 1)


def test_a_class_can_allow_only_some_nodes(cluster: Cluster) -> None:
    expressions = [{"key": "rack", "values": ["b", "c"]}]
    set_class(cluster, allowedTopologies=[{"matchLabelExpressions": expressions}])
    add_claim(cluster, "new", bound=False)
    assert feasible(cluster, "new") == ["node-1", "node-2"]


def test_a_new_volume_needs_free_storage(cluster: Cluster) -> None:
    add_claim(cluster, "new", bound=False)
    cluster.volumes.drivers[DRIVER] = msgspec.convert(
        {"spec": {"storageCapacity": True}}, CsiDriver
    )
    cluster.volumes.version += 1
    assert "3 node(s) did not have enough free storage" in why(cluster, "new")
    for rack, size in (("a", "4Gi"), ("b", "5Gi")):
        about = {
            "nodeTopology": {"matchLabels": {"rack": rack}},
            "storageClassName": "disks",
            "capacity": size,
        }
        cluster.volumes.capacities["storage", rack] = msgspec.convert(about, StorageCapacity)
    cluster.volumes.version += 1
    assert feasible(cluster, "new") == ["node-1", "node-2"]
