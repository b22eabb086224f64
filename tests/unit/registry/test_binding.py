"""Pods are bound to nodes through the `binding` subresource, or in batches."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.store.backends import embedded

from decube.kit.clock import ManualClock
from decube.kit.errors import Unavailable
from decube.kit.ids import SequentialIds
from decube.kube.errors import StatusError
from decube.kube.kinds import NAMESPACES, PODS
from decube.registry.batches import BatchUpdateItem, update_many
from decube.registry.binding import with_node_assigned
from decube.registry.options import DeleteOptions, WriteOptions
from decube.registry.service import Registry
from decube.registry.storage.rows import read_stored_object
from decube.store.wrappers import DelegatingStore

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.kube.metadata import Object
    from decube.store.protocol import Store
    from decube.store.types import Txn, TxnResult


@pytest.fixture
async def store() -> AsyncIterator[Store]:
    async with embedded() as opened:
        yield opened


@pytest.fixture
async def registry(store: Store) -> Registry:
    registry = Registry(store, ManualClock(), SequentialIds())
    await registry.create(NAMESPACES, {"metadata": {"name": "default"}}, WriteOptions())
    for name in ("a", "b"):
        container = {"name": "main", "image": "web"}
        metadata = {"name": name, "namespace": "default"}
        pod = {"metadata": metadata, "spec": {"containers": [container]}}
        await registry.create(PODS, pod, WriteOptions())
    return registry


async def test_a_pod_is_bound_once(registry: Registry) -> None:
    key, options = ("default", "a"), WriteOptions()
    binding = {
        "target": {"kind": "Node", "name": "node-1"},
        "metadata": {"annotations": {"x": "1"}},
    }
    await registry.bind_pod_to_node(key, binding, WriteOptions(is_dry_run=True))
    await registry.bind_pod_to_node(key, binding, options)
    pod = await registry.get(PODS, *key)
    assert pod["spec"]["nodeName"] == "node-1"
    assert pod["metadata"]["annotations"] == {"x": "1"}
    (scheduled,) = pod["status"]["conditions"]
    assert (scheduled["type"], scheduled["status"]) == ("PodScheduled", "True")
    message = 'pods/binding "a": pod a is already assigned to node "node-1"'
    with pytest.raises(StatusError, match=message) as raised:
        await registry.bind_pod_to_node(key, binding, options)
    assert raised.value.reason == "Conflict"


async def test_a_binding_needs_a_node(registry: Registry) -> None:
    with pytest.raises(StatusError, match=r"target\.name: Required value"):
        await registry.bind_pod_to_node(("default", "a"), {"target": {}}, WriteOptions())


@pytest.mark.parametrize(
    ("metadata", "message"),
    [
        ({"annotations": {"kubernetes.io/config.mirror": "a"}}, "may not add mirror pod"),
        ({"labels": {"a": "b c"}}, r"metadata\.labels: Invalid value"),
    ],
)
async def test_a_binding_adds_only_valid_metadata(
    registry: Registry, metadata: Object, message: str
) -> None:
    """A Binding could turn a pod into a mirror pod."""
    binding = {"metadata": metadata, "target": {"name": "node-1"}}
    with pytest.raises(StatusError, match=message):
        await registry.bind_pod_to_node(("default", "a"), binding, WriteOptions())


async def test_a_binding_is_for_the_pod_of_its_url(registry: Registry) -> None:
    binding = {"metadata": {"name": "b"}, "target": {"name": "node-1"}}
    with pytest.raises(StatusError, match="name in URL does not match"):
        await registry.bind_pod_to_node(("default", "a"), binding, WriteOptions())


def to_node(pod: Object) -> Object:
    return with_node_assigned(pod, "node-1", "2026-01-01T00:00:00Z")


async def test_many_pods_change_though_others_changed_them(
    registry: Registry, store: Store
) -> None:
    rows = [await read_stored_object(store, PODS, "default", name) for name in ("a", "b")]
    label = {"new": "yes"}
    await registry.update(
        PODS,
        ("default", "a"),
        lambda pod: {**pod, "metadata": {**pod["metadata"], "labels": label}},
        WriteOptions(),
    )
    revisions = await registry.update_many(PODS, [BatchUpdateItem(row, to_node) for row in rows])
    assert all(revisions)
    pod = await registry.get(PODS, "default", "a")
    assert (pod["metadata"]["labels"], pod["spec"]["nodeName"]) == (label, "node-1")


@pytest.mark.parametrize("atomic", [True, False])
async def test_a_deleted_pod_stops_only_its_group(
    registry: Registry, store: Store, *, atomic: bool
) -> None:
    rows = [await read_stored_object(store, PODS, "default", name) for name in ("a", "b")]
    await registry.delete(PODS, "default", "a", DeleteOptions(grace_period_seconds=0))
    updates = [BatchUpdateItem(row, to_node) for row in rows]
    revisions = await registry.update_many(PODS, updates, atomic=atomic)
    assert [bool(revision) for revision in revisions] == [False, not atomic]


async def test_each_binding_has_its_own_version(registry: Registry, store: Store) -> None:
    """They shared one, so a watch that resumed after the first never got the second."""
    rows = [await read_stored_object(store, PODS, "default", name) for name in ("a", "b")]
    first, second = await registry.update_many(
        PODS, [BatchUpdateItem(row, to_node) for row in rows]
    )
    assert 0 < first < second


class StoreThatRejectsPodA(DelegatingStore):
    async def txn(self, txn: Txn) -> TxnResult:
        if txn.compares[0].range.key == PODS.key("default", "a"):
            raise Unavailable("overloaded")
        return await super().txn(txn)


async def test_a_failed_binding_does_not_hide_the_others(registry: Registry, store: Store) -> None:
    """The scheduler would take their nodes for free."""
    rows = [await read_stored_object(store, PODS, "default", name) for name in ("a", "b")]
    updates = [BatchUpdateItem(row, to_node) for row in rows]
    revisions = await update_many(StoreThatRejectsPodA(store), PODS, updates)
    bound = await registry.get(PODS, "default", "b")
    assert revisions == [0, int(bound["metadata"]["resourceVersion"])]
