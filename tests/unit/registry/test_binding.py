"""Pods are bound to nodes through the `binding` subresource."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.store.backends import embedded

from decube.kit.clock import ManualClock
from decube.kit.ids import SequentialIds
from decube.kube.errors import StatusError
from decube.kube.kinds import NAMESPACES, PODS
from decube.registry.options import WriteOptions
from decube.registry.service import Registry

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.kube.metadata import Object
    from decube.store.protocol import Store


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
