"""Many equal objects are checked once and written together."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest
from tests.support.stores import embedded

from decube.kit.clock import ManualClock
from decube.kit.ids import SequentialIds
from decube.parts.orchestrator.model.errors import StatusError
from decube.parts.orchestrator.model.kinds import kind_of
from decube.parts.orchestrator.registry.options import WriteOptions
from decube.parts.orchestrator.registry.service import Registry

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

NAMESPACES, MAPS = kind_of("v1", "Namespace"), kind_of("v1", "ConfigMap")


@pytest.fixture
async def resources() -> AsyncIterator[Registry]:
    async with embedded() as store:
        made = Registry(store, ManualClock(), SequentialIds())
        await made.create(NAMESPACES, {"metadata": {"name": "default"}}, WriteOptions())
        yield made


def config_map(namespace: str = "default", **data: str) -> dict[str, Any]:
    return {"metadata": {"generateName": "a-", "namespace": namespace}, "data": data}


@pytest.mark.parametrize("size", [1, 400_000])
async def test_copies_differ_in_name_and_uid(resources: Registry, size: int) -> None:
    """Few large objects fit into one transaction."""
    number = 300 if size == 1 else 5
    sent = config_map(x="x" * size)
    revision, names = await resources.create_copies(MAPS, sent, WriteOptions(), number)
    made = [await resources.get(MAPS, "default", name) for name in names]
    assert len({item["metadata"]["uid"] for item in made}) == number
    assert all(item["data"] == sent["data"] for item in made)
    assert max(int(item["metadata"]["resourceVersion"]) for item in made) == revision


async def test_copies_need_a_namespace(resources: Registry) -> None:
    with pytest.raises(StatusError, match='namespaces "other" not found'):
        await resources.create_copies(MAPS, config_map("other"), WriteOptions(), 3)
