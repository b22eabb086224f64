"""Which volumes move together, and which nodes can take them."""

from __future__ import annotations

from typing import Any

import pytest
from tests.support.orchestrator.devices import DRIVER, new_claim, new_object, new_request, new_slice

from decube.backups.moves.devices import DeviceState
from decube.backups.moves.plan import ClusterState, MovePlan, plan_move
from decube.backups.types import MoveRequest
from decube.kit.errors import Conflict
from decube.kube.local_volumes import (
    VolumeDirectoryState,
    local_volume_path_and_affinity,
    new_local_volume_metadata,
)
from decube.kube.volume_kinds import DISK_IMAGES_LABEL, ENFORCED_LIMIT
from decube.kube.volumes import SUPPORTS_LOCAL_VOLUMES

HOSTNAME = "kubernetes.io/hostname"
APART = {"labelSelector": {"matchLabels": {"app": "db"}}, "topologyKey": HOSTNAME}
OF_DRIVER = {"cel": {"expression": f'device.driver == "{DRIVER}"'}}
GPU = new_object(
    "DeviceClass", "gpu", {"selectors": [OF_DRIVER], "extendedResourceName": "example.com/gpu"}
)


def node(name: str) -> Any:  # noqa: ANN401 - partial
    metadata = {"name": name, "labels": {HOSTNAME: name}}
    status = {"conditions": [{"type": "Ready", "status": "True"}], "allocatable": {"cpu": "1"}}
    return {"metadata": {**metadata, "annotations": {SUPPORTS_LOCAL_VOLUMES: ""}}, "status": status}


def pod(on: str, *claims: str, **spec: object) -> Any:  # noqa: ANN401 - partial
    owners = [{"kind": "StatefulSet", "name": "db", "uid": "1", "controller": True}]
    metadata = {"name": f"on-{on}", "uid": on, "namespace": "shop", "labels": {"app": "db"}}
    volumes = [{"name": name, "persistentVolumeClaim": {"claimName": name}} for name in claims]
    return {
        "metadata": {**metadata, "ownerReferences": owners},
        "spec": {"nodeName": on, "containers": [], "volumes": volumes, **spec},
    }


def plan(nodes_of_claims: dict[str, str], *objects: Any, to: str = "", limit: str = "") -> MovePlan:  # noqa: ANN401
    claims: dict[str, Any] = {}
    volumes: dict[str, Any] = {}
    for name, on in nodes_of_claims.items():
        claims[name] = {"metadata": {"name": name, "uid": name}, "spec": {"volumeName": name}}
        volumes[name] = {
            "metadata": new_local_volume_metadata(on, name, VolumeDirectoryState.PRESENT),
            "spec": {**local_volume_path_and_affinity(on, name), "claimRef": {"uid": name}},
        }
        volumes[name]["metadata"]["annotations"][ENFORCED_LIMIT] = limit
    workloads = [obj for obj in objects if "template" in obj["spec"]]
    pods = [obj for obj in objects if "containers" in obj["spec"]]
    devices = DeviceState(
        {"gpu": GPU},
        [obj for obj in objects if obj.get("kind") == "ResourceSlice"],
        [obj for obj in objects if obj.get("kind") == "ResourceClaim"],
    )
    nodes = {n: node(n) for n in "abc"}
    nodes["c"]["metadata"]["labels"][DISK_IMAGES_LABEL] = "true"
    state = ClusterState("shop", nodes, volumes, claims, pods, workloads, devices)
    return plan_move(state, MoveRequest(volume=next(iter(claims)), node=to))


def test_volumes_that_are_linked_by_pods_go_to_the_emptiest_node() -> None:
    claims = {"one": "a", "two": "a", "three": "a", "alone": "a", "other": "b"}
    moved = plan(claims, pod("a", "one", "two"), pod("a", "two", "three"), pod("a", "alone"))
    assert (set(moved.volumes), moved.target, len(moved.pods)) == ({"one", "two", "three"}, "c", 2)


def test_a_disk_image_goes_to_a_node_that_can_have_it() -> None:
    """The move chose the emptiest node, and then failed there for the lack of xfsprogs."""
    claims = {"one": "a", "other": "c"}
    assert [plan(claims, limit=limit).target for limit in ("", "1Gi")] == ["b", "c"]


def test_a_stateful_set_without_pods_keeps_each_replica_s_volumes_together() -> None:
    templates = [{"metadata": {"name": name}} for name in ("data", "wal")]
    spec = {"template": {"spec": {}}, "volumeClaimTemplates": templates}
    claims = dict.fromkeys(("data-db-0", "wal-db-0", "data-db-1", "wal-db-1"), "a")
    moved = plan(claims, {"metadata": {"name": "db"}, "spec": spec})
    assert set(moved.volumes) == {"data-db-0", "wal-db-0"}


@pytest.mark.parametrize("to", ["", "c"])
def test_a_repetition_unites_a_split_group(to: str) -> None:
    moved = plan({"one": "c", "two": "a"}, pod("", "one", "two"), to=to)
    assert (set(moved.volumes), moved.target) in (({"two"}, "c"), ({"one"}, to or "a"))


@pytest.mark.parametrize(
    ("spec", "obstacle"),
    [
        ({"nodeSelector": {HOSTNAME: "a"}}, "does not match the nodeSelector"),
        ({"containers": [{"resources": {"requests": {"cpu": "600m"}}}]}, "has too little cpu"),
        (
            {
                "affinity": {
                    "podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [APART]}
                }
            },
            "has a pod that the anti-affinity",
        ),
    ],
)
def test_a_node_that_cannot_run_the_pod_is_rejected(spec: dict[str, Any], obstacle: str) -> None:
    with pytest.raises(Conflict, match=f"b {obstacle}"):
        plan({"one": "a"}, pod("a", "one", **spec), pod("b", **spec), to="b")


def allocated(name: str, on: str, *users: str) -> Any:  # noqa: ANN401 - partial
    """Return a claim that has the device `x` of a node, for the pods on some nodes."""
    claim = new_claim(name, new_request())
    term = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": [on]}]}
    allocation = {
        "devices": {"results": [{"driver": DRIVER, "pool": on, "device": "x"}]},
        "nodeSelector": {"nodeSelectorTerms": [term]},
    }
    status = {"allocation": allocation, "reservedFor": [{"uid": user} for user in users]}
    return {**claim, "metadata": {"name": name, "namespace": "shop"}, "status": status}


@pytest.mark.parametrize(
    "spec",
    [
        {"resourceClaims": [{"name": "gpu", "resourceClaimName": "mine"}]},
        {"containers": [{"resources": {"requests": {"example.com/gpu": "1"}}}]},
    ],
)
def test_a_volume_goes_to_a_node_with_a_free_device_of_the_class(spec: dict[str, Any]) -> None:
    objects = pod("a", "one", **spec), allocated("mine", "a", "a"), new_slice("c", "x")
    assert plan({"one": "a"}, *objects, new_slice("b", "x", driver="other")).target == "c"
    with pytest.raises(Conflict, match="c has too few free devices of the class gpu"):
        plan({"one": "a"}, *objects, allocated("theirs", "c", "c"))


def test_a_claim_that_another_pod_keeps_holds_the_volume_back() -> None:
    user = pod("a", "one", resourceClaims=[{"name": "gpu", "resourceClaimName": "ours"}])
    with pytest.raises(Conflict, match="b lacks the devices of the ResourceClaim ours"):
        plan({"one": "a"}, user, allocated("ours", "a", "a", "stays"), new_slice("b", "x"))
