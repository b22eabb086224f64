"""Objects whose owners are deleted go with them, before them, or stay alone."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest
from tests.support.orchestrator.controllers import Cluster, cluster

from decube.kube.kinds import DEPLOYMENTS, NAMESPACES, PODS, REPLICA_SETS, built_in_kind
from decube.registry.options import DeleteOptions

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

MAPS = built_in_kind("v1", "ConfigMap")


@pytest.fixture
async def running() -> AsyncIterator[Cluster]:
    async with cluster() as found:
        labels = {"app": "web"}
        pod = {"containers": [{"name": "web", "image": "web:1"}]}
        spec = {
            "replicas": 3,
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": pod},
        }
        await found.create(DEPLOYMENTS, {"metadata": {"name": "web"}, "spec": spec})
        await found.until(lambda: len(found.all(PODS)) == 3, "there are pods")
        await found.until_settled()
        yield found


def left(running: Cluster) -> tuple[int, ...]:
    return tuple(len(running.all(kind)) for kind in (DEPLOYMENTS, REPLICA_SETS, PODS))


async def test_in_the_background_all_go_after_their_owner(running: Cluster) -> None:
    await running.delete(DEPLOYMENTS, "web")
    assert left(running)[0] == 0
    await running.until(lambda: left(running) == (0, 0, 0), "all are gone")


async def test_in_the_foreground_the_owner_goes_last(running: Cluster) -> None:
    caches = [running.caches.for_kind(kind).cache for kind in (DEPLOYMENTS, REPLICA_SETS, PODS)]
    before = caches[0].revision
    await running.delete(DEPLOYMENTS, "web", "Foreground")
    await running.until(lambda: left(running) == (0, 0, 0), "all are gone")
    ends = [
        max(event.revision for event in cache.changes_between(before, cache.revision))
        for cache in caches
    ]
    assert ends == sorted(ends, reverse=True)


async def test_orphans_stay_and_can_be_adopted(running: Cluster) -> None:
    (old,) = running.all(REPLICA_SETS)
    name = old["metadata"]["name"]
    await running.delete(REPLICA_SETS, name, "Orphan")
    before = {pod["metadata"]["uid"] for pod in running.all(PODS)}
    await running.until(
        lambda: (
            [replica_set["metadata"]["uid"] for replica_set in running.all(REPLICA_SETS)]
            not in ([], [old["metadata"]["uid"]])
        ),
        "the Deployment has a new ReplicaSet",
    )
    await running.until_settled()
    assert {pod["metadata"]["uid"] for pod in running.all(PODS)} == before


async def test_an_object_stays_while_one_of_its_owners_does(running: Cluster) -> None:
    owners: list[dict[str, Any]] = []
    for name in ("a", "b"):
        made = await running.create(MAPS, {"metadata": {"name": name}})
        uid = made["metadata"]["uid"]
        owners.append({"apiVersion": "v1", "kind": "ConfigMap", "name": name, "uid": uid})
    await running.create(MAPS, {"metadata": {"name": "owned", "ownerReferences": owners}})

    def owners_left() -> list[str] | None:
        found = [
            config_map["metadata"]
            for config_map in running.all(MAPS)
            if config_map["metadata"]["name"] == "owned"
        ]
        return [owner["name"] for owner in found[0]["ownerReferences"]] if found else None

    await running.delete(MAPS, "a")
    await running.until(lambda: owners_left() == ["b"], "the reference is gone")
    await running.delete(MAPS, "b")
    await running.until(lambda: owners_left() is None, "the object is gone")


async def test_a_namespace_goes_after_its_content(running: Cluster) -> None:
    await running.create(MAPS, {"metadata": {"name": "kept", "finalizers": ["example.com/wait"]}})
    await running.registry.delete(NAMESPACES, "", "default", DeleteOptions())

    def reasons() -> list[str]:
        (item,) = running.all(NAMESPACES)
        found = item["status"].get("conditions", ())
        return [condition["reason"] for condition in found if condition["status"] == "True"]

    await running.until(reasons, "the namespace waits")
    assert reasons() == ["SomeResourcesRemain", "SomeFinalizersRemain"]
    assert left(running) == (0, 0, 0)
    await running.change(MAPS, "kept", lambda item: item["metadata"].pop("finalizers"))
    await running.until(lambda: not running.all(NAMESPACES), "the namespace is gone")
