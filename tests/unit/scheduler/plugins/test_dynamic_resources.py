"""What a comparison with kube-scheduler 1.34 cannot show: pools, partitions, limits and scores."""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

import msgspec
import pytest
from tests.support.orchestrator.devices import (
    DRIVER,
    new_claim,
    new_object,
    new_pod,
    new_request,
    new_slice,
)

from decube.kit.clock import ManualClock
from decube.kube.devices.claims import allocated_devices_of
from decube.kube.kinds import DEVICE_CLASSES, NODES, PODS, RESOURCE_CLAIMS, built_in_kind
from decube.kube.metadata import key_of
from decube.reconcile.supervisor import ControllerStatus
from decube.registry.strategies.lookup import strategy_for_kind
from decube.scheduler.algorithm import SchedulingAlgorithm
from decube.scheduler.cache.cache import SchedulerCache
from decube.scheduler.devices.extended_resources import new_extended_claim
from decube.scheduler.event_handlers import SchedulerEventHandler
from decube.scheduler.queue import SchedulingQueue
from decube.store.types import KeyValue

if TYPE_CHECKING:
    from decube.kube.api import Pod
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object


class Cluster:
    """The nodes `a` and `b`, with some more objects."""

    def __init__(self, *objects: Object) -> None:
        self.cache, self._queue, self._count = SchedulerCache(), SchedulingQueue(ManualClock()), 0
        self._events = SchedulerEventHandler(self.cache, self._queue, ControllerStatus())
        self._algorithm = SchedulingAlgorithm(self.cache)
        self._put(DEVICE_CLASSES, new_object("DeviceClass", "gpu", {}))
        for name in "ab":
            status = {"allocatable": {"cpu": "99", "pods": "99"}}
            self._put(
                NODES, {"metadata": {"name": name, "labels": {"rack": name}}, "status": status}
            )
        self.add(*objects)

    def add(self, *objects: Object) -> None:
        for item in objects:
            self._put(built_in_kind(item["apiVersion"], item["kind"]), item)

    def _put(self, kind: ResourceKind, item: Object) -> None:
        self._count += 1
        item["metadata"]["uid"] = str(self._count)
        key = kind.key(*key_of(item))
        row = KeyValue(
            key=key,
            value=msgspec.json.encode(item),
            create_revision=1,
            mod_revision=self._count,
            version=1,
            lease=0,
        )
        self._events.handle_watch_event(kind, key, row)

    def allocate(self, *requests: Object, copies: int = 1, **fields: object) -> str:
        """Schedule a pod with new claims. Return its node and devices, or why it has none."""
        name = f"pod-{self._count}"
        names = [name, *(f"{name}-{index}" for index in range(1, copies))]
        for claim in (new_claim(item, *requests, **fields) for item in names):
            strategy_for_kind(RESOURCE_CLAIMS).set_defaults(claim)
            self._put(RESOURCE_CLAIMS, claim)
        self._put(PODS, new_pod(name, *names))
        (pod,) = self._queue.pop(1)
        plan = self._algorithm.schedule_one(pod)
        if plan.failures:
            return plan.failures[0].message
        self.claim = self.cache.devices.claim(pod.key) or {}
        devices = (result["device"] for result in allocated_devices_of(self.claim))
        return f"{plan.delayed[0].node}: {' '.join(devices)}"


def with_attribute(name: str, **values: int) -> Object:
    return {"name": name, "attributes": {key: {"int": value} for key, value in values.items()}}


def test_only_the_complete_newest_generation_of_a_pool_is_used() -> None:
    pool = {"name": "a", "generation": 2, "resourceSliceCount": 2}
    cluster = Cluster(new_slice("a", "old"), new_slice("a", "x", name="x", pool=pool))
    assert "a resource pool is currently being updated" in cluster.allocate()
    cluster.add(new_slice("a", "x", name="y", pool=pool))
    assert "a resource pool is currently invalid" in cluster.allocate()
    cluster.add(new_slice("a", "y", name="y", pool=pool))
    assert cluster.allocate(new_request(allocationMode="All")) == "a: x y"


@pytest.mark.parametrize(("generation", "count"), [(1, 1), (1, 2), (2, 1), (2, 2)])
@pytest.mark.parametrize("node", ["b", ""])
def test_a_slice_of_another_node_does_not_hide_a_complete_pool(
    node: str, generation: int, count: int
) -> None:
    """A node could take the devices of all others away, by naming their pools."""
    pool = {"name": "b", "generation": generation, "resourceSliceCount": count}
    own = new_slice(node, "x", name="b") if node else new_slice("", "x", name="b", allNodes=True)
    cluster = Cluster(own, new_slice("a", pool=pool))
    assert cluster.allocate() == "b: x"


def test_a_pool_of_several_nodes_needs_all_its_newest_slices() -> None:
    pool = {"name": "rack", "generation": 1, "resourceSliceCount": 2}
    cluster = Cluster(new_slice("a", "x", "y", pool=pool))
    assert "currently being updated" in cluster.allocate()
    cluster.add(new_slice("b", pool=pool))
    assert cluster.allocate() == "a: x"
    cluster.add(new_slice("b", pool=pool | {"generation": 2, "resourceSliceCount": 1}))
    assert "2 cannot allocate all claims" in cluster.allocate()


def test_partitions_that_overlap_are_not_allocated_together() -> None:
    def partition(name: str, size: str, node: str) -> Object:
        consumed = {"counterSet": "board", "counters": {"memory": {"value": size}}}
        return {"name": name, "consumesCounters": [consumed], "nodeName": node}

    pool = {"name": "boards", "generation": 1, "resourceSliceCount": 2}
    counters = [{"name": "board", "counters": {"memory": {"value": "8Gi"}}}]
    devices = partition("whole", "8Gi", "a"), *(partition(name, "4Gi", "b") for name in "xyz")
    cluster = Cluster(
        new_slice("", name="counters", pool=pool, allNodes=True, sharedCounters=counters),
        new_slice("", *devices, name="devices", pool=pool, perDeviceNodeSelection=True),
    )
    assert "cannot allocate" in cluster.allocate(new_request(count=3))
    assert cluster.allocate(new_request(count=2)) == "b: x y"
    assert "2 cannot allocate" in cluster.allocate()


def test_a_device_on_the_network_keeps_the_selector_of_its_slice() -> None:
    term = {"matchExpressions": [{"key": "rack", "operator": "In", "values": ["b"]}]}
    selector = {"nodeSelectorTerms": [term]}
    cluster = Cluster(new_slice("", "x", name="rack", nodeSelector=selector))
    assert cluster.allocate() == "b: x"
    assert cluster.claim["status"]["allocation"]["nodeSelector"] == selector


def test_distinct_attributes_skip_equal_devices() -> None:
    devices = (with_attribute(name, port=port) for name, port in zip("xyz", (1, 1, 2), strict=True))
    constraints = [{"distinctAttribute": f"{DRIVER}/port"}]
    assert (
        Cluster(new_slice("a", *devices)).allocate(new_request(count=2), constraints=constraints)
        == "a: x z"
    )


def test_the_node_with_the_first_alternative_is_preferred() -> None:
    cluster = Cluster(new_slice("a", *"wx"), new_slice("b", *"stuvyz"))
    alternatives = [
        {"name": f"n{count}", "deviceClassName": "gpu", "count": count} for count in (3, 1)
    ]
    found = [cluster.allocate({"name": "gpu", "firstAvailable": alternatives}) for _ in range(3)]
    assert found == ["b: s t u", "b: v y z", "a: w"]


def test_a_selector_that_fails_on_one_node_stops_the_pod() -> None:
    cluster = Cluster(new_slice("a", with_attribute("x", size=1)), new_slice("b", "y"))
    message = cluster.allocate(new_request("gpu", f'device.attributes["{DRIVER}"].size == 1'))
    assert "request gpu: selector #0: CEL runtime error: no such key: size" in message


def test_hopeless_searches_end() -> None:
    devices = [with_attribute(f"d{index}", numa=index % 4) for index in range(64)]
    cluster = Cluster(new_slice("a", *devices), new_slice("b", *"stuvwxyz"))
    same = [{"matchAttribute": f"{DRIVER}/numa"}]
    requests = [new_request(f"r{index}") for index in range(17)]
    assert "1 cannot allocate all claims, 1 timed out" in cluster.allocate(
        *requests, constraints=same
    )
    assert "2 cannot allocate" in cluster.allocate(new_request(count=17), constraints=same)
    assert "at most 32 devices" in cluster.allocate(
        new_request(allocationMode="All", count=0), new_request("more", count=9)
    )


def test_the_work_before_a_search_is_bounded() -> None:
    """Each request was compared with each device, however many there were of both."""
    pool = {"name": "a", "generation": 1, "resourceSliceCount": 4}
    slices = (
        new_slice("a", *(f"{name}{index}" for index in range(128)), name=name, pool=pool)
        for name in "wxyz"
    )
    cluster = Cluster(*slices)
    choices = [{"name": f"n{index}", "deviceClassName": "gpu"} for index in range(8)]
    requests = [{"name": f"r{index}", "firstAvailable": choices} for index in range(32)]
    assert "at most 256 claims and requests" in cluster.allocate(*requests, copies=2)
    assert "at most 256 claims and requests" in cluster.allocate(copies=257)
    assert "timed out" in cluster.allocate(*requests)
    assert cluster.allocate(copies=32) == "a: w0"


def test_init_containers_borrow_the_extended_resources_of_later_containers() -> None:
    def container(name: str, count: int) -> Object:
        return {"name": name, "resources": {"requests": {"example.com/gpu": str(count)}}}

    init = [container("small", 1), container("large", 3)]
    pod = new_pod("pod", containers=[container("main", 1)], initContainers=init)
    pod["metadata"]["uid"] = "1"
    claim, status = new_extended_claim(cast("Pod", pod), {"example.com/gpu": "gpu"})
    counts = {
        item["name"]: item["exactly"]["count"] for item in claim["spec"]["devices"]["requests"]
    }
    assert counts == {"container-1-request-0": 2, "container-2-request-0": 1}
    used = [
        (item["containerName"], counts[item["requestName"]]) for item in status["requestMappings"]
    ]
    assert used == [("main", 1), ("small", 1), ("large", 1), ("large", 2)]
