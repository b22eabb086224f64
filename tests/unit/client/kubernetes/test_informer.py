"""A shared informer serves several listeners with one watch."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, cast

from decube.client.kubernetes.informer import Informer, SharedInformer
from decube.client.kubernetes.resource import Resource

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.client.kubernetes.client import KubernetesClient, WatchEvents
    from decube.client.kubernetes.informer import Change
    from decube.client.kubernetes.resource import Object


def item(name: str, version: str) -> dict[str, Any]:
    return {"metadata": {"name": name, "resourceVersion": version}}


class Api:
    """An API with one object and the events that a test sends."""

    multiplexer = None

    def __init__(self) -> None:
        self.events: asyncio.Queue[WatchEvents] = asyncio.Queue()
        self.requests: list[str] = []

    async def list(self, *_: object) -> tuple[list[Object], str]:
        """Return the first object."""
        self.requests.append("list")
        return [item("a", "1")], "1"

    async def watch(self, *_: object) -> AsyncIterator[WatchEvents]:
        """Yield events."""
        self.requests.append("watch")
        while True:
            yield await self.events.get()


def seen(changes: list[Change]) -> dict[str, str | None]:
    return {
        change.key[1]: change.object and change.object["metadata"]["resourceVersion"]
        for change in changes
    }


async def test_each_listener_sees_all_objects_and_the_last_version_of_changes() -> None:
    api = Api()
    shared = SharedInformer(Informer(cast("KubernetesClient", api), Resource("v1", "services")))
    early = aiter(shared.changes())
    waiting = asyncio.ensure_future(anext(early))
    await asyncio.sleep(0)
    running = asyncio.create_task(shared.run())
    assert seen(await waiting) == {"a": "1"}
    for events in (
        [("ADDED", item("b", "2"))],
        [("MODIFIED", item("b", "3")), ("DELETED", item("a", "4"))],
    ):
        api.events.put_nowait(events)
    late = aiter(shared.changes())
    assert seen(await anext(late)) == {"a": "1"}
    for _ in range(10):
        await asyncio.sleep(0)
    assert shared.objects.keys() == {("", "b")}
    assert seen(await anext(early)) == seen(await anext(late)) == {"a": None, "b": "3"}
    assert api.requests == ["list", "watch"]
    running.cancel()
