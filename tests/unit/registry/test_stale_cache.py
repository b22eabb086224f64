"""A PUT or DELETE starts from the watch cache, and responds as if it had read the store."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest
from tests.support.orchestrator.api_servers import OwnApi, Request
from tests.support.store.backends import embedded

from decube.kit.tasks import cancel_and_wait
from decube.kube.kinds import CONFIG_MAPS
from decube.store.types import Revision

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

MAPS = "/api/v1/namespaces/default/configmaps"
CHANGES = {"change": {"data": {"a": "2"}}, "no-op": {}, "invalid": {"data": {"not valid": ""}}}


@pytest.fixture
async def frozen() -> AsyncIterator[tuple[OwnApi, dict[str, Any]]]:
    """Yield an API whose caches have stopped, and an object that they have."""
    async with embedded() as store:
        api = OwnApi(store, with_admission=True)
        await api.start()
        item = (await api.send(Request("POST", MAPS, {"metadata": {"name": "a"}}))).item
        revision = Revision(int(item["metadata"]["resourceVersion"]))
        await api.watch_caches.for_kind(CONFIG_MAPS).cache.wait_until(revision)
        assert (await api.send(Request("PUT", f"{MAPS}/a", item))).status == 200
        await cancel_and_wait(api._caching)
        yield api, item


@pytest.mark.parametrize("change", CHANGES)
@pytest.mark.parametrize("query", ["", "?dryRun=All"])
@pytest.mark.parametrize(("method", "status"), [("PUT", 409), ("DELETE", 404)])
async def test_a_put_of_a_stale_version_is_rejected(
    frozen: tuple[OwnApi, dict[str, Any]], change: str, query: str, method: str, status: int
) -> None:
    api, item = frozen
    newer = {**item, "data": {"b": "1"}} if method == "PUT" else None
    assert (await api.send(Request(method, f"{MAPS}/a", newer))).status == 200
    response = await api.send(Request("PUT", f"{MAPS}/a{query}", item | CHANGES[change]))
    assert response.status == status


@pytest.mark.parametrize("query", ["", "?dryRun=All"])
async def test_a_delete_of_an_object_that_only_the_cache_has_is_not_found(
    frozen: tuple[OwnApi, dict[str, Any]], query: str
) -> None:
    api, _ = frozen
    assert (await api.send(Request("DELETE", f"{MAPS}/a"))).status == 200
    assert (await api.send(Request("DELETE", f"{MAPS}/a{query}"))).status == 404


async def test_a_delete_honours_a_finalizer_that_the_cache_lacks(
    frozen: tuple[OwnApi, dict[str, Any]],
) -> None:
    api, item = frozen
    item["metadata"]["finalizers"] = ["example.com/keep"]
    await api.send(Request("PUT", f"{MAPS}/a", item))
    deleted = (await api.send(Request("DELETE", f"{MAPS}/a"))).item
    assert deleted["metadata"]["deletionTimestamp"]
    assert (await api.send(Request("GET", f"{MAPS}/a"))).item == deleted


async def test_the_preconditions_of_a_delete_apply_to_the_stored_object(
    frozen: tuple[OwnApi, dict[str, Any]],
) -> None:
    api, cached = frozen
    stored = (await api.send(Request("PUT", f"{MAPS}/a", cached | CHANGES["change"]))).item
    for item, status in ((cached, 409), (stored, 200)):
        options = {"preconditions": {"resourceVersion": item["metadata"]["resourceVersion"]}}
        assert (await api.send(Request("DELETE", f"{MAPS}/a", options))).status == status
