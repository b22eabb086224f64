"""Volumes decide where pods can run, and are bound where pods will run."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest
from decube.parts.orchestrator.scheduler.volumes import SELECTED_NODE

from decube.parts.orchestrator.scheduler.cache.cache import Cluster
from decube.parts.orchestrator.scheduler.choosing import Chooser
from decube.parts.orchestrator.scheduler.messages import explain_verdict
from decube.parts.orchestrator.scheduler.plugins.volume_binding import Provision
from decube.parts.orchestrator.scheduler.pod_info import Demand, Demands
from decube.parts.orchestrator.scheduler.stored_volumes import (
    PersistentVolume,
    PersistentVolumeClaim,
    StorageClass,
)
from decube.parts.orchestrator.scheduler.structs import Node, Pod


@pytest.fixture
def cluster() -> Cluster:
    made = Cluster()
    for name in ("node-0", "node-1", "node-2"):
        node = {"metadata": {"name": name}, "status": {"allocatable": {"pods": "10"}}}
        made.nodes.set(msgspec.convert(node, Node))
    for name, provisioner in (("local", "kubernetes.io/no-provisioner"), ("disks", "example.com")):
        kind = {"provisioner": provisioner, "volumeBindingMode": "WaitForFirstConsumer"}
        made.volumes.classes[name] = msgspec.convert(kind, StorageClass)
    return made


def add_claim(cluster: Cluster, kind: str, volume: str = "", **annotations: str) -> None:
    claim = {
        "metadata": {"name": "data", "annotations": annotations},
        "spec": {
            "storageClassName": kind,
            "volumeName": volume,
            "accessModes": ["ReadWriteOnce"],
            "resources": {"requests": {"storage": "1Gi"}},
        },
        "status": {"phase": "Bound" if volume else "Pending"},
    }
    cluster.volumes.claims["default", "data"] = msgspec.convert(claim, PersistentVolumeClaim)
    cluster.volumes.version += 1


def add_volume(cluster: Cluster, name: str, node: str, size: str = "1Gi") -> None:
    fields = [{"key": "metadata.name", "operator": "In", "values": [node]}]
    volume = {
        "metadata": {"name": name},
        "spec": {
            "capacity": {"storage": size},
            "storageClassName": "local",
            "accessModes": ["ReadWriteOnce"],
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchFields": fields}]}},
        },
    }
    cluster.volumes.volumes[name] = msgspec.convert(volume, PersistentVolume)
    cluster.volumes.version += 1


def demand() -> Demand:
    claim = {"persistentVolumeClaim": {"claimName": "data"}}
    spec: dict[str, Any] = {"containers": [{}], "volumes": [claim]}
    pod = {"metadata": {"name": "a", "namespace": "default"}, "spec": spec}
    return Demands().of(msgspec.convert(pod, Pod))


def test_a_bound_volume_decides_the_node(cluster: Cluster) -> None:
    add_volume(cluster, "disk", "node-1")
    add_claim(cluster, "local", volume="disk")
    assert Chooser(cluster).choose(demand()).node == "node-1"
    assert cluster.volumes.provisions(demand(), "node-1") == []


def test_the_smallest_volume_is_taken(cluster: Cluster) -> None:
    for name, size in (("tiny", "1Mi"), ("large", "9Gi"), ("right", "2Gi")):
        add_volume(cluster, name, "node-2", size)
    add_claim(cluster, "local")
    assert Chooser(cluster).choose(demand()).node == "node-2"
    assert cluster.volumes.provisions(demand(), "node-2") == [Provision("data", "right")]


def test_a_new_volume_is_made_for_the_chosen_node(cluster: Cluster) -> None:
    add_claim(cluster, "disks")
    assert cluster.volumes.provisions(demand(), "node-0") == [Provision("data", "")]
    add_claim(cluster, "disks", **{SELECTED_NODE: "node-2"})
    assert Chooser(cluster).choose(demand()).node == "node-2"


def test_a_waiting_pod_names_the_missing_volume(cluster: Cluster) -> None:
    def why() -> str:
        return explain_verdict(3, Chooser(cluster).choose(demand()).verdict)

    start = "0/3 nodes are available:"
    assert why() == f'{start} persistentvolumeclaim "data" not found.'
    add_claim(cluster, "")
    assert why() == f"{start} pod has unbound immediate PersistentVolumeClaims."
    add_claim(cluster, "local")
    assert why() == f"{start} 3 node(s) didn't find available persistent volumes to bind."
