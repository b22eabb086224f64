"""Volume limits, access modes, topologies and capacities of CSI drivers restrict a pod's nodes."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from decube.scheduler.cache.cache import AssignedPod, SchedulerCache
from decube.scheduler.framework import Framework
from decube.scheduler.pod_info import PodInfo, PodInfoCache
from decube.scheduler.preemption import find_best_preemption_candidate
from decube.scheduler.structs import (
    CSIDriver,
    CSINode,
    CSIStorageCapacity,
    Node,
    PersistentVolume,
    PersistentVolumeClaim,
    Pod,
    StorageClass,
)

DRIVER = "disks.example.com"
POD_INFOS = PodInfoCache()


@pytest.fixture
def cache() -> SchedulerCache:
    cache = SchedulerCache()
    for name, rack in (("node-0", "a"), ("node-1", "b"), ("node-2", "b")):
        metadata = {"name": name, "labels": {"rack": rack}}
        cache.nodes.add_or_update_node(
            msgspec.convert({"metadata": metadata, "status": {"allocatable": {"pods": "9"}}}, Node)
        )
    set_class(cache)
    return cache


def set_class(cache: SchedulerCache, **more: object) -> None:
    kind = {"provisioner": DRIVER, "volumeBindingMode": "WaitForFirstConsumer", **more}
    cache.storage.classes["disks"] = msgspec.convert(kind, StorageClass)
    cache.storage.version += 1


def add_claim(
    cache: SchedulerCache, name: str, *, mode: str = "ReadWriteOnce", bound: bool
) -> None:
    spec: dict[str, Any] = {
        "storageClassName": "disks",
        "accessModes": [mode],
        "resources": {"requests": {"storage": "5Gi"}},
    }
    if bound:
        spec["volumeName"] = name
        source = {"driver": DRIVER, "volumeHandle": f"disk-{name}"}
        cache.storage.set_volume(name, msgspec.convert({"spec": {"csi": source}}, PersistentVolume))
    claim = {"metadata": {"name": name}, "spec": spec, "status": {"phase": "Bound" * bound}}
    cache.storage.claims["default", name] = msgspec.convert(claim, PersistentVolumeClaim)
    cache.storage.version += 1


def pod_info(claim: str, priority: int = 0) -> PodInfo:
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": claim}}]
    spec: dict[str, Any] = {"containers": [{}], "volumes": volumes, "priority": priority}
    pod = {"metadata": {"name": claim, "namespace": "default"}, "spec": spec}
    return POD_INFOS.get_or_create(msgspec.convert(pod, Pod))


def assign(cache: SchedulerCache, node: str, claim: str) -> None:
    cache.add_pod(("default", f"{claim}-{node}"), AssignedPod(pod_info(claim), node))


def feasible(cache: SchedulerCache, claim: str) -> list[str]:
    diagnosis = Framework(cache).run_filters(pod_info(claim))
    return [name for name, row in cache.nodes.rows.items() if diagnosis.feasible[row]]


def why(cache: SchedulerCache, claim: str) -> str:
    return Framework(cache).run_filters(pod_info(claim)).failed_scheduling_message(3)


def test_a_node_takes_as_many_volumes_as_its_driver_allows(cache: SchedulerCache) -> None:
    """Pods with the same volume count once, and an unbound claim counts, too."""
    for node, count in (("node-0", 1), ("node-1", 2)):
        about = {"spec": {"drivers": [{"name": DRIVER, "allocatable": {"count": count}}]}}
        cache.storage.csi_nodes[node] = msgspec.convert(about, CSINode)
    # The API shows a node without drivers like this.
    without = msgspec.convert({"spec": {"drivers": None}}, CSINode)
    cache.storage.csi_nodes["node-2"] = without
    for name in ("first", "second"):
        add_claim(cache, name, bound=True)
    add_claim(cache, "new", bound=False)
    assign(cache, "node-0", "first")
    assign(cache, "node-1", "first")
    assert feasible(cache, "first") == ["node-0", "node-1", "node-2"]
    assert feasible(cache, "second") == feasible(cache, "new") == ["node-1", "node-2"]
    assign(cache, "node-1", "new")
    assert feasible(cache, "second") == ["node-2"]
    cache.nodes.remove("node-2")
    reason = "2 node(s) exceed max volume count."
    assert why(cache, "second") == f"0/3 nodes are available: {reason}"
    cache.remove_pod(("default", "new-node-1"))
    assert feasible(cache, "second") == ["node-1"]


def test_a_volume_for_one_pod_is_not_shared(cache: SchedulerCache) -> None:
    """A more important pod gets it."""
    add_claim(cache, "own", mode="ReadWriteOncePod", bound=True)
    assert len(feasible(cache, "own")) == 3
    assign(cache, "node-1", "own")
    text = "3 node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode"
    assert why(cache, "own") == f"0/3 nodes are available: {text} already in-use by another pod."
    important, framework = pod_info("own", priority=5), Framework(cache)
    result = find_best_preemption_candidate(framework, important, framework.run_filters(important))
    assert (result.node, len(result.victims)) == ("node-1", 1)


def test_a_class_can_allow_only_some_nodes(cache: SchedulerCache) -> None:
    expressions = [{"key": "rack", "values": ["b", "c"]}]
    set_class(cache, allowedTopologies=[{"matchLabelExpressions": expressions}])
    add_claim(cache, "new", bound=False)
    assert feasible(cache, "new") == ["node-1", "node-2"]


def test_a_new_volume_needs_free_storage(cache: SchedulerCache) -> None:
    add_claim(cache, "new", bound=False)
    cache.storage.drivers[DRIVER] = msgspec.convert({"spec": {"storageCapacity": True}}, CSIDriver)
    cache.storage.version += 1
    assert "3 node(s) did not have enough free storage" in why(cache, "new")
    for rack, size in (("a", "4Gi"), ("b", "5Gi")):
        about = {
            "nodeTopology": {"matchLabels": {"rack": rack}},
            "storageClassName": "disks",
            "capacity": size,
        }
        cache.storage.capacities["storage", rack] = msgspec.convert(about, CSIStorageCapacity)
    cache.storage.version += 1
    assert feasible(cache, "new") == ["node-1", "node-2"]
