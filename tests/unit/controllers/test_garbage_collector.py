"""What happens to objects whose owners are deleted."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack, asynccontextmanager
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.cost import calls_on_loop
from tests.support.orchestrator.controllers import NAMESPACES, cluster, new_aggregator
from tests.support.store.backends import embedded

from decube.controllers.garbage_collector.controller import GarbageCollectorController
from decube.controllers.garbage_collector.dependents import (
    owners_in_other_namespaces,
    plan_garbage_collection,
)
from decube.controllers.runtime.controller import ControllerContext
from decube.controllers.runtime.plan import DeleteStep, Step, UpdateStep
from decube.controllers.runtime.runner import run_controller
from decube.kit.clock import ManualClock, SystemClock
from decube.kit.ids import SequentialIds
from decube.kit.tasks import cancel_and_wait
from decube.kube.kinds import built_in_kind
from decube.registry.cache.owner_graph import OwnerGraph
from decube.registry.cache.watch_caches import WatchCacheManager
from decube.registry.service import Registry
from decube.registry.storage.rows import encode_for_storage
from decube.store.types import Put, Revision, Txn

if TYPE_CHECKING:
    from collections.abc import AsyncIterator


MAPS = built_in_kind("v1", "ConfigMap")
EVENTS = built_in_kind("v1", "Event")
CLUSTER_ROLES = built_in_kind("rbac.authorization.k8s.io/v1", "ClusterRole")
DELETED = {"deletionTimestamp": "2026-01-01T00:00:00Z", "deletionGracePeriodSeconds": 0}


def item(name: str, *owners: str, **metadata: object) -> dict[str, Any]:
    references = [
        {
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "name": owner,
            "uid": owner,
            "blockOwnerDeletion": True,
        }
        for owner in owners
    ]
    own = {"name": name, "namespace": "default", "uid": name, "ownerReferences": references}
    return {"metadata": {**own, **metadata}}


@asynccontextmanager
async def relations(
    *items: dict[str, Any], others: tuple[Put, ...] = ()
) -> AsyncIterator[OwnerGraph]:
    async with embedded() as store:
        puts = [Put(key(obj["metadata"]["name"]), encode_for_storage(MAPS, obj)) for obj in items]
        await store.txn(Txn(success=(*puts, *others)))
        found = OwnerGraph(store)
        running = asyncio.create_task(found.run())
        await found.wait_for_revision(Revision(1))
        yield found
        running.cancel()


def key(name: str) -> bytes:
    return MAPS.key("default", name)


async def planned(name: str, *items: dict[str, Any]) -> list[Step]:
    async with relations(*items) as found:
        entry = found.get(key(name))
        assert entry is not None
        return plan_garbage_collection(entry, found)


async def test_an_object_without_its_owner_is_deleted() -> None:
    (step,) = await planned("a", item("a", "gone"))
    assert isinstance(step, DeleteStep)
    assert (step.name, step.propagation_policy) == ("a", "Background")


async def test_an_owner_with_the_same_name_but_another_id_does_not_count() -> None:
    (step,) = await planned("a", item("a", "b"), item("b", uid="other"))
    assert isinstance(step, DeleteStep)


async def test_an_owner_of_an_unknown_kind_keeps_its_objects() -> None:
    dependent = item("a", "b")
    dependent["metadata"]["ownerReferences"][0]["kind"] = "Unknown"
    assert not await planned("a", dependent)


@pytest.mark.parametrize(
    ("api_version", "kind", "is_deleted"),
    [
        ("apps/v1", "deployment", True),
        ("apps/v1", "DEPLOYMENT", False),
        ("apps/v1beta1", "Deployment", False),
        ("autoscaling/v1", "HorizontalPodAutoscaler", True),
    ],
)
async def test_an_owner_is_missing_only_if_its_kind_and_version_are_served(
    api_version: str, kind: str, *, is_deleted: bool
) -> None:
    """A kind in lower case was unknown, and the version was ignored."""
    dependent = item("a", "gone")
    dependent["metadata"]["ownerReferences"][0] |= {"apiVersion": api_version, "kind": kind}
    assert bool(await planned("a", dependent)) is is_deleted


async def test_only_the_references_to_owners_that_are_gone_are_removed() -> None:
    dependent = item("a", "b", "gone")
    (step,) = await planned("a", dependent, item("b"))
    assert isinstance(step, UpdateStep)
    assert (
        step.mutate(dependent)["metadata"]["ownerReferences"]
        == dependent["metadata"]["ownerReferences"][:1]
    )


async def test_objects_that_own_each_other_do_not_wait_forever() -> None:
    """Deleted in the foreground, each would wait for the end of the other."""
    waiting = item("a", "b", finalizers=["foregroundDeletion"], **DELETED)
    other = item("b", "a")
    (step,) = await planned("b", waiting, other)
    assert isinstance(step, UpdateStep)
    changed = step.mutate(other)
    assert not changed["metadata"]["ownerReferences"][0]["blockOwnerDeletion"]
    (step,) = await planned("b", waiting, changed)
    assert isinstance(step, DeleteStep)
    assert step.propagation_policy == "Foreground"


async def test_an_object_that_changes_during_its_deletion_is_deleted_later() -> None:
    """It stayed forever, as did an owner that waited for its end."""
    async with embedded() as store:
        dependent, clock = item("a", "gone"), ManualClock()
        await store.txn(Txn(success=(Put(key("a"), encode_for_storage(MAPS, dependent)),)))
        graph = OwnerGraph(store)
        running = asyncio.create_task(graph.run())
        await graph.wait_for_revision(Revision(1))
        running.cancel()  # it does not learn of the change
        await store.txn(
            Txn(
                success=(
                    Put(key("a"), encode_for_storage(MAPS, {**dependent, "data": {"b": "c"}})),
                )
            )
        )
        registry = Registry(store, clock, SequentialIds())
        context = ControllerContext(registry, WatchCacheManager(store), clock, "test")
        collector = GarbageCollectorController(graph, new_aggregator(context.caches))
        assert await collector.reconcile(key("a"), context) is not None


async def test_a_restored_owner_keeps_its_objects_while_its_kind_is_unknown() -> None:
    """Its earlier deletion still counted until its restored CRD was served."""
    dependent, owner_key = item("a", "b"), b"/decube/kubernetes/example.com/routes/default/b"
    dependent["metadata"]["ownerReferences"][0] |= {"apiVersion": "example.com/v1", "kind": "Route"}
    restored = Put(owner_key, encode_for_storage(MAPS, item("b")))
    async with relations(dependent, others=(restored,)) as graph:
        entry, owner = graph.get(key("a")), graph.get(owner_key)
        assert entry is not None
        assert owner is not None
        graph.record_owner_deletion(owner)
        assert not plan_garbage_collection(entry, graph)


async def test_an_owner_in_another_namespace_is_reported() -> None:
    """Its dependent vanished without a trace."""
    async with cluster() as running:
        await running.create(NAMESPACES, {"metadata": {"name": "other", "namespace": ""}})
        owner = await running.create(MAPS, {"metadata": {"name": "b", "namespace": "other"}})
        uid = owner["metadata"]["uid"]
        for kind, name, namespace, owner_uid in (
            (MAPS, "dangling", "default", "gone"),
            (MAPS, "a", "default", uid),
            (CLUSTER_ROLES, "c", "", uid),
        ):
            owners = [{"apiVersion": "v1", "kind": "ConfigMap", "name": "b", "uid": owner_uid}]
            metadata = {"name": name, "namespace": namespace, "ownerReferences": owners}
            await running.create(kind, {"metadata": metadata})
        await running.until(lambda: len(running.all(EVENTS)) > 1, "two events")
        prefix = "ownerRef [v1/ConfigMap, namespace: "
        assert {e["involvedObject"]["name"]: e["message"] for e in running.all(EVENTS)} == {
            "a": f'{prefix}default, name: b, uid: {uid}] does not exist in namespace "default"',
            "c": f'{prefix}, name: b, uid: {uid}] does not exist in namespace ""',
        }


@pytest.mark.parametrize("policy", ["Orphan", "Foreground"])
async def test_an_invalid_reference_does_not_keep_its_owner_forever(policy: str) -> None:
    """The owner still had its finalizer after the reference or the dependent was gone."""
    async with cluster() as running:
        owner = await running.create(MAPS, {"metadata": {"name": "owner"}})
        (reference,) = item("a", "owner")["metadata"]["ownerReferences"]
        owners = [reference | {"uid": owner["metadata"]["uid"]}]
        metadata = {"name": "a", "namespace": "", "ownerReferences": owners}
        await running.create(CLUSTER_ROLES, {"metadata": metadata})
        await running.delete(MAPS, "owner", policy)
        # The queue is in order, so the owner has had its turn when this one is gone.
        await running.create(MAPS, item("later", "gone"))

        def names() -> set[str]:
            return {found["metadata"]["name"] for found in running.all(MAPS)}

        await running.until(lambda: "later" not in names(), "the later object is gone")
        if policy == "Foreground":
            await running.delete(CLUSTER_ROLES, "a")
        await running.until(lambda: "owner" not in names(), "the owner is gone")


async def test_a_dependent_can_name_a_retired_version_of_a_built_in_owner() -> None:
    """It stayed forever after a background deletion."""
    async with cluster() as running:
        owner = await running.create(MAPS, {"metadata": {"name": "owner"}})
        dependent = item("a", "owner")
        (reference,) = dependent["metadata"]["ownerReferences"]
        reference |= {"apiVersion": "v1beta1", "uid": owner["metadata"]["uid"]}
        await running.create(MAPS, dependent)
        await running.create(MAPS, item("later", "gone"))

        def names() -> set[str]:
            return {found["metadata"]["name"] for found in running.all(MAPS)}

        await running.until(lambda: "later" not in names(), "the garbage collector runs")
        await running.delete(MAPS, "owner")
        await running.until(lambda: "a" not in names(), "the dependent is gone")


async def test_missing_owners_share_one_search() -> None:
    """Each was looked for in every namespace."""

    async def calls(count: int) -> int:
        items = [item(f"a{n}", f"gone{n}", namespace=f"n{n}") for n in range(count)]
        async with relations(*items) as graph:

            async def search() -> None:
                assert not list(owners_in_other_namespaces(graph.caches[0].entries(), graph))

            return await calls_on_loop(search)

    assert await calls(100) < 5 * await calls(25)


async def test_deleted_objects_leave_no_state_behind() -> None:
    """Each of them leaked the revision of its deletion."""
    async with embedded() as store, AsyncExitStack() as stack:
        await store.txn(Txn(success=(Put(key("a"), encode_for_storage(MAPS, item("a", "gone"))),)))
        caches, clock = WatchCacheManager(store), SystemClock()
        graph, registry = caches.owner_graph, Registry(store, clock, SequentialIds())
        collector = GarbageCollectorController(graph, new_aggregator(caches))
        for work in (caches.run(), graph.run(), run_controller(collector, registry, caches, clock)):
            stack.push_async_callback(cancel_and_wait, asyncio.create_task(work))
        await graph.wait_for_revision(Revision(3))  # the deletion
        await graph.wait_for_revision((await store.txn(Txn(success=(Put(b"x", b""),)))).revision)
        assert graph.get(key("a")) is None
        assert not collector._written_revisions
