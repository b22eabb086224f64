"""The scheduler decides like a slow implementation of the same rules."""

from __future__ import annotations

from collections import Counter
from copy import deepcopy
from random import Random  # noqa: TID251 - seeded
from typing import Any

import msgspec
import pytest
from tests.support.orchestrator.slow_scheduler import (
    HOSTNAME,
    PREFERRED,
    REQUIRED,
    ZONE,
    Object,
    SlowCluster,
)

from decube.kit.clock import ManualClock
from decube.kube.kinds import SERVICES, STATEFUL_SETS, ResourceKind
from decube.model.selector import Selector
from decube.reconcile.supervisor import ControllerStatus
from decube.scheduler.cache.cache import AssignedPod, SchedulerCache
from decube.scheduler.event_handlers import SchedulerEventHandler
from decube.scheduler.framework import Framework
from decube.scheduler.pod_info import PodInfo, PodInfoCache
from decube.scheduler.queue import SchedulingQueue
from decube.scheduler.structs import Node, Pod, Service, ServiceSpec
from decube.store.types import KeyValue, Revision


def random_node(random: Random, number: int) -> Object:
    labels = {HOSTNAME: f"node-{number}", "disk": random.choice(["ssd", "hdd"])}
    if random.random() < 0.8:
        labels[ZONE] = random.choice("abc")
    effect = random.choice(["NoSchedule", "PreferNoSchedule"])
    is_tainted, is_cordoned = random.random() < 0.3, random.random() < 0.1
    return {
        "metadata": {"name": f"node-{number}", "labels": labels},
        "spec": {
            "taints": [{"key": "gpu", "effect": effect}] if is_tainted else [],
            "unschedulable": is_cordoned,
        },
        "status": {
            "allocatable": {
                "cpu": f"{random.randint(1, 4)}000m",
                "memory": f"{random.randint(1, 4)}Gi",
                "pods": str(random.randint(2, 9)),
            }
        },
    }


def random_pod(random: Random) -> Object:
    """Return a pod with each feature now and then."""
    container: dict[str, Any] = {"image": "web"}
    spec: dict[str, Any] = {"containers": [container], "affinity": {}}
    if random.random() < 0.7:
        container["resources"] = {
            "requests": {
                "cpu": f"{random.randint(0, 9) * 100}m",
                "memory": f"{random.randint(0, 9) * 100}Mi",
            }
        }
    if random.random() < 0.2:
        container["ports"] = [{"hostPort": random.choice([80, 443])}]
    if random.random() < 0.2:
        spec["nodeSelector"] = {"disk": "ssd"}
    if random.random() < 0.3:
        spec["tolerations"] = [{"key": "gpu", "operator": "Exists"}]
    if random.random() < 0.3:
        condition = {"key": ZONE, "operator": "In", "values": ["a", "b"]}
        preference = {"weight": 5, "preference": {"matchExpressions": [condition]}}
        spec["affinity"]["nodeAffinity"] = {PREFERRED: [preference]}
    if random.random() < 0.4:
        spec["topologySpreadConstraints"] = [
            {
                "maxSkew": random.randint(1, 2),
                "topologyKey": random.choice([ZONE, HOSTNAME]),
                "whenUnsatisfiable": random.choice(["DoNotSchedule", "ScheduleAnyway"]),
                "labelSelector": random_selector(random),
            }
            for _ in range(random.randint(1, 2))
        ]
    for kind in ("podAffinity", "podAntiAffinity"):
        spec["affinity"][kind] = {
            REQUIRED: [random_term(random)] if random.random() < 0.2 else [],
            PREFERRED: [
                {"weight": random.randint(1, 9), "podAffinityTerm": random_term(random)}
                for _ in range(random.randint(0, 2))
            ],
        }
    owners = [{"kind": "ReplicaSet", "controller": True}] if random.random() < 0.5 else []
    return {
        "metadata": {
            "ownerReferences": owners,
            "namespace": random.choice(["red", "blue"]),
            "labels": {"app": random.choice("xyz")},
        },
        "spec": spec,
    }


def random_selector(random: Random) -> Object:
    return {"matchLabels": {"app": random.choice("xyz")} if random.random() < 0.9 else {}}


def random_term(random: Random) -> Object:
    key = random.choice([ZONE, HOSTNAME])
    return {"labelSelector": random_selector(random), "topologyKey": key}


@pytest.mark.parametrize("seed", range(40))
def test_decisions_are_those_of_the_slow_scheduler(seed: int) -> None:
    random = Random(seed)  # noqa: S311 - repeatable
    nodes = [random_node(random, number) for number in range(random.randint(1, 8))]
    slow, cache, pod_infos = SlowCluster(nodes), SchedulerCache(), PodInfoCache()
    framework = Framework(cache)
    for node in nodes:
        cache.nodes.add_or_update_node(msgspec.convert(node, Node))
    templates = [random_pod(random) for _ in range(6)]
    for number in range(25):
        if random.random() < 0.1:
            index = random.randrange(len(nodes))
            nodes[index] = random_node(random, index)
            cache.nodes.add_or_update_node(msgspec.convert(nodes[index], Node))
        pod = deepcopy(random.choice(templates))
        pod["metadata"]["name"] = f"pod-{number}"
        pod_info = pod_infos.get_or_create(msgspec.convert(pod, Pod))
        result = framework.find_best_node(pod_info)
        reasons = Counter(reason for node in nodes for reason in slow.reasons(pod, node))
        assert result.diagnosis.node_counts_by_rejection_reason() == reasons
        if not result.node:
            assert slow.best(pod) == set()
            continue
        assert result.node in slow.best(pod)
        pod["spec"]["nodeName"] = result.node
        slow.pods.append(pod)
        cache.add_pod(("", pod["metadata"]["name"]), AssignedPod(pod_info, result.node))
        if random.random() < 0.2:
            gone = slow.pods.pop(random.randrange(len(slow.pods)))
            cache.remove_pod(("", gone["metadata"]["name"]))


def small_and_large_node(images_of_small: tuple[Object, ...] = ()) -> SchedulerCache:
    cache = SchedulerCache()
    for name, cpu, images in (("small", "2", images_of_small), ("large", "16", ())):
        status = {"allocatable": {"cpu": cpu, "pods": "9"}, "images": images}
        node = {"metadata": {"name": name, "labels": {HOSTNAME: name}}, "status": status}
        cache.nodes.add_or_update_node(msgspec.convert(node, Node))
    return cache


@pytest.mark.parametrize(
    ("kind", "selector"),
    [(STATEFUL_SETS, {"matchLabels": {"app": "db"}}), (SERVICES, {"app": "db"})],
    ids=["StatefulSet", "Service"],
)
def test_the_pods_of_a_selector_are_spread_by_default(kind: ResourceKind, selector: Object) -> None:
    """Replicas of two revisions, and those that an operator creates, shared the largest node."""
    cache = small_and_large_node()
    framework, infos = Framework(cache), PodInfoCache()
    handler = SchedulerEventHandler(cache, SchedulingQueue(ManualClock()), ControllerStatus())

    def replica(version: str) -> PodInfo:
        metadata = {
            "namespace": "default",
            "labels": {"app": "db", "version": version},
            "ownerReferences": [{"kind": kind.kind, "name": "db", "controller": True}],
        }
        pod = {"metadata": metadata, "spec": {"containers": [{}]}}
        return infos.get_or_create(msgspec.convert(pod, Pod))

    cache.add_pod(("default", "db-0"), AssignedPod(replica("1"), "large"))
    new, key = replica("2"), kind.key("default", "db")
    row = KeyValue(
        key, msgspec.json.encode({"spec": {"selector": selector}}), Revision(1), Revision(1), 1
    )
    for event, node in ((row, "small"), (None, "large")):
        handler.handle_watch_event(kind, key, event)
        assert framework.find_best_node(new).node == node


@pytest.mark.parametrize(
    "spec",
    [
        {"containers": [{"image": "model"}]},
        {"containers": [{}], "volumes": [{"image": {"reference": "model"}}]},
    ],
    ids=["container", "volume"],
)
def test_a_pod_prefers_the_node_that_has_its_image(spec: Object) -> None:
    """The images of volumes did not count."""
    cache = small_and_large_node(({"names": ["model:latest"], "sizeBytes": 2**31},))
    info = PodInfoCache().get_or_create(msgspec.convert({"spec": spec}, Pod))
    assert Framework(cache).find_best_node(info).node == "small"


def test_a_pod_is_compared_only_with_services_that_may_select_it() -> None:
    """With 5,000 Services in its namespace, a pod took nine times as long to schedule."""
    compared: list[str] = []

    class CountedSelector(dict[str, str]):
        def items(self) -> Any:  # noqa: ANN401 - `dict_items` cannot be imported
            compared.append(self["id"])
            return super().items()

    cache = SchedulerCache().default_selectors
    for name in map(str, range(100)):
        cache.set_service(("", name), Service(ServiceSpec(CountedSelector(app="db", id=name))))
    compared.clear()
    metadata = {"labels": {"app": "db", "id": "7"}}
    pod = msgspec.convert({"metadata": metadata, "spec": {"containers": [{}]}}, Pod)
    selector = cache.selector_for_pod(PodInfoCache().get_or_create(pod))
    assert selector == Selector.equal_to(pod.metadata.labels)
    assert len(compared) <= 2
