"""An agent's stream waits for caches that load, but not for ever."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.api_servers import OwnApi, Request
from tests.support.store.backends import embedded
from tests.support.waiting import WAIT_S_MAX

from decube.apiserver.watch_stream import handler
from decube.kube.kinds import SERVICES
from decube.kube.watch_stream.messages import watch_stream_path

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

OPEN = Request("POST", watch_stream_path("one"), {"watches": [{"spec": {"resource": "services"}}]})


@pytest.fixture
async def api() -> AsyncIterator[OwnApi]:
    """Yield an API that is not started, so its caches do not load."""
    async with embedded() as store:
        yield OwnApi(store)


async def test_a_stream_is_rejected_if_the_caches_do_not_load(
    api: OwnApi, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(handler, "_LOAD_WAIT_S_MAX", 0.01)
    response = await api.send(OPEN)
    assert response.status == 503
    assert response.item["message"] == "the server is still reading the store"


async def test_a_shutdown_ends_the_wait_for_the_caches(api: OwnApi) -> None:
    """The waiting streams held up the shutdown until its timeout."""
    async with asyncio.timeout(WAIT_S_MAX):
        opening = asyncio.create_task(api.send(OPEN))
        while SERVICES not in (cache.kind for cache in api.watch_caches.started_caches()):  # noqa: ASYNC110
            await asyncio.sleep(0)
        api.drain.begin()
        response = await opening
    assert (response.status, response.item["message"]) == (503, "the server stops")
