"""Keys and stored form of kinds with an API group, and of cluster-wide kinds."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import msgspec
import pytest
from tests.support.store.backends import embedded

from decube.kit.clock import ManualClock
from decube.kit.errors import Invalid
from decube.kit.ids import SequentialIds
from decube.model.metadata import ObjectMeta, Resource
from decube.model.names import Name, Namespace
from decube.objects.codec import UnreadableRows
from decube.objects.kind import ApiKind, Kind
from decube.objects.objects import Objects
from decube.objects.pagination import ListQuery
from decube.objects.watch import WatchQuery
from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.store.protocol import Store


class Node(Resource, frozen=True):
    """A cluster-wide object."""


def accept(_: Resource) -> None:
    """Every object is valid."""


NODES = Kind("nodes", "node", Node, accept, api=ApiKind("", "v1", "Node"), is_namespaced=False)
DEPLOYMENTS = Kind(
    "deployments", "deployment", Node, accept, api=ApiKind("apps", "v1", "Deployment")
)


@pytest.fixture
async def store() -> AsyncIterator[Store]:
    async with embedded() as opened:
        yield opened


def objects_of(store: Store, kind: Kind[Node]) -> Objects[Node]:
    return Objects(store, kind, UnreadableRows(), clock=ManualClock(), ids=SequentialIds())


@pytest.mark.parametrize(
    ("kind", "key"),
    [
        (NODES, b"/decube/kubernetes/core/nodes/a"),
        (DEPLOYMENTS, b"/decube/kubernetes/apps/deployments/prod/a"),
        (Kind("jobs", "job", Node, accept), b"/decube/jobs/prod/a"),
    ],
    ids=lambda value: value.resource if isinstance(value, Kind) else "",
)
def test_keys_have_group_resource_and_namespace(kind: Kind[Node], key: bytes) -> None:
    namespace = Namespace("prod" if kind.is_namespaced else "")
    assert kind.key(namespace, Name("a")) == key
    assert kind.identity(key) == (namespace, "a")


async def test_stored_objects_contain_api_version_and_kind(store: Store) -> None:
    deployments = objects_of(store, DEPLOYMENTS)
    draft = Node(ObjectMeta(name=Name("a"), namespace=Namespace("prod")))
    created = await deployments.create(draft)
    row = await store.range(RangeRequest(range=KeyRange(DEPLOYMENTS.key(*_identity(created)))))
    stored = json.loads(row.kvs[0].value)
    assert (stored["apiVersion"], stored["kind"]) == ("apps/v1", "Deployment")
    assert await deployments.get("prod", "a") == created


async def test_cluster_wide_objects_have_no_namespace(store: Store) -> None:
    nodes = objects_of(store, NODES)
    created = await nodes.create(Node(ObjectMeta(name=Name("a"))))
    assert await nodes.get("", "a") == created
    assert (await nodes.list(ListQuery(namespace=None))).items == (created,)
    with pytest.raises(Invalid, match="nodes have no namespace"):
        await nodes.get("prod", "a")
    async with nodes.watch(WatchQuery(namespace=None)) as changes:
        present = await anext(changes)
    assert [change.item for change in present.changes] == [created]
    updated = await nodes.update(
        "",
        "a",
        lambda node: Node(msgspec.structs.replace(node.metadata, labels={"zone": "a"})),
    )
    assert updated.metadata.labels == {"zone": "a"}
    assert await nodes.delete("", "a")


def _identity(item: Node) -> tuple[Namespace, Name]:
    return item.metadata.namespace, item.metadata.name
