"""Objects are created, changed and deleted like in Kubernetes."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.store.backends import embedded

from decube.kit.clock import ManualClock
from decube.kit.ids import SequentialIds
from decube.kube.errors import StatusError
from decube.kube.kinds import CONFIG_MAPS, NAMESPACES, NODES, REPLICA_SETS
from decube.registry.options import DeleteOptions, WriteOptions
from decube.registry.service import Registry
from decube.registry.storage.rows import read_stored_object
from decube.store.types import Put, Txn
from decube.store.wrappers import DelegatingStore

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable

    from decube.kube.metadata import Object
    from decube.store.protocol import Store
    from decube.store.types import TxnResult


@pytest.fixture
async def registry() -> AsyncIterator[Registry]:
    async with embedded() as store:
        registry = Registry(store, ManualClock(), SequentialIds())
        await registry.create(NAMESPACES, {"metadata": {"name": "default"}}, WriteOptions())
        yield registry


def config_map(name: str = "a", **metadata: object) -> dict[str, Any]:
    return {"metadata": {"name": name, "namespace": "default", **metadata}, "data": {"x": "1"}}


async def test_an_object_is_stored_once(registry: Registry) -> None:
    created = await registry.create(CONFIG_MAPS, config_map(), WriteOptions())
    assert created == await registry.get(CONFIG_MAPS, "default", "a")
    with pytest.raises(StatusError, match='configmaps "a" already exists') as raised:
        await registry.create(CONFIG_MAPS, config_map(), WriteOptions())
    assert (raised.value.code, raised.value.reason) == (409, "AlreadyExists")


async def test_a_namespace_must_exist(registry: Registry) -> None:
    await registry.create(CONFIG_MAPS, config_map("first"), WriteOptions())
    with pytest.raises(StatusError, match='namespaces "other" not found'):
        await registry.create(CONFIG_MAPS, config_map(namespace="other"), WriteOptions())
    await registry.delete(NAMESPACES, "", "default", DeleteOptions())
    with pytest.raises(StatusError, match="namespace default because it is being terminated"):
        await registry.create(CONFIG_MAPS, config_map(), WriteOptions())


async def test_a_change_of_an_old_version_is_rejected(registry: Registry) -> None:
    created = await registry.create(CONFIG_MAPS, config_map(), WriteOptions())

    def change(value: str) -> Callable[[Object], Object]:
        return lambda _: {**created, "data": {"x": value}, "metadata": dict(created["metadata"])}

    changed = await registry.update(CONFIG_MAPS, ("default", "a"), change("2"), WriteOptions())
    assert changed["data"] == {"x": "2"}
    with pytest.raises(StatusError, match="the object has been modified"):
        await registry.update(CONFIG_MAPS, ("default", "a"), change("3"), WriteOptions())


async def test_changes_at_the_same_time_are_all_kept(registry: Registry) -> None:
    """Only the first one was written; the others failed with a conflict."""
    await registry.create(CONFIG_MAPS, config_map(), WriteOptions())

    async def label(name: str) -> None:
        def change(item: dict[str, Any]) -> dict[str, Any]:
            item["metadata"].setdefault("labels", {})[name] = "x"
            return item

        await registry.update(CONFIG_MAPS, ("default", "a"), change, WriteOptions())

    await asyncio.gather(*map(label, "abcde"))
    result = await registry.get(CONFIG_MAPS, "default", "a")
    assert sorted(result["metadata"]["labels"]) == ["a", "b", "c", "d", "e"]


async def test_a_change_of_nothing_is_not_written(registry: Registry) -> None:
    created = await registry.create(CONFIG_MAPS, config_map(), WriteOptions())
    same = await registry.update(CONFIG_MAPS, ("default", "a"), lambda item: item, WriteOptions())
    assert same == created


async def test_only_changes_of_the_spec_bump_the_generation(registry: Registry) -> None:
    labels = {"app": "a"}
    template = {
        "metadata": {"labels": labels},
        "spec": {"containers": [{"name": "a", "image": "a"}]},
    }
    spec = {"replicas": 1, "selector": {"matchLabels": labels}, "template": template}
    await registry.create(
        REPLICA_SETS, {**config_map(), "spec": spec, "data": None}, WriteOptions()
    )

    async def generation(options: WriteOptions, **fields: object) -> int:
        result = await registry.update(
            REPLICA_SETS, ("default", "a"), lambda item: {**item, **fields}, options
        )
        return int(result["metadata"]["generation"])

    assert await generation(WriteOptions(), spec={**spec, "replicas": 2}) == 2
    assert await generation(WriteOptions(subresource="status"), status={"replicas": 1}) == 2
    assert (await registry.get(REPLICA_SETS, "default", "a"))["status"] == {"replicas": 1}


async def test_an_object_with_a_finalizer_stays_until_that_is_gone(registry: Registry) -> None:
    item = config_map(finalizers=["example.com/wait"])
    await registry.create(CONFIG_MAPS, item, WriteOptions())
    marked, is_gone = await registry.delete(CONFIG_MAPS, "default", "a", DeleteOptions())
    assert (marked["metadata"]["deletionGracePeriodSeconds"], is_gone) == (0, False)

    def finish(item: dict[str, Any]) -> dict[str, Any]:
        del item["metadata"]["finalizers"]
        return item

    await registry.update(CONFIG_MAPS, ("default", "a"), finish, WriteOptions())
    with pytest.raises(StatusError, match="not found"):
        await registry.get(CONFIG_MAPS, "default", "a")


async def test_an_invalid_object_has_all_causes(registry: Registry) -> None:
    item = config_map("A", labels={"-": "x"})
    with pytest.raises(StatusError) as raised:
        await registry.create(CONFIG_MAPS, item, WriteOptions())
    assert [cause["field"] for cause in raised.value.details["causes"]] == [
        "metadata.name",
        "metadata.labels",
    ]


class Rival(DelegatingStore):
    """A store in which another server always creates the same ConfigMaps a moment earlier."""

    async def txn(self, request: Txn) -> TxnResult:
        for write in request.success:
            if isinstance(write, Put) and write.key.startswith(CONFIG_MAPS.key_prefix.encode()):
                await self._store.txn(Txn(success=(write,)))
        return await self._store.txn(request)


async def test_a_name_that_cannot_be_generated_is_the_reason() -> None:
    """The error said that the namespace changes all the time."""
    async with embedded() as store:
        registry = Registry(Rival(store), ManualClock(), SequentialIds())
        await registry.create(NAMESPACES, {"metadata": {"name": "default"}}, WriteOptions())
        item = {"metadata": {"generateName": "a-", "namespace": "default"}}
        with pytest.raises(StatusError, match="not able to generate a unique name") as raised:
            await registry.create(CONFIG_MAPS, item, WriteOptions())
    assert raised.value.reason == "AlreadyExists"


class NamespaceRewriter(DelegatingStore):
    """Rewrites the namespace before a number of transactions, which takes 0.1 s each time."""

    def __init__(self, store: Store) -> None:
        super().__init__(store)
        self.clock = ManualClock()
        self.rewrites_left = 0

    async def txn(self, request: Txn) -> TxnResult:
        if self.rewrites_left:
            self.rewrites_left -= 1
            row = await read_stored_object(self, NAMESPACES, "", "default")
            await super().txn(Txn(success=(Put(row.key, row.value),)))
            await self.clock.advance(0.1)
        return await super().txn(request)


async def test_a_create_is_retried_until_its_deadline() -> None:
    """It failed after 32 conflicts with patches of its namespace."""
    async with embedded() as store:
        rewriter = NamespaceRewriter(store)
        registry = Registry(rewriter, rewriter.clock, SequentialIds())
        await registry.create(NAMESPACES, {"metadata": {"name": "default"}}, WriteOptions())
        rewriter.rewrites_left = 50
        await registry.create(CONFIG_MAPS, config_map("a"), WriteOptions())
        rewriter.rewrites_left = 1000
        with pytest.raises(StatusError, match="kept changing the namespace") as raised:
            await registry.create(CONFIG_MAPS, config_map("b"), WriteOptions())
    assert raised.value.code == 503


async def test_two_nodes_cannot_have_the_same_pod_cidr(registry: Registry) -> None:
    """The second node got an internal error."""
    spec = {"podCIDR": "10.128.0.0/24"}
    await registry.create(NODES, {"metadata": {"name": "a"}, "spec": spec}, WriteOptions())
    with pytest.raises(StatusError, match="another node has the pod CIDR") as raised:
        await registry.create(NODES, {"metadata": {"name": "b"}, "spec": spec}, WriteOptions())
    assert raised.value.code == 409


async def test_an_object_that_todays_rules_reject_stays_writable(registry: Registry) -> None:
    """Earlier releases stored finalizers without a domain. Only new errors are rejected."""
    await registry.create(
        CONFIG_MAPS, config_map(finalizers=["plain"]), WriteOptions(is_validated=True)
    )

    def update(**metadata: object) -> Awaitable[object]:
        return registry.update(
            CONFIG_MAPS,
            ("default", "a"),
            lambda item: {**item, "metadata": {**item["metadata"], **metadata}},
            WriteOptions(),
        )

    await update(labels={"a": "b"})
    with pytest.raises(StatusError, match=r'is invalid: metadata.finalizers\[1\]: .*"other"'):
        await update(finalizers=["plain", "other"])
