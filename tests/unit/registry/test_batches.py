"""A batch of new objects loses none of them silently."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.store.backends import embedded

from decube.kit.clock import ManualClock
from decube.kit.ids import SequentialIds
from decube.kube.errors import StatusError
from decube.kube.kinds import CONFIG_MAPS, NAMESPACES
from decube.registry.options import WriteOptions
from decube.registry.service import Registry
from decube.store.types import KeyRange, Put, RangeRequest, Txn
from decube.store.wrappers import DelegatingStore

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.kube.api import ConfigMap
    from decube.store.types import TxnResult


class StoreWithBusyNamespace(DelegatingStore):
    """Another client writes the namespace `busy` before each transaction."""

    async def txn(self, txn: Txn) -> TxnResult:
        busy = await self.range(RangeRequest(range=KeyRange(NAMESPACES.key("", "busy"))))
        for row in busy.kvs:
            await super().txn(Txn(success=(Put(row.key, row.value),)))
        return await super().txn(txn)


@pytest.fixture
async def registry() -> AsyncIterator[Registry]:
    async with embedded() as store:
        registry = Registry(StoreWithBusyNamespace(store), ManualClock(), SequentialIds())
        for name in ("quiet", "busy"):
            await registry.create(NAMESPACES, {"metadata": {"name": name}}, WriteOptions())
        yield registry


def config_map(namespace: str, name: str, text: str = "") -> ConfigMap:
    return {"metadata": {"namespace": namespace, "name": name}, "data": {"text": text}}


async def test_an_existing_object_does_not_cost_the_rest_of_its_batch(registry: Registry) -> None:
    """All were dropped, as when two servers created the default objects together."""
    assert await registry.create_many(CONFIG_MAPS, [config_map("quiet", "3", "first")]) == 1
    items = [config_map("quiet", str(number)) for number in range(70)]
    assert await registry.create_many(CONFIG_MAPS, [*items, config_map("missing", "a")]) == 69
    assert (await registry.get(CONFIG_MAPS, "quiet", "3"))["data"] == {"text": "first"}


async def test_lasting_conflicts_are_an_error_and_spare_other_namespaces(
    registry: Registry,
) -> None:
    items = [config_map("quiet", "a"), config_map("busy", "b"), config_map("quiet", "c")]
    with pytest.raises(StatusError, match="1 of 3 configmaps were not created"):
        await registry.create_many(CONFIG_MAPS, items)
    for name in ("a", "c"):
        assert await registry.get(CONFIG_MAPS, "quiet", name)
