"""Watches as tables, as metadata only, and by the deprecated URL."""

from __future__ import annotations

import json
from contextlib import aclosing
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.orchestrator.api_servers import OwnApi, Request
from tests.support.store.backends import embedded

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterator

MAPS = "/api/v1/namespaces/default/configmaps"
INITIAL = "watch=1&resourceVersionMatch=NotOlderThan&sendInitialEvents="


@pytest.fixture
async def api() -> AsyncIterator[OwnApi]:
    async with embedded() as store:
        made = OwnApi(store)
        await made.start()
        await made.send(Request("POST", MAPS, {"metadata": {"name": "old"}}))
        yield made


async def first(watch: AsyncGenerator[bytes], count: int) -> list[Any]:
    """Return the objects of the first events."""
    found: list[Any] = []
    async with aclosing(watch):
        while len(found) < count:
            found += [json.loads(line)["object"] for line in (await anext(watch)).splitlines()]
    return found


@pytest.mark.parametrize("form", ["PartialObjectMetadata", "Table"])
async def test_bookmarks_have_the_form_of_the_other_events(api: OwnApi, form: str) -> None:
    """They had the kind of the objects, which informers of metadata cannot read."""
    accept = f"application/json;as={form};v=v1;g=meta.k8s.io"
    found = await first(await api.watch(MAPS, f"{INITIAL}true", accept), 2)
    assert [watched["kind"] for watched in found] == [form, form]
    assert found[1]["metadata"]["annotations"] == {"k8s.io/initial-events-end": "true"}


async def test_a_watch_can_begin_without_the_present_objects(api: OwnApi) -> None:
    watch = await api.watch(MAPS, f"{INITIAL}false")
    await api.send(Request("POST", MAPS, {"metadata": {"name": "new"}}))
    assert (await first(watch, 1))[0]["metadata"]["name"] == "new"


async def test_the_old_path_of_a_watch_works(api: OwnApi) -> None:
    """Older clients got 404 for it."""
    watch = await api.watch("/api/v1/watch/namespaces/default/configmaps", "")
    assert (await first(watch, 1))[0]["metadata"]["name"] == "old"
