"""A PUT starts from the watch cache, and responds as if it had read the store."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest
from tests.support.orchestrator.api_servers import OwnApi, Request
from tests.support.store.backends import embedded

from decube.kit.tasks import cancel_and_wait
from decube.parts.orchestrator.model.kinds import CONFIG_MAPS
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
