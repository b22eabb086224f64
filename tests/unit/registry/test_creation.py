"""Creates check their namespace, and copies are validated once and written in batches."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest
from tests.support.orchestrator.api_servers import OwnApi, Request
from tests.support.store.backends import embedded

from decube.kit.clock import ManualClock
from decube.kit.ids import SequentialIds
from decube.kube.errors import StatusError
from decube.kube.kinds import CONFIG_MAPS, NAMESPACES, PODS
from decube.registry.batches import create_replicas_from_template
from decube.registry.options import DeleteOptions, WriteOptions
from decube.registry.service import Registry
from decube.registry.storage.transactions import NamespaceLifecycle

if TYPE_CHECKING:
    from collections.abc import AsyncIterator


@pytest.fixture
async def registry() -> AsyncIterator[Registry]:
    async with embedded() as store:
        registry = Registry(store, ManualClock(), SequentialIds())
        await registry.create(NAMESPACES, {"metadata": {"name": "default"}}, WriteOptions())
        yield registry


def config_map(namespace: str = "default", **data: str) -> dict[str, Any]:
    return {"metadata": {"generateName": "a-", "namespace": namespace}, "data": data}


@pytest.mark.parametrize("size", [1, 400_000])
async def test_copies_differ_in_name_uid_and_version(registry: Registry, size: int) -> None:
    """They shared a version, so a watch that resumed after the first never got the others."""
    count = 300 if size == 1 else 5
    body = config_map(x="x" * size)
    outcomes = await create_replicas_from_template(
        registry, CONFIG_MAPS, body, WriteOptions(), count
    )
    created = [await registry.get(CONFIG_MAPS, "default", outcome.name) for outcome in outcomes]
    assert len({item["metadata"]["uid"] for item in created}) == count
    assert len({item["metadata"]["resourceVersion"] for item in created}) == count
    assert all(item["data"] == body["data"] for item in created)
    versions = [str(outcome.revision) for outcome in outcomes]
    assert [item["metadata"]["resourceVersion"] for item in created] == versions


async def test_copies_need_a_namespace(registry: Registry) -> None:
    with pytest.raises(StatusError, match='namespaces "other" not found'):
        await create_replicas_from_template(
            registry, CONFIG_MAPS, config_map("other"), WriteOptions(), 3
        )


async def test_a_dry_run_notices_that_its_namespace_terminates(registry: Registry) -> None:
    """It trusted that the namespace of an earlier create was still active."""
    await registry.create(NAMESPACES, {"metadata": {"name": "other"}}, WriteOptions())
    await registry.create(CONFIG_MAPS, config_map("other"), WriteOptions())
    await registry.delete(NAMESPACES, "", "other", DeleteOptions(), WriteOptions())
    with pytest.raises(StatusError, match="being terminated"):
        await registry.create(CONFIG_MAPS, config_map("other"), WriteOptions(is_dry_run=True))


async def test_a_denied_create_does_not_read_its_namespace_again(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Each denial dropped the cached namespace."""
    spec = {"containers": [{"name": "a", "image": "a"}], "serviceAccountName": "absent"}
    create = Request("POST", PODS.path("default"), {"metadata": {"name": "a"}, "spec": spec})
    dropped: list[str] = []
    monkeypatch.setattr(
        NamespaceLifecycle, "invalidate_cached_namespace", lambda _, name: dropped.append(name)
    )
    async with embedded() as store:
        api = OwnApi(store, with_admission=True)
        await api.start()
        await api.watch_caches.wait_until_synced(NAMESPACES)
        assert (await api.send(create)).status == 403
    assert not dropped
