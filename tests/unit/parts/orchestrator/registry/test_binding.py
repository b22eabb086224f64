"""Pods are assigned to nodes, one by another scheduler or many at once."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.stores import embedded

from decube.kit.clock import ManualClock
from decube.kit.ids import SequentialIds
from decube.parts.orchestrator.model.errors import StatusError
from decube.parts.orchestrator.model.kinds import PODS, kind_of
from decube.parts.orchestrator.registry.batches import BatchUpdate
from decube.parts.orchestrator.registry.binding import bound_pod
from decube.parts.orchestrator.registry.options import DeleteOptions, WriteOptions
from decube.parts.orchestrator.registry.service import Registry
from decube.parts.orchestrator.registry.storage.rows import read_row

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.parts.orchestrator.model.metadata import Object
    from decube.store.protocol import Store


@pytest.fixture
async def store() -> AsyncIterator[Store]:
    async with embedded() as opened:
        yield opened


@pytest.fixture
async def resources(store: Store) -> Registry:
    made = Registry(store, ManualClock(), SequentialIds())
    spaces = kind_of("v1", "Namespace")
    await made.create(spaces, {"metadata": {"name": "default"}}, WriteOptions())
    for name in ("a", "b"):
        container = {"name": "main", "image": "web"}
        metadata = {"name": name, "namespace": "default"}
        pod = {"metadata": metadata, "spec": {"containers": [container]}}
        await made.create(PODS, pod, WriteOptions())
    return made


async def test_a_pod_is_bound_once(resources: Registry) -> None:
    place, options = ("default", "a"), WriteOptions()
    binding = {
        "target": {"kind": "Node", "name": "node-1"},
        "metadata": {"annotations": {"x": "1"}},
    }
    await resources.bind(place, binding, WriteOptions(is_dry_run=True))
    await resources.bind(place, binding, options)
    pod = await resources.get(PODS, *place)
    assert pod["spec"]["nodeName"] == "node-1"
    assert pod["metadata"]["annotations"] == {"x": "1"}
    (scheduled,) = pod["status"]["conditions"]
    assert (scheduled["type"], scheduled["status"]) == ("PodScheduled", "True")
    text = 'pods/binding "a": pod a is already assigned to node "node-1"'
    with pytest.raises(StatusError, match=text) as refused:
        await resources.bind(place, binding, options)
    assert refused.value.reason == "Conflict"


async def test_a_binding_needs_a_node(resources: Registry) -> None:
    with pytest.raises(StatusError, match=r"target\.name: Required value"):
        await resources.bind(("default", "a"), {"target": {}}, WriteOptions())


async def test_a_binding_is_for_the_pod_of_its_url(resources: Registry) -> None:
    binding = {"metadata": {"name": "b"}, "target": {"name": "node-1"}}
    with pytest.raises(StatusError, match="name in URL does not match"):
        await resources.bind(("default", "a"), binding, WriteOptions())


def to_node(pod: Object) -> Object:
    return bound_pod(pod, "node-1", "2026-01-01T00:00:00Z")


async def test_many_pods_change_though_others_changed_them(
    resources: Registry, store: Store
) -> None:
    rows = [await read_row(store, PODS, "default", name) for name in ("a", "b")]
    label = {"new": "yes"}
    await resources.update(
        PODS,
        ("default", "a"),
        lambda pod: {**pod, "metadata": {**pod["metadata"], "labels": label}},
        WriteOptions(),
    )
    revisions = await resources.update_many(PODS, [BatchUpdate(row, to_node) for row in rows])
    assert revisions[0] == revisions[1] > 0
    pod = await resources.get(PODS, "default", "a")
    assert (pod["metadata"]["labels"], pod["spec"]["nodeName"]) == (label, "node-1")


@pytest.mark.parametrize("together", [True, False])
async def test_a_deleted_pod_stops_only_its_group(
    resources: Registry, store: Store, *, together: bool
) -> None:
    rows = [await read_row(store, PODS, "default", name) for name in ("a", "b")]
    await resources.delete(PODS, "default", "a", DeleteOptions(grace_period_seconds=0))
    updates = [BatchUpdate(row, to_node) for row in rows]
    revisions = await resources.update_many(PODS, updates, atomic=together)
    assert [bool(revision) for revision in revisions] == [False, not together]
