"""Informers: local caches that a list and a watch keep up to date, as in client-go.

Instead of calling event handlers, an informer yields batches of changes.
"""

from __future__ import annotations

import asyncio
from contextlib import aclosing
from typing import TYPE_CHECKING, Any, Final, NamedTuple, cast

import structlog

from decube.client.kubernetes.list_watch import ListWatch
from decube.client.kubernetes.multiplexer import WatchSelection
from decube.client.kubernetes.resource import field_query
from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.errors import Compacted, DecubeError, Exhausted, Unauthenticated, Unavailable

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterable, Mapping

    from decube.client.kubernetes.client import KubernetesClient, WatchEvents
    from decube.client.kubernetes.reconnection import Reconnector
    from decube.client.kubernetes.resource import ObjectKey, TypedResource

_RETRY_S: Final = 1.0
_OVERLOAD_RETRIES: Final = BackoffPolicy(initial_s=_RETRY_S, max_s=30.0)
_log = structlog.get_logger("decube.client")


class Change[ObjectT: Mapping[str, Any] = Any](NamedTuple):
    """An object that was added or updated. `object` is None if it was deleted."""

    key: ObjectKey
    object: ObjectT | None


class Informer[ObjectT: Mapping[str, Any] = Any]:
    """Caches the objects of a resource in `objects`, while `changes` is iterated.

    `query` holds selectors. `transform` drops fields before an object is cached, like client-go's
    `TransformFunc`; it must keep the metadata. Without `namespace`, it covers all of them.
    With a multiplexer, the server sends only a `view` of each object, which `transform` then gets.
    """

    def __init__(  # noqa: PLR0913 - all but two have defaults
        self,
        api: KubernetesClient,
        resource: TypedResource[ObjectT],
        query: Mapping[str, str] | None = None,
        transform: Callable[[ObjectT], ObjectT] = lambda item: item,
        namespace: str = "",
        *,
        view: str = "",
    ) -> None:
        self.objects: dict[ObjectKey, ObjectT] = {}
        self._api = api
        self._resource = resource
        self._query = query or {}
        self._transform = transform
        self._namespace = namespace
        self._view = view

    async def changes(  # noqa: C901 - the states of a reflector
        self, on_error: Callable[[DecubeError], None] = lambda _: None
    ) -> AsyncGenerator[list[Change[ObjectT]]]:
        """Yield the initial list, then each batch of changes, like `Reflector.ListAndWatch`.

        The cache is updated before a batch is yielded. Raises `Unauthenticated`; all other errors
        are passed to `on_error`, like client-go's `WatchErrorHandler`, and retried.
        """
        version, is_interrupted, selection = "", False, (self._resource, self._query)
        backoff, may_multiplex = Backoff(_OVERLOAD_RETRIES), True
        while True:
            if may_multiplex:
                async with aclosing(self._multiplexed_changes(on_error)) as batches:
                    async for changes in batches:
                        version = ""
                        yield changes
            # Only after a watch has ended or the server has failed can the next try be different.
            may_multiplex = False
            try:
                if not version:
                    items, version = await self._api.list(*selection, self._namespace)
                    yield self._replace({_key_of(item): self._transform(item) for item in items})
                    items.clear()  # They would stay in memory after their objects have changed.
                async for events in self._api.watch(*selection, version, self._namespace):
                    backoff.reset()
                    if events:
                        is_interrupted = False
                        yield self._apply_watch_event(events)
                        version = _resource_version_of(events[-1][1])
                may_multiplex = True
            except Unauthenticated:
                raise
            except Compacted:
                version = ""
            except DecubeError as error:
                if not is_interrupted:
                    resource = self._resource.resource
                    _log.warning("watch is interrupted", resource=resource, error=str(error))
                is_interrupted, may_multiplex = True, isinstance(error, Unavailable)
                on_error(error)
                await (backoff.pause() if isinstance(error, Exhausted) else asyncio.sleep(_RETRY_S))

    async def _multiplexed_changes(
        self, on_error: Callable[[DecubeError], None]
    ) -> AsyncGenerator[list[Change[ObjectT]]]:
        """Yield the changes from the client's multiplexer, for as long as that carries them."""
        if (multiplexer := self._api.multiplexer) is None:
            return
        watched = WatchSelection(self._resource.resource, self._namespace, self._query, self._view)
        is_first = True
        async with aclosing(multiplexer.follow(watched, self._transform, on_error)) as batches:
            async for batch in batches:
                if is_first:
                    is_first = False
                    yield self._replace({key: item for key, item in batch.items() if item})
                    continue
                for key, item in batch.items():
                    if item is None:
                        self.objects.pop(key, None)
                    else:
                        self.objects[key] = item
                yield [Change(key, item) for key, item in batch.items()]

    def _replace(self, listed: dict[ObjectKey, ObjectT]) -> list[Change[ObjectT]]:
        """Replace the cache after a relist, and return the changes that the watch missed."""
        cached, self.objects = self.objects, listed
        changes: list[Change[ObjectT]] = [Change(key, None) for key in cached.keys() - listed]
        changes += (
            Change(key, item)
            for key, item in listed.items()
            if key not in cached or _has_changed(cached[key], item)
        )
        return changes

    def _apply_watch_event(self, events: WatchEvents[ObjectT]) -> list[Change[ObjectT]]:
        changes: list[Change[ObjectT]] = []
        for event_type, item in events:
            if event_type == "BOOKMARK":
                continue
            key = _key_of(item)
            if event_type == "DELETED":
                self.objects.pop(key, None)
                changes.append(Change(key, None))
            else:
                self.objects[key] = cached = self._transform(item)
                changes.append(Change(key, cached))
        return changes


class SharedInformer[ObjectT: Mapping[str, Any] = Any]:
    """Shares one watch and one cache among several listeners."""

    def __init__(self, informer: Informer[ObjectT]) -> None:
        self._informer = informer
        self._listeners: list[_InformerListener[ObjectT]] = []
        self._has_synced = asyncio.Event()

    @property
    def objects(self) -> Mapping[ObjectKey, ObjectT]:
        """The cached objects."""
        return self._informer.objects

    async def run(self) -> None:
        """Watch and notify the listeners until cancelled. Raises `Unauthenticated`."""
        async for changes in self._informer.changes():
            self._has_synced.set()
            for listener in self._listeners:
                listener.add(changes)

    async def wait_until_synced(self) -> None:
        """Wait until the cache has the initial list, like client-go's `WaitForCacheSync`."""
        await self._has_synced.wait()

    async def changes(self) -> AsyncIterator[list[Change[ObjectT]]]:
        """Yield all cached objects once the cache has synced, then each batch of changes."""
        listener: _InformerListener[ObjectT] = _InformerListener()
        if self._has_synced.is_set():
            listener.add(self.objects.items())
        self._listeners.append(listener)
        try:
            while True:
                yield await listener.next_batch()
        finally:
            self._listeners.remove(listener)


class _InformerListener[ObjectT: Mapping[str, Any] = Any]:
    """The pending changes of one listener. Updates of the same object are coalesced."""

    def __init__(self) -> None:
        self._pending: dict[ObjectKey, ObjectT | None] = {}
        self._is_notified = asyncio.Event()

    def add(self, changes: Iterable[tuple[ObjectKey, ObjectT | None]]) -> None:
        self._pending.update(changes)
        self._is_notified.set()

    async def next_batch(self) -> list[Change[ObjectT]]:
        await self._is_notified.wait()
        self._is_notified.clear()
        pending, self._pending = self._pending, {}
        return [Change(key, item) for key, item in pending.items()]


async def watch_object[ObjectT: Mapping[str, Any] = Any](
    api: KubernetesClient,
    resource: TypedResource[ObjectT],
    namespace: str,
    name: str,
    reconnector: Reconnector | None = None,
) -> AsyncGenerator[ObjectT | None]:
    """Yield an object now and after each change, or None while it does not exist."""
    selection = ListWatch(api, resource, namespace, field_query({"metadata.name": name}))
    async with aclosing(selection.events(reconnector)) as events:
        async for event_type, rows in events:
            yield cast("ObjectT", rows[0].item) if rows and event_type != "DELETED" else None


def _has_changed(old: Mapping[str, Any], new: Mapping[str, Any]) -> bool:
    """Compare the versions, or the content if a view has none."""
    version = new["metadata"].get("resourceVersion")
    return bool(version != old["metadata"].get("resourceVersion") if version else old != new)


def _key_of(item: Mapping[str, Any]) -> ObjectKey:
    metadata = item["metadata"]
    return metadata.get("namespace", ""), metadata["name"]


def _resource_version_of(item: Mapping[str, Any]) -> str:
    version: str = item["metadata"]["resourceVersion"]
    return version
