"""A watch gets bookmarks, so that its client resumes from a recent version."""

from __future__ import annotations

import json
from contextlib import aclosing

import pytest
from tests.support.orchestrator.api_servers import OwnApi, Request
from tests.support.store.backends import embedded

PODS = "/api/v1/namespaces/default/pods"
SPEC = {"containers": [{"name": "main", "image": "nginx"}]}
WATCH = "watch=1&allowWatchBookmarks=1"


async def create_pod(own: OwnApi, name: str) -> str:
    created = await own.send(Request("POST", PODS, {"metadata": {"name": name}, "spec": SPEC}))
    return str(created.item["metadata"]["resourceVersion"])


@pytest.mark.parametrize("selector", ["", "status.phase%3DFailed"])
async def test_a_watch_of_a_busy_kind_gets_a_bookmark_each_minute(selector: str) -> None:
    """Each event postponed it, even one that the field selector did not match."""
    async with embedded() as store:
        own = OwnApi(store)
        await own.start()
        query = f"{WATCH}&fieldSelector={selector}&resourceVersion={await create_pod(own, 'a')}"
        async with aclosing(await own.watch(PODS, query)) as lines:
            await create_pod(own, "b")
            await anext(lines)
            await own.clock.advance(61)
            version = await create_pod(own, "c")
            await anext(lines)
            await create_pod(own, "unsent")
            line = await anext(lines)
            assert b"BOOKMARK" in line
            assert json.loads(line)["object"]["metadata"]["resourceVersion"] == version


async def test_a_bookmark_is_not_older_than_the_start_of_its_watch() -> None:
    """It had the version of the kind's last change, which another server may not have."""
    async with embedded() as store:
        own = OwnApi(store)
        await own.start()
        await own.send(Request("GET", PODS))
        other = Request("POST", "/api/v1/namespaces", {"metadata": {"name": "other"}})
        version = (await own.send(other)).item["metadata"]["resourceVersion"]
        query = f"{WATCH}&timeoutSeconds=1&resourceVersion={version}"
        async with aclosing(await own.watch(PODS, query)) as lines:
            bookmark = json.loads(await anext(lines))["object"]
            assert bookmark["metadata"]["resourceVersion"] == version
