"""The scheduler binds stored pods and explains why others wait."""

from __future__ import annotations

import asyncio
from functools import partial
from itertools import count
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.orchestrator.slow_scheduler import REQUIRED
from tests.support.store.round_trips import RoundTripCounter, counting_round_trips
from tests.support.waiting import WAIT_S_MAX

from decube.kit.clock import SystemClock
from decube.kit.errors import Unavailable
from decube.kit.ids import SequentialIds
from decube.kube.errors import StatusError
from decube.kube.kinds import (
    EVENTS,
    NAMESPACES,
    PERSISTENT_VOLUME_CLAIMS,
    PERSISTENT_VOLUMES,
    PODS,
    STORAGE_CLASSES,
    built_in_kind,
)
from decube.kube.volumes import SELECTED_NODE
from decube.registry.cache.listers import ObjectLister
from decube.registry.cache.watch_caches import WatchCacheManager
from decube.registry.options import DeleteOptions, WriteOptions
from decube.registry.service import Registry
from decube.registry.storage.rows import decode_stored_object, read_stored_object
from decube.scheduler.pod_info import GROUP_LABEL, GROUP_SIZE_LABEL
from decube.scheduler.start import run_scheduler_once_node_or_pod_exists
from decube.store.types import Put, Txn

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object
    from decube.store.types import TxnResult

NODES = built_in_kind("v1", "Node")


class Cluster:
    """A store with a running scheduler."""

    def __init__(
        self, store: RoundTripCounter, registry: Registry, caches: WatchCacheManager
    ) -> None:
        self.store = store
        self.registry = registry
        self._watch_caches = caches

    async def node(self, name: str, cpu: str = "2", labels: dict[str, str] | None = None) -> None:
        metadata = {"name": name, "labels": labels or {}}
        await self.registry.create(NODES, {"metadata": metadata}, WriteOptions())
        status = {"allocatable": {"cpu": cpu, "memory": "4Gi", "pods": "110"}}
        await self.registry.update(
            NODES,
            ("", name),
            lambda node: {**node, "status": status},
            WriteOptions(subresource="status"),
        )

    async def pod(self, name: str, labels: dict[str, str] | None = None, **spec: object) -> None:
        container = {"name": "main", "image": "web", "resources": {"requests": {"cpu": "1"}}}
        metadata = {"name": name, "namespace": "default", "labels": labels or {}}
        pod = {"metadata": metadata, "spec": {"containers": [container], **spec}}
        await self.registry.create(PODS, pod, WriteOptions())

    async def claim(self, provisioner: str) -> Object:
        """Create a claim that waits for its first consumer, and return a pod's volume with it."""
        kind = {
            "metadata": {"name": "disks"},
            "provisioner": provisioner,
            "volumeBindingMode": "WaitForFirstConsumer",
        }
        await self.registry.create(STORAGE_CLASSES, kind, WriteOptions())
        spec = {
            "storageClassName": "disks",
            "accessModes": ["ReadWriteOnce"],
            "resources": {"requests": {"storage": "1Gi"}},
        }
        claim = {"metadata": {"name": "data", "namespace": "default"}, "spec": spec}
        await self.registry.create(PERSISTENT_VOLUME_CLAIMS, claim, WriteOptions())
        return {"name": "data", "persistentVolumeClaim": {"claimName": "data"}}

    def fail_once(self, method: str, error: Exception) -> None:
        async def fail(*_: object) -> None:
            delattr(self.registry, method)
            raise error

        setattr(self.registry, method, fail)

    async def when(self, kind: ResourceKind, holds: Callable[[Object], Any]) -> Object:
        """Return the first object for which a condition holds."""
        cache = self._watch_caches.for_kind(kind).cache
        async with asyncio.timeout(WAIT_S_MAX):
            await cache.wait_until_loaded()
            seen = cache.revision
            items = [decode_stored_object(kind, entry.row.value, 0) for entry in cache.entries()]
            if found := [item for item in items if holds(item)]:
                return found[0]
            async for events in cache.watch(seen):
                for event in events:
                    if event.after and holds(
                        item := decode_stored_object(kind, event.after.row.value, 0)
                    ):
                        return item
        raise AssertionError

    async def node_of(self, name: str) -> str:
        pod = await self.when(
            PODS, lambda pod: pod["metadata"]["name"] == name and pod["spec"].get("nodeName")
        )
        return str(pod["spec"]["nodeName"])


@pytest.fixture
async def cluster(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Cluster]:
    monkeypatch.setattr("decube.scheduler.queue._INITIAL_BACKOFF_S", 0.05)
    async with counting_round_trips() as store:
        clock = SystemClock()
        caches = WatchCacheManager(store)
        listers = ObjectLister(store, caches, clock)
        registry = Registry(
            store,
            clock,
            SequentialIds(),
            listers=listers,
            disabled_plugins=frozenset({"Priority", "ServiceAccount"}),
        )
        await registry.create(NAMESPACES, {"metadata": {"name": "default"}}, WriteOptions())
        tasks = [
            asyncio.create_task(caches.run()),
            asyncio.create_task(run_scheduler_once_node_or_pod_exists(registry, caches, clock)),
        ]
        yield Cluster(store, registry, caches)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def test_pods_get_nodes(cluster: Cluster) -> None:
    for name in ("node-1", "node-2"):
        await cluster.node(name)
    for name in ("a", "b"):
        await cluster.pod(name)
    assert {await cluster.node_of("a"), await cluster.node_of("b")} == {"node-1", "node-2"}
    event = await cluster.when(EVENTS, lambda event: event["involvedObject"]["name"] == "a")
    assert event["message"].startswith("Successfully assigned default/a to node-")


async def test_a_pod_that_shrinks_makes_room_once_its_node_has_resized_it(cluster: Cluster) -> None:
    async def write(subresource: str, change: Callable[[Object], Object]) -> None:
        options = WriteOptions(subresource=subresource)
        await cluster.registry.update(
            PODS, ("default", "a"), lambda pod: pod | change(pod), options
        )

    async def report(cpu: str) -> None:
        await write(
            "status", lambda pod: {"status": pod["status"] | {"allocatedResources": {"cpu": cpu}}}
        )

    await cluster.node("node", cpu="1500m")
    # Admission validates a resize against the cached node.
    await cluster.when(NODES, lambda node: node["status"].get("allocatable"))
    await cluster.pod("a", nodeName="node")
    await report("1")
    smaller = {"name": "main", "resources": {"requests": {"cpu": "500m"}}}
    await write("resize", lambda pod: {"spec": pod["spec"] | {"containers": [smaller]}})
    await cluster.pod("b")
    await cluster.when(EVENTS, lambda event: "Insufficient cpu" in event["message"])
    await report("500m")
    assert await cluster.node_of("b") == "node"


async def test_a_waiting_pod_says_why(cluster: Cluster) -> None:
    await cluster.node("small", cpu="500m")
    await cluster.pod("a")
    text = (
        "0/1 nodes are available: 1 Insufficient cpu. preemption: 0/1 nodes are available: "
        "1 Preemption is not helpful for scheduling."
    )
    pod = await cluster.when(PODS, lambda pod: pod["status"].get("conditions"))
    (condition,) = pod["status"]["conditions"]
    assert (condition["reason"], condition["message"]) == ("Unschedulable", text)
    assert condition["observedGeneration"] == pod["metadata"]["generation"]
    event = await cluster.when(EVENTS, lambda event: event["reason"] == "FailedScheduling")
    assert (event["type"], event["message"]) == ("Warning", text)
    await cluster.node("large")
    assert await cluster.node_of("a") == "large"


async def test_gates_and_other_schedulers_are_respected(cluster: Cluster) -> None:
    await cluster.node("node-1", cpu="9")
    await cluster.pod("gated", schedulingGates=[{"name": "example.com/wait"}])
    await cluster.pod("foreign", schedulerName="other")
    await cluster.pod("last")
    assert await cluster.node_of("last") == "node-1"
    for name in ("gated", "foreign"):
        assert "nodeName" not in (await cluster.registry.get(PODS, "default", name))["spec"]

    def open_gate(pod: Object) -> Object:
        return {**pod, "spec": {**pod["spec"], "schedulingGates": []}}

    await cluster.registry.update(PODS, ("default", "gated"), open_gate, WriteOptions())
    assert await cluster.node_of("gated") == "node-1"


async def test_a_group_is_bound_when_it_is_complete(cluster: Cluster) -> None:
    await cluster.node("node-1")
    labels = {GROUP_LABEL: "mpi", GROUP_SIZE_LABEL: "2"}
    await cluster.pod("a", labels)
    await cluster.when(PODS, lambda pod: pod["status"].get("conditions"))
    await cluster.pod("b", labels)
    assert [await cluster.node_of(name) for name in ("a", "b")] == ["node-1", "node-1"]


async def test_an_important_pod_replaces_another(cluster: Cluster) -> None:
    await cluster.node("node-1", cpu="1")
    await cluster.pod("a", terminationGracePeriodSeconds=0)
    await cluster.node_of("a")
    await cluster.pod("b", priorityClassName="system-node-critical", priority=2000001000)
    assert await cluster.node_of("b") == "node-1"
    event = await cluster.when(EVENTS, lambda event: event["reason"] == "Preempted")
    assert event["involvedObject"]["name"] == "a"


@pytest.mark.parametrize("error", [Unavailable("no leader"), StatusError("Forbidden", "not now")])
async def test_a_failed_preemption_is_retried(cluster: Cluster, error: Exception) -> None:
    """The pod waited five minutes."""
    await cluster.node("node-1", cpu="1")
    await cluster.pod("a", terminationGracePeriodSeconds=0)
    await cluster.node_of("a")
    cluster.fail_once("delete", error)
    await cluster.pod("b", priorityClassName="system-node-critical", priority=2000001000)
    assert await cluster.node_of("b") == "node-1"


async def test_a_pod_follows_the_labels_of_namespaces(cluster: Cluster) -> None:
    """It stayed unschedulable until some pod or node changed."""

    def label(obj: Object) -> Object:
        return {**obj, "metadata": {**obj["metadata"], "labels": {"team": "a"}}}

    await cluster.node("node-1")
    await cluster.registry.update(NODES, ("", "node-1"), label, WriteOptions())
    await cluster.pod("a", nodeName="node-1")
    team = {"matchLabels": {"team": "a"}}
    term = {"labelSelector": {}, "namespaceSelector": team, "topologyKey": "team"}
    await cluster.pod("b", affinity={"podAffinity": {REQUIRED: [term]}})
    await cluster.when(EVENTS, lambda event: "pod affinity rules" in event["message"])
    await cluster.registry.update(NAMESPACES, ("", "default"), label, WriteOptions())
    assert await cluster.node_of("b") == "node-1"


@pytest.mark.parametrize("does_write_fail", [True, False])
async def test_a_pod_waits_for_the_volume_of_its_node(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, *, does_write_fail: bool
) -> None:
    """After a failed write to its claim it waited five minutes, and otherwise for its backoff."""
    await cluster.node("node-1")
    volume = await cluster.claim("example.com/disks")
    if does_write_fail:
        cluster.fail_once("update", Unavailable("no leader"))
    else:
        for limit in ("_INITIAL_BACKOFF_S", "_BACKOFF_S_MAX"):
            monkeypatch.setattr(f"decube.scheduler.queue.{limit}", 3600)
    await cluster.pod("a", volumes=[volume])
    claim = await cluster.when(
        PERSISTENT_VOLUME_CLAIMS, lambda claim: claim["metadata"].get("annotations")
    )
    assert claim["metadata"]["annotations"] == {SELECTED_NODE: "node-1"}

    # What a provisioner and the controller of volumes do.
    disk = {
        "metadata": {"name": "disk"},
        "spec": {
            "capacity": {"storage": "1Gi"},
            "accessModes": ["ReadWriteOnce"],
            "csi": {"driver": "example.com", "volumeHandle": "1"},
        },
    }
    await cluster.registry.create(PERSISTENT_VOLUMES, disk, WriteOptions())
    claim_key = ("default", "data")
    await cluster.registry.update(
        PERSISTENT_VOLUME_CLAIMS,
        claim_key,
        lambda claim: {**claim, "spec": {**claim["spec"], "volumeName": "disk"}},
        WriteOptions(),
    )
    await cluster.registry.update(
        PERSISTENT_VOLUME_CLAIMS,
        claim_key,
        lambda claim: {**claim, "status": {"phase": "Bound"}},
        WriteOptions(subresource="status"),
    )
    assert await cluster.node_of("a") == "node-1"


async def test_a_pod_gives_up_a_node_that_was_never_written_to_its_claim(cluster: Cluster) -> None:
    await cluster.node("node-1")
    volume = await cluster.claim("example.com/disks")

    async def fail(*_: object) -> None:
        del cluster.registry.update
        await cluster.registry.delete(NODES, "", "node-1", DeleteOptions())
        await cluster.node("node-2")
        raise Unavailable("no leader")

    setattr(cluster.registry, "update", fail)  # noqa: B010 - mypy rejects an assignment
    await cluster.pod("a", volumes=[volume])
    claim = await cluster.when(
        PERSISTENT_VOLUME_CLAIMS, lambda claim: claim["metadata"].get("annotations")
    )
    assert claim["metadata"]["annotations"] == {SELECTED_NODE: "node-2"}


async def test_a_pod_that_keeps_changing_delays_no_other(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The scheduler repeated its binding for 30 s, and all other pods waited."""
    monkeypatch.setattr("decube.registry.conflicts.RETRY_S_MAX", 2 * WAIT_S_MAX)
    await cluster.pod("busy")
    busy, send = await read_stored_object(cluster.store, PODS, "default", "busy"), cluster.store.txn
    is_being_bound = asyncio.Event()

    async def rewrite_and_send(request: Txn) -> TxnResult:
        if any(compare.range.key == busy.key for compare in request.compares):
            await send(Txn(success=(Put(busy.key, busy.value),)))
            is_being_bound.set()
        return await send(request)

    monkeypatch.setattr(cluster.store, "txn", rewrite_and_send)
    await cluster.node("node-1")
    await is_being_bound.wait()
    await cluster.pod("a")
    assert await cluster.node_of("a") == "node-1"


@pytest.mark.parametrize("quiet_writes", [0, 1], ids=["condition", "deletion"])
async def test_a_victim_that_keeps_changing_delays_no_other_pod(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, quiet_writes: int
) -> None:
    """The scheduler repeated each write of the preemption for 30 s, and all other pods waited."""
    monkeypatch.setattr("decube.registry.conflicts.RETRY_S_MAX", 2 * WAIT_S_MAX)
    await cluster.node("node-1", cpu="1")
    await cluster.pod("busy", terminationGracePeriodSeconds=0)
    await cluster.node_of("busy")
    key, send, writes = PODS.key("default", "busy"), cluster.store.txn, count()
    is_being_preempted = asyncio.Event()

    async def rewrite_and_send(request: Txn) -> TxnResult:
        is_for_victim = any(compare.range.key == key for compare in request.compares)
        if is_for_victim and next(writes) >= quiet_writes:
            busy = await read_stored_object(cluster.store, PODS, "default", "busy")
            await send(Txn(success=(Put(key, busy.value),)))
            is_being_preempted.set()
        return await send(request)

    monkeypatch.setattr(cluster.store, "txn", rewrite_and_send)
    await cluster.pod("urgent", priorityClassName="system-node-critical", priority=2000001000)
    await is_being_preempted.wait()
    await cluster.pod("small", containers=[{"name": "main", "image": "web"}])
    assert await cluster.node_of("small") == "node-1"
    monkeypatch.setattr(cluster.store, "txn", send)
    assert await cluster.node_of("urgent") == "node-1"


async def test_a_pod_that_cannot_be_read_delays_no_other(cluster: Cluster) -> None:
    """A stored pod with an unknown operator ended the scheduler."""
    await cluster.node("node-1")
    await cluster.pod("wrong", schedulingGates=[{"name": "example.com/wait"}])
    term = {"matchExpressions": [{"key": "size", "operator": "Near", "values": ["1"]}]}
    affinity = {REQUIRED: {"nodeSelectorTerms": [term]}}

    def spoil(pod: Object) -> Object:
        spec = {**pod["spec"], "affinity": {"nodeAffinity": affinity}, "schedulingGates": []}
        return {**pod, "spec": spec}

    await cluster.registry.update(
        PODS, ("default", "wrong"), spoil, WriteOptions(is_validated=True)
    )
    await cluster.pod("right")
    assert await cluster.node_of("right") == "node-1"


async def test_a_pod_gets_the_topology_labels_of_its_node(cluster: Cluster) -> None:
    """Whether it is scheduled, created on the node, or bound by another scheduler."""
    zone, registry = {"topology.kubernetes.io/zone": "a"}, cluster.registry
    own = {"app": "web", "topology.kubernetes.io/zone": "replaced"}
    await cluster.node("node-1", "4", zone | {"disk": "ssd"})
    await cluster.pod("scheduled", own)
    await cluster.pod("placed", own, nodeName="node-1")
    await cluster.pod("nowhere", own, nodeName="missing")
    await cluster.pod("bound", schedulerName="other")
    options = WriteOptions(subresource="binding")
    binding = {"metadata": {"labels": own}, "target": {"kind": "Node", "name": "node-1"}}
    binding = await registry.admit_subresource_create(PODS, binding, options)
    await registry.bind_pod_to_node(("default", "bound"), binding, options)
    for name in ("scheduled", "placed", "bound", "nowhere"):
        expected = own | zone if await cluster.node_of(name) == "node-1" else own
        assert (await registry.get(PODS, "default", name))["metadata"]["labels"] == expected


@pytest.mark.parametrize("has_claims", [False, True])
async def test_gangs_and_volumes_are_bound_concurrently(
    cluster: Cluster, *, has_claims: bool
) -> None:
    """All other pods waited for one round trip after another."""
    await cluster.claim("disks.example.com")
    spec = (await cluster.registry.get(PERSISTENT_VOLUME_CLAIMS, "default", "data"))["spec"]
    names = [f"pod-{number}" for number in range(60)]

    async def create_pod(name: str) -> None:
        if not has_claims:
            await cluster.pod(name, {GROUP_LABEL: name, GROUP_SIZE_LABEL: "1"})
            return
        claim = {"metadata": {"name": name, "namespace": "default"}, "spec": spec}
        await cluster.registry.create(PERSISTENT_VOLUME_CLAIMS, claim, WriteOptions())
        volume = {"name": "data", "persistentVolumeClaim": {"claimName": name}}
        await cluster.pod(name, volumes=[volume])

    def has_node(name: str, obj: Object) -> bool:
        is_selected = SELECTED_NODE in obj["metadata"].get("annotations", {})
        return obj["metadata"]["name"] == name and (is_selected or "nodeName" in obj["spec"])

    await cluster.node("node-1", cpu="100")
    kind = PERSISTENT_VOLUME_CLAIMS if has_claims else PODS
    with cluster.store.at_most(len(names)):
        await asyncio.gather(*map(create_pod, names))
        for name in names:
            await cluster.when(kind, partial(has_node, name))
