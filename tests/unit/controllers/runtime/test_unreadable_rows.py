"""An unreadable row still exists: nothing is deleted because of it."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.control_plane import control_plane, new_control_plane
from tests.support.orchestrator.sample_objects import kind_named, sample
from tests.support.store.backends import embedded

from decube.controllers.daemon_set.controller import DaemonSetController
from decube.controllers.runtime.plan import DeleteStep
from decube.controllers.runtime.snapshot import CacheSnapshot
from decube.kit.errors import Corrupt
from decube.kube.errors import StatusError
from decube.registry.eviction import evict
from decube.registry.options import DeleteOptions
from decube.registry.storage.selection import SelectionPredicate
from decube.store.types import Revision

if TYPE_CHECKING:
    from tests.support.orchestrator.control_plane import ControlPlane


async def damage(plane: ControlPlane, kind: str, name: str, namespace: str = "default") -> None:
    found = kind_named(kind)
    await plane.put(found.key(namespace, name), b"not JSON")
    await plane.caches.for_kind(found).cache.wait_until(
        Revision(await plane.registry.current_store_revision())
    )


async def collect_garbage(plane: ControlPlane) -> None:
    """Return when the collector has acted on everything before."""
    owner = {"apiVersion": "v1", "kind": "ConfigMap", "name": "gone", "uid": "gone"}
    marker = sample("Lease", "marker")
    marker["metadata"]["ownerReferences"] = [owner]
    created = await plane.create(marker)
    cache = plane.caches.for_kind(kind_named("Lease")).cache
    await cache.wait_until(Revision(int(created["metadata"]["resourceVersion"])))
    await plane.until(lambda: not plane.all("Lease"), "the marker is collected")


async def test_dependents_stay_until_their_unreadable_owner_is_deleted() -> None:
    """The garbage collector took an owner that it could not read for a deleted one."""
    async with embedded() as store:
        async with control_plane(store) as plane:
            await plane.create(sample("Namespace", "default"))
            await plane.create(sample("Deployment", "web"))
            await plane.until(lambda: plane.all("Pod"), "a pod")
            name = plane.all("ReplicaSet")[0]["metadata"]["name"]
            await damage(plane, "Deployment", "web")
        async with control_plane(store) as plane:
            await collect_garbage(plane)
            await plane.registry.get(kind_named("ReplicaSet"), "default", name)

            orphan = DeleteOptions(propagation_policy="Orphan")
            with pytest.raises(StatusError, match="cannot be orphaned"):
                await plane.registry.delete(kind_named("Deployment"), "default", "web", orphan)
            await plane.delete("Deployment", "web")
            await plane.until(lambda: not plane.all("Pod"), "the dependents are collected")


async def test_a_watch_sees_no_deletion_until_the_row_is_deleted() -> None:
    """Agents got DELETED for a damaged pod, and stopped its containers."""
    async with new_control_plane() as plane:
        pod, pods = await plane.create(sample("Pod", "web")), kind_named("Pod")
        everything = SelectionPredicate(pods)
        seen = int(pod["metadata"]["resourceVersion"])
        watch = await plane.caches.for_kind(pods).subscribe("", everything, seen)
        await damage(plane, "Pod", "web")
        deleted, _ = await plane.registry.delete(pods, "default", "web", DeleteOptions())
        deletions: list[int] = []
        while not deletions:
            changes = await watch.next_events(30)
            deletions = [
                c.revision for c in changes if c.event_type_for_selectors(everything) == "DELETED"
            ]
        assert deletions == [int(deleted["metadata"]["resourceVersion"])]


async def test_after_a_restart_no_plan_takes_an_unreadable_object_for_absent() -> None:
    async with embedded() as store:
        async with control_plane(store) as plane:
            await plane.create(sample("Namespace", "default"))
            for kind in ("Node", "DaemonSet", "PersistentVolumeClaim"):
                await plane.create(sample(kind, "web"))
            await plane.until(
                lambda: any("nodeName" in p["spec"] for p in plane.all("Pod")), "a pod"
            )
            await damage(plane, "Node", "web")
            await damage(plane, "Pod", "user-of-the-claim")
        async with control_plane(store) as plane:
            await plane.delete("PersistentVolumeClaim", "web")
            await plane.until(
                lambda: plane.events("PersistentVolumeClaim", "UnreadablePod"), "an event"
            )
            await plane.until(lambda: plane.all("DaemonSet") and plane.all("Pod"), "the caches")
            snapshot = CacheSnapshot(
                lambda kind: plane.caches.for_kind(kind).cache, plane.clock.now()
            )
            with pytest.raises(Corrupt, match="nodes web is unreadable"):
                snapshot.get(kind_named("Node"), "", "web")
            steps = DaemonSetController().plan(plane.all("DaemonSet")[0], snapshot).steps
            assert not [step for step in steps if isinstance(step, DeleteStep)]
            assert "deletionTimestamp" not in plane.all("Pod", "web")[0]["metadata"]

            await plane.delete("Pod", "user-of-the-claim")
            await plane.until(lambda: not plane.all("PersistentVolumeClaim"), "the claim is gone")


async def test_the_address_of_a_deleted_unreadable_service_is_free() -> None:
    async with new_control_plane() as plane:
        spec = (await plane.create(sample("Service", "web")))["spec"]
        await damage(plane, "Service", "web")
        same = {**sample("Service", "other"), "spec": spec}
        with pytest.raises(StatusError, match="already allocated"):
            await plane.create(same)
        await plane.delete("Service", "web")
        await plane.create(same)


async def test_a_failing_key_has_an_event_and_is_in_health_until_it_is_deleted() -> None:
    async with new_control_plane() as plane:
        value = b'{"metadata":{"namespace":"default","name":"bad","uid":"1"},"spec":{}}'
        await plane.put(kind_named("ReplicaSet").key("default", "bad"), value)
        await plane.until(lambda: plane.events("ReplicaSet", "ReconcileFailed"), "an event")
        assert (
            plane.health.problem_summary()
            == "the controller replicaset-controller fails for default/bad (KeyError)"
        )
        await plane.delete("ReplicaSet", "bad")
        await plane.until(lambda: not plane.health.problem_summary(), "health is back")


async def test_an_unreadable_budget_allows_no_eviction() -> None:
    async with new_control_plane() as plane:
        pod = {**await plane.create(sample("Pod", "web")), "status": {"phase": "Running"}}
        await damage(plane, "PodDisruptionBudget", "web")
        with pytest.raises(StatusError, match="default/web is unreadable"):
            await evict(plane.store, plane.registry, plane.clock, pod, DeleteOptions())


async def test_an_unreadable_quota_does_not_block_its_namespace() -> None:
    async with new_control_plane() as plane:
        await plane.create(sample("ResourceQuota", "pods"))
        await plane.until(
            lambda: any("used" in quota["status"] for quota in plane.all("ResourceQuota")),
            "the quota is counted",
        )
        await damage(plane, "ResourceQuota", "pods")
        await plane.create(sample("Pod", "web"))
        assert plane.health.problem_summary() == "unreadable objects: resourcequotas default/pods"
