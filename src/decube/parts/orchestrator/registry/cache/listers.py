"""Objects that a request needs besides its own, such as its service account.

They come from the caches, so a request costs no reads. One that a cache does not have is read from
the store, because it can be new. A list has at least what this server wrote before.
"""

from __future__ import annotations

from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.registry.storage.rows import decode
from decube.parts.orchestrator.registry.storage.unreadable import require_readable
from decube.parts.orchestrator.registry.storage.versioned_store import rows_in_version
from decube.parts.orchestrator.registry.webhooks.conversion import Converter
from decube.store.types import KeyRange, RangeRequest, Revision

if TYPE_CHECKING:
    from decube.kit.clock import Clock
    from decube.objects.cache import Cache
    from decube.parts.orchestrator.model.kinds import ObjectT, ResourceKind
    from decube.parts.orchestrator.registry.cache.watch_caches import WatchCaches
    from decube.parts.orchestrator.registry.storage.selection import ObjectView
    from decube.parts.orchestrator.registry.webhooks.client import PodTunnels
    from decube.store.protocol import Store
    from decube.store.types import KeyValue

_LISTS_MAX: Final = 10_000
_LOOK_S: Final = 0.05
_KEY: Final = attrgetter("key")


class Listers:
    """Finds objects in the caches of a server. Callers do not modify them."""

    def __init__(
        self, store: Store, feeds: WatchCaches, clock: Clock, tunnels: PodTunnels | None = None
    ) -> None:
        """With `tunnels`, webhooks in pods are called through the agents of their nodes."""
        self.tunnels = tunnels
        self._store = store
        self._feeds = feeds
        self._clock = clock
        self._written: dict[str, int] = {}
        self.converter = Converter(self)
        self._caches: dict[tuple[ResourceKind, ...], list[tuple[Cache[ObjectView], str]]] = {}
        self._lists: dict[tuple[str, str, str], tuple[int, list[Any]]] = {}

    def note(self, kind: ResourceKind, revision: int) -> None:
        """Note the revision at which this server wrote an object of a kind."""
        self._written[kind.group_resource] = revision

    def kinds(self) -> list[ResourceKind]:
        """Return all kinds that are served."""
        return list(self._feeds.catalogue)

    def is_unreadable(self, kind: ResourceKind, namespace: str, name: str) -> bool:
        """Return whether the cache has only an earlier version of an object, or none."""
        return kind.key(namespace, name) in self._feeds.of(kind).cache.unreadable

    def versions(self, kind: ResourceKind) -> list[ResourceKind]:
        """Return a kind in its other versions."""
        return [
            one
            for one in self._feeds.catalogue
            if one.group_resource == kind.group_resource and one is not kind
        ]

    def kind_named(self, api_version: str, kind: str) -> ResourceKind | None:
        """Return a kind by the names in its objects."""
        found = self._feeds.catalogue
        return next(
            (one for one in found if (one.api_version, one.kind) == (api_version, kind)), None
        )

    async def row(self, kind: ResourceKind, namespace: str, name: str) -> KeyValue | None:
        """Return the row of an object, None if it does not exist. Raises `Refused`."""
        key = kind.key(namespace, name)
        entry = self._feeds.of(kind).cache.get(key)
        if entry is not None:
            return entry.row
        found = await self._store.range(RangeRequest(range=KeyRange(key)))
        return require_readable(kind, found.kvs[0]) if found.kvs else None

    async def current_row(self, kind: ResourceKind, namespace: str, name: str) -> KeyValue | None:
        """Return a row like `row`, with at least what this server wrote before."""
        cache = self._feeds.of(kind).cache
        if not self._is_current(kind, cache):
            await self._wait_until_current(kind, cache)
        return await self.row(kind, namespace, name)

    async def some(
        self, kind: ResourceKind[ObjectT], namespace: str, count_max: int
    ) -> list[ObjectT]:
        """Return the first objects of a built-in kind in a namespace. Nothing is remembered."""
        cache = self._feeds.of(kind).cache
        if not self._is_current(kind, cache):
            await self._wait_until_current(kind, cache)
        rows = sorted((one.row for one in cache.select("namespace", namespace)), key=_KEY)
        return [decode(kind, row.value, row.mod_revision) for row in rows[:count_max]]

    async def get(
        self, kind: ResourceKind[ObjectT], namespace: str, name: str, *, wait_s: float = 0.0
    ) -> ObjectT | None:
        """Return an object, None if it does not exist after a time."""
        row = await self.row(kind, namespace, name)
        while row is None and wait_s > 0:
            await self._clock.sleep(_LOOK_S)
            wait_s -= _LOOK_S
            row = await self.row(kind, namespace, name)
        if row is None:
            return None
        (row,) = await rows_in_version(kind, [row], self.converter)
        return decode(kind, row.value, row.mod_revision)

    async def has_any(self, kinds: tuple[ResourceKind, ...]) -> bool:
        """Return whether there is an object of one of these built-in kinds."""
        if self.is_without(kinds):
            return False
        for kind in kinds:
            cache = self._feeds.of(kind).cache
            if not self._is_current(kind, cache):
                await self._wait_until_current(kind, cache)
            if cache.row_count:
                return True
        return False

    def is_without(self, kinds: tuple[ResourceKind, ...]) -> bool:
        """Return whether there is certainly no object of these built-in kinds.

        Each write asks that several times.
        """
        caches = self._caches.get(kinds)
        if caches is None:
            caches = [(self._feeds.of(kind).cache, kind.group_resource) for kind in kinds]
            self._caches[kinds] = caches
        for cache, title in caches:
            if cache.row_count or not cache.has(Revision(self._written.get(title, 0))):
                return False
        return True

    def _is_current(self, kind: ResourceKind, cache: Cache[ObjectView]) -> bool:
        """Return whether a cache has what this server wrote before, as it nearly always does."""
        return cache.has(Revision(self._written.get(kind.group_resource, 0)))

    async def _wait_until_current(self, kind: ResourceKind, cache: Cache[ObjectView]) -> None:
        await cache.wait_until_loaded()
        await cache.wait_until(Revision(self._written.get(kind.group_resource, 0)))

    async def all(self, kind: ResourceKind[ObjectT], namespace: str = "") -> list[ObjectT]:
        """Return all objects of a kind, or of one namespace, by name."""
        cache = self._feeds.of(kind).cache
        if not self._is_current(kind, cache):
            await self._wait_until_current(kind, cache)
        place = (kind.group_resource, kind.version, namespace)
        changes, found = self._lists.get(place, (-1, []))
        if changes != cache.changes:
            entries = cache.select("namespace", namespace) if namespace else cache.entries()
            stored = sorted((entry.row for entry in entries), key=_KEY)
            rows = await rows_in_version(kind, stored, self.converter)
            found = [decode(kind, row.value, row.mod_revision) for row in rows]
            if len(self._lists) >= _LISTS_MAX:
                self._lists.clear()
            self._lists[place] = (cache.changes, found)
        return found
