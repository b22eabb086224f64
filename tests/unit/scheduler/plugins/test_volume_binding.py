"""Volumes decide where pods can run, and are bound where pods will run."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest
from msgspec.structs import replace
from tests.support.cost import calls_on_loop

from decube.kube.volume_kinds import DISK_IMAGES_LABEL, KIND
from decube.kube.volumes import BETA_STORAGE_CLASS, BIND_COMPLETED, LOCAL_PROVISIONER, SELECTED_NODE
from decube.scheduler.algorithm import SchedulingAlgorithm
from decube.scheduler.cache.cache import AssignedPod, SchedulerCache
from decube.scheduler.framework import Framework
from decube.scheduler.plugins.volume_binding import ClaimBinding
from decube.scheduler.pod_info import GROUP_LABEL, GROUP_SIZE_LABEL, PodInfo, PodInfoCache
from decube.scheduler.preemption import find_best_preemption_candidate
from decube.scheduler.queue import QueuedPod
from decube.scheduler.structs import (
    Node,
    PersistentVolume,
    PersistentVolumeClaim,
    Pod,
    StorageClass,
)
from decube.store.types import KeyValue, Revision


@pytest.fixture
def cache() -> SchedulerCache:
    cache = SchedulerCache()
    for name in ("node-0", "node-1", "node-2"):
        node = {"metadata": {"name": name}, "status": {"allocatable": {"pods": "10"}}}
        cache.nodes.add_or_update_node(msgspec.convert(node, Node))
    for name, provisioner in (("local", "kubernetes.io/no-provisioner"), ("disks", "example.com")):
        kind = {"provisioner": provisioner, "volumeBindingMode": "WaitForFirstConsumer"}
        cache.storage.classes[name] = msgspec.convert(kind, StorageClass)
    return cache


def add_claim(cache: SchedulerCache, kind: str, volume: str = "", **annotations: str) -> None:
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
    cache.storage.claims["default", "data"] = msgspec.convert(claim, PersistentVolumeClaim)
    cache.storage.version += 1


def add_volume(cache: SchedulerCache, name: str, node: str, size: str = "1Gi") -> None:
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
    cache.storage.set_volume(name, msgspec.convert(volume, PersistentVolume))
    cache.storage.version += 1


def pod_info(*claims: str, labels: dict[str, str] | None = None, priority: int = 0) -> PodInfo:
    volumes = [{"persistentVolumeClaim": {"claimName": name}} for name in claims or ["data"]]
    spec: dict[str, Any] = {"containers": [{}], "volumes": volumes, "priority": priority}
    pod = {"metadata": {"name": "a", "namespace": "default", "labels": labels or {}}, "spec": spec}
    return PodInfoCache().get_or_create(msgspec.convert(pod, Pod))


def queued(name: str, info: PodInfo) -> QueuedPod:
    return QueuedPod(("default", name), name, info, KeyValue(b"", b"", Revision(1), Revision(1), 1))


def test_a_bound_volume_decides_the_node(cache: SchedulerCache) -> None:
    add_volume(cache, "disk", "node-1")
    add_claim(cache, "local", volume="disk")
    assert Framework(cache).find_best_node(pod_info()).node == "node-1"
    assert Framework(cache).volume_binding.choose_claim_bindings(pod_info(), "node-1") == []


def test_a_volume_follows_the_labels_of_nodes(cache: SchedulerCache) -> None:
    term = {"matchExpressions": [{"key": "rack", "operator": "In", "values": ["1"]}]}
    volume = {"spec": {"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}}
    cache.storage.set_volume("disk", msgspec.convert(volume, PersistentVolume))
    add_claim(cache, "local", volume="disk")
    framework = Framework(cache)
    assert not framework.find_best_node(pod_info()).node
    metadata = {"name": "node-1", "labels": {"rack": "1"}}
    node = {"metadata": metadata, "status": {"allocatable": {"pods": "10"}}}
    cache.nodes.add_or_update_node(msgspec.convert(node, Node))
    assert framework.find_best_node(pod_info()).node == "node-1"


def test_the_smallest_volume_is_taken(cache: SchedulerCache) -> None:
    for name, size in (("tiny", "1Mi"), ("large", "9Gi"), ("right", "2Gi")):
        add_volume(cache, name, "node-2", size)
    add_claim(cache, "local")
    assert Framework(cache).find_best_node(pod_info()).node == "node-2"
    assert Framework(cache).volume_binding.choose_claim_bindings(pod_info(), "node-2") == [
        ClaimBinding("data", "right")
    ]


def test_a_new_volume_is_made_for_the_chosen_node(cache: SchedulerCache) -> None:
    add_claim(cache, "disks")
    assert Framework(cache).volume_binding.choose_claim_bindings(pod_info(), "node-0") == [
        ClaimBinding("data", "")
    ]
    add_claim(cache, "disks", **{SELECTED_NODE: "node-2"})
    assert Framework(cache).find_best_node(pod_info()).node == "node-2"


def test_a_waiting_pod_names_the_missing_volume(cache: SchedulerCache) -> None:
    def why() -> str:
        return Framework(cache).run_filters(pod_info()).failed_scheduling_message(3)

    start = "0/3 nodes are available:"
    assert why() == f'{start} persistentvolumeclaim "data" not found.'
    add_claim(cache, "")
    assert why() == f"{start} pod has unbound immediate PersistentVolumeClaims."
    add_claim(cache, "local")
    assert why() == f"{start} 3 node(s) didn't find available persistent volumes to bind."


def copy_claim(cache: SchedulerCache, name: str) -> None:
    claim = cache.storage.claims["default", "data"]
    cache.storage.claims["default", name] = replace(
        claim, metadata=replace(claim.metadata, name=name)
    )


def test_a_node_needs_a_volume_for_each_claim(cache: SchedulerCache) -> None:
    """One volume counted for all claims, and the others then waited on that node forever."""
    for name, node in (("a", "node-0"), ("b", "node-1"), ("c", "node-1")):
        add_volume(cache, name, node)
    add_claim(cache, "local")
    copy_claim(cache, "logs")
    framework, pod = Framework(cache), pod_info("data", "logs")
    assert framework.run_filters(pod).feasible.rows() == [1]
    assert framework.volume_binding.choose_claim_bindings(pod, "node-1") == [
        ("data", "b"),
        ("logs", "c"),
    ]


def test_a_chosen_volume_is_not_chosen_again_before_it_is_written(cache: SchedulerCache) -> None:
    add_volume(cache, "disk", "node-1")
    add_claim(cache, "local")
    copy_claim(cache, "logs")
    framework, other = Framework(cache), pod_info("logs")
    assert framework.find_best_node(other).node == "node-1"
    framework.volume_binding.assume_bindings(pod_info(), "node-1", [ClaimBinding("data", "disk")])
    assert framework.find_best_node(pod_info()).node == "node-1"
    assert not framework.find_best_node(other).node
    del cache.storage.claims["default", "data"]
    cache.storage.version += 1
    assert framework.find_best_node(other).node == "node-1"


@pytest.mark.parametrize(
    "spec", [{"volumeMode": "Block"}, {"selector": {"matchLabels": {"a": "b"}}}]
)
def test_a_volume_must_have_the_mode_and_the_labels_of_the_claim(
    cache: SchedulerCache, spec: dict[str, Any]
) -> None:
    add_volume(cache, "disk", "node-1")
    claim = {"metadata": {"name": "data"}, "spec": {"storageClassName": "local", **spec}}
    cache.storage.claims["default", "data"] = msgspec.convert(claim, PersistentVolumeClaim)
    assert not Framework(cache).find_best_node(pod_info()).node


@pytest.mark.parametrize("prefix", ["topology", "failure-domain.beta"])
def test_the_zone_label_of_a_volume_restricts_its_pod(cache: SchedulerCache, prefix: str) -> None:
    """The label was ignored, so the pod went to a node that could not attach the volume."""

    def label_node(name: str, labels: dict[str, str]) -> None:
        metadata = {"name": name, "labels": labels}
        node = {"metadata": metadata, "status": {"allocatable": {"pods": "10"}}}
        cache.nodes.add_or_update_node(msgspec.convert(node, Node))

    volume = {"metadata": {"labels": {f"{prefix}.kubernetes.io/zone": "b__c"}}}
    cache.storage.set_volume("disk", msgspec.convert(volume, PersistentVolume))
    add_claim(cache, "local", volume="disk")
    framework = Framework(cache)
    for name in ("node-0", "node-1", "node-2"):
        label_node(name, {"topology.kubernetes.io/zone": "a"})
    assert not framework.find_best_node(pod_info()).node
    for labels in ({"topology.kubernetes.io/zone": "c"}, {}):
        label_node("node-1", labels)
        assert framework.find_best_node(pod_info()).node == "node-1"


def test_the_beta_annotation_names_the_class(cache: SchedulerCache) -> None:
    """The scheduler and the volume controller each waited for the other."""
    add_volume(cache, "disk", "node-1")
    add_claim(cache, "", **{BETA_STORAGE_CLASS: "local"})
    assert Framework(cache).find_best_node(pod_info()).node == "node-1"


@pytest.mark.parametrize(("phase", "node"), [("Bound", "node-1"), ("Released", "")])
def test_a_volume_is_bound_before_its_claim(cache: SchedulerCache, phase: str, node: str) -> None:
    """In between, the pod lost its room on the only node that it could still use."""
    add_volume(cache, "disk", "node-1")
    add_claim(cache, "local")
    volume = msgspec.to_builtins(cache.storage.volumes["disk"]) | {"status": {"phase": phase}}
    volume["spec"]["claimRef"] = {"namespace": "default", "name": "data"}
    cache.storage.set_volume("disk", msgspec.convert(volume, PersistentVolume))
    assert Framework(cache).find_best_node(pod_info()).node == node


def test_a_lost_claim_gets_no_pod(cache: SchedulerCache) -> None:
    """Its pod was scheduled to the node of a volume that belongs to another claim."""
    add_volume(cache, "disk", "node-1")
    add_claim(cache, "local", volume="disk", **{BIND_COMPLETED: "yes"})
    claim = cache.storage.claims["default", "data"]
    cache.storage.claims["default", "data"] = replace(
        claim, status=replace(claim.status, phase="Lost")
    )
    message = Framework(cache).run_filters(pod_info()).pre_filter_message
    assert message == 'persistentvolumeclaim "data" bound to non-existent persistentvolume "disk"'


@pytest.mark.parametrize("is_gang", [False, True])
@pytest.mark.parametrize("has_volume", [False, True])
def test_pods_that_share_a_new_claim_get_one_node(
    cache: SchedulerCache, *, is_gang: bool, has_volume: bool
) -> None:
    """Each got another node. With a second claim there, a pod then fitted on no node."""
    cache.storage.classes["local"] = cache.storage.classes["disks"]
    add_claim(cache, "local")
    if has_volume:
        add_volume(cache, "disk", "node-1")
    algorithm = SchedulingAlgorithm(cache)
    pods = [queued(name, pod_info(labels={GROUP_LABEL: "mpi"})) for name in "abc"]
    if is_gang:
        delayed = algorithm.gang_schedule_pod_group(pods).delayed
    else:
        delayed = [algorithm.schedule_one(pod).delayed[0] for pod in pods]
    assert [binding.node for binding in delayed] == [delayed[0].node] * 3


def test_a_gang_needs_a_volume_for_each_pod(cache: SchedulerCache) -> None:
    """All its pods counted on the same volume, which one of them then kept from other claims."""
    add_volume(cache, "disk", "node-1")
    add_claim(cache, "local")
    copy_claim(cache, "logs")
    labels = {GROUP_LABEL: "mpi", GROUP_SIZE_LABEL: "2"}
    pods = [queued(name, pod_info(name, labels=labels)) for name in ("data", "logs")]
    algorithm, generation = SchedulingAlgorithm(cache), cache.free_capacity_generation
    assert len(algorithm.gang_schedule_pod_group(pods).failures) == 2
    assert cache.free_capacity_generation == generation
    assert algorithm.schedule_one(queued("other", pod_info("logs"))).delayed


def test_preemption_does_not_delete_a_pod_that_waits_for_its_volume(cache: SchedulerCache) -> None:
    node = {"metadata": {"name": "node-1"}, "status": {"allocatable": {"pods": "1"}}}
    cache.nodes.add_or_update_node(msgspec.convert(node, Node))
    add_claim(cache, "disks", **{SELECTED_NODE: "node-1"})
    algorithm = SchedulingAlgorithm(cache)
    assert algorithm.schedule_one(queued("low", pod_info())).delayed
    (failure,) = algorithm.schedule_one(queued("high", pod_info(priority=1))).failures
    assert (failure.nominated_node, failure.victims) == ("node-1", [])
    assert ("default", "low") not in cache.pods


async def test_preemption_tries_only_the_nodes_of_a_volume(cache: SchedulerCache) -> None:
    """It tried 20 other nodes per attempt, or visited the pods of all nodes."""
    add_volume(cache, "disk", "node-29")
    add_claim(cache, "local", volume="disk")
    framework, pod, other = Framework(cache), pod_info(priority=1), pod_info("other")

    async def calls(node_count: int) -> int:
        for name in (f"node-{number}" for number in range(node_count)):
            node = {"metadata": {"name": name}, "status": {"allocatable": {"pods": "1"}}}
            cache.nodes.add_or_update_node(msgspec.convert(node, Node))
            cache.add_pod(("default", name), AssignedPod(other, name))
        diagnosis = framework.run_filters(pod)

        async def preempt() -> None:
            assert find_best_preemption_candidate(framework, pod, diagnosis).node == "node-29"

        return await calls_on_loop(preempt)

    assert 2 * await calls(30) > await calls(300)


def test_a_node_outside_the_affinity_and_the_zone_of_a_volume_counts_once(
    cache: SchedulerCache,
) -> None:
    zone = "topology.kubernetes.io/zone"
    node = {
        "metadata": {"name": "node-0", "labels": {zone: "a"}},
        "status": {"allocatable": {"pods": "1"}},
    }
    cache.nodes.add_or_update_node(msgspec.convert(node, Node))
    add_volume(cache, "disk", "gone")
    cache.storage.volumes["disk"].metadata.labels[zone] = "b"
    add_claim(cache, "local", volume="disk")
    assert Framework(cache).run_filters(pod_info()).node_counts_by_rejection_reason().total() == 3


@pytest.mark.parametrize("is_gang", [False, True])
def test_a_pod_that_still_waits_for_its_volume_changes_nothing(
    cache: SchedulerCache, *, is_gang: bool
) -> None:
    """Each attempt counted as a change that caused the next one, and wrote the claim again."""
    add_claim(cache, "disks", **{SELECTED_NODE: "node-1"})
    algorithm, pod = SchedulingAlgorithm(cache), queued("a", pod_info(labels={GROUP_LABEL: "mpi"}))
    generations = set()
    for _ in range(2):
        plan = algorithm.gang_schedule_pod_group([pod]) if is_gang else algorithm.schedule_one(pod)
        assert [binding.claims for binding in plan.delayed] == [[]]
        generations.add((cache.free_capacity_generation, cache.additions))
    assert len(generations) == 1


@pytest.mark.parametrize("has_volume", [False, True])
def test_a_gang_that_fails_keeps_what_another_pod_has_assumed(
    cache: SchedulerCache, *, has_volume: bool
) -> None:
    """A third pod then got the same volume, or another node for the same claim."""
    add_volume(cache, "disk", "node-1")
    add_claim(cache, "local" if has_volume else "disks")
    algorithm, storage = SchedulingAlgorithm(cache), cache.storage
    algorithm.schedule_one(queued("first", pod_info()))
    labels = {GROUP_LABEL: "mpi", GROUP_SIZE_LABEL: "2"}
    pods = [queued(name, pod_info(name, labels=labels)) for name in ("data", "missing")]
    before = cache.free_capacity_generation, cache.additions
    assert algorithm.gang_schedule_pod_group(pods).failures
    assert storage.assumed_claims if has_volume else storage.assumed_nodes
    assert (cache.free_capacity_generation, cache.additions) == before


@pytest.mark.parametrize(
    ("of_claim", "of_class", "label", "count"),
    [
        ("sized", "", "true", 1),
        ("", "growing", "true", 1),
        ("", "", "true", 3),
        ("sized", "", "false", 3),
    ],
)
def test_a_disk_image_gets_a_node_that_can_have_it(
    cache: SchedulerCache, of_claim: str, of_class: str, label: str, count: int
) -> None:
    """A claim with a size became a directory on a node without xfsprogs, beside one that had it."""
    metadata = {"name": "node-1", "labels": {DISK_IMAGES_LABEL: label}}
    node = {"metadata": metadata, "status": {"allocatable": {"pods": "10"}}}
    cache.nodes.add_or_update_node(msgspec.convert(node, Node))
    cache.storage.classes["own"] = replace(
        cache.storage.classes["local"], provisioner=LOCAL_PROVISIONER, parameters={"kind": of_class}
    )
    add_claim(cache, "own", "", **{KIND: of_claim})
    framework, pod = Framework(cache), pod_info()
    chosen = {framework.find_best_node(pod).node for _ in range(3)}
    assert ("node-1" in chosen, len(chosen)) == (True, count)
