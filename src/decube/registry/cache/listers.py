"""Reads the related objects that a request needs, such as a pod's ServiceAccount.

They come from the watch caches, so admission costs no store reads. A cache miss falls back to the
store, because the object may be new. Lists include this server's own writes.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from itertools import chain
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.kit.tasks import cooperative_batches
from decube.kube.kinds import LEASES
from decube.reconcile.informer import list_and_watch
from decube.registry.storage.rows import decode_stored_object
from decube.registry.storage.stored_versions import require_defined_version
from decube.registry.storage.unreadable import require_readable_object
from decube.registry.storage.versioned_store import convert_to_request_version
from decube.registry.webhooks.connection_pool import WebhookConnectionPool
from decube.registry.webhooks.conversion import CustomResourceConverter
from decube.store.revisions import read_current_revision
from decube.store.types import (
    Compare,
    CompareOperator,
    CompareTarget,
    KeyRange,
    KeyValue,
    RangeRequest,
    Revision,
)

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Iterable

    from decube.kit.clock import Clock
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import ObjectKey
    from decube.objects.cache import Cache
    from decube.objects.cache_storage import Entry
    from decube.registry.cache.watch_caches import WatchCacheManager
    from decube.registry.storage.selection import IndexedObjectFields
    from decube.registry.webhooks.service_resolver import PodTunnelDialer
    from decube.store.protocol import Store

    _ByEntry = dict[Entry[IndexedObjectFields], Any]

_LISTS_MAX: Final = 10_000
_POLL_INTERVAL_S: Final = 0.05
_LOST_WRITE_CHECK_S: Final = 0.5
_BATCH_SIZE: Final = 25
_ROW_KEY: Final = attrgetter("key")
_ENTRY_KEY: Final = attrgetter("row.key")


class ObjectLister:
    """Cached reads of all kinds, like client-go's listers. Callers must not modify the results."""

    def __init__(
        self,
        store: Store,
        watch_caches: WatchCacheManager,
        clock: Clock,
        tunnels: PodTunnelDialer | None = None,
    ) -> None:
        """With `tunnels`, calls to in-cluster webhooks go through the node agent (kubelet)."""
        self.tunnels = tunnels
        self.may_call_webhook: Callable[[ResourceKind, str, bool], bool] | None = None
        """Selects the admission webhooks of a plan, which get only dry runs. It is called with the
        kind and name of a webhook's configuration, and whether the webhook supports dry runs."""
        self._store = store
        self._watch_caches = watch_caches
        self._clock = clock
        self._last_writes: dict[str, int] = {}
        self.webhook_connections = WebhookConnectionPool(self)
        self.converter = CustomResourceConverter(self.webhook_connections)
        self._caches: dict[
            tuple[ResourceKind, ...], list[tuple[Cache[IndexedObjectFields], str]]
        ] = {}
        self._lists: dict[tuple[str, str, str], _DecodedList] = {}
        watch_caches.on_sweep.append(self._forget_lists_of_stopped_caches)

    def _forget_lists_of_stopped_caches(self) -> None:
        cache_of = self._watch_caches.get_cache_if_started
        self._lists = {key: last for key, last in self._lists.items() if cache_of(last.kind)}

    def record_write_revision(self, kind: ResourceKind, revision: int) -> None:
        """Record a write by this server, so that later lists wait for the cache to contain it."""
        self._last_writes[kind.group_resource] = revision

    async def require_unchanged(self, kind: ResourceKind, keys: KeyRange) -> Compare:
        """Return the condition that no key is written from now on. Deletions do not count.

        Later lists of `kind` contain the last write of these keys, whichever server made it.
        """
        result = await self._store.range(RangeRequest(range=keys, keys_only=True))
        revision = max((row.mod_revision for row in result.kvs), default=0)
        if revision > self._last_writes.get(kind.group_resource, 0):
            self.record_write_revision(kind, revision)
        return Compare(keys, CompareTarget.MOD_REVISION, CompareOperator.LESS, revision + 1)

    def served_kinds(self) -> list[ResourceKind]:
        """Return all built-in and custom kinds that the API serves."""
        return list(self._watch_caches.catalogue)

    def is_object_unreadable(self, kind: ResourceKind, namespace: str, name: str) -> bool:
        """Return whether a stored object cannot be decoded, so its cached version is stale."""
        return kind.key(namespace, name) in self._watch_caches.for_kind(kind).cache.unreadable

    def list_unreadable_names(self, kind: ResourceKind) -> list[str]:
        """Return the names of the objects that the lists of a kind leave out."""
        keys = self._watch_caches.for_kind(kind).cache.unreadable
        return sorted(kind.parse_key(key)[1] for key in keys)

    def other_api_versions_of_kind(self, kind: ResourceKind) -> list[ResourceKind]:
        """Return the other served versions of the same resource, such as `v1` for a `v2` HPA."""
        versions = self._watch_caches.catalogue.versions_of_resource(kind.group, kind.resource)
        return [served for served in versions if served is not kind]

    def find_kind(self, api_version: str, kind: str) -> ResourceKind | None:
        """Return the served kind with an `apiVersion` and `kind`."""
        return self._watch_caches.catalogue.resolve_group_version_kind(api_version, kind)

    async def get_raw_from_cache_or_store(
        self, kind: ResourceKind, namespace: str, name: str
    ) -> KeyValue | None:
        """Return an object's key-value pair from the watch cache, or else from the store.

        Returns None if the object does not exist. Raises `StatusError` if it cannot be decoded.
        """
        key = kind.key(namespace, name)
        entry = self._watch_caches.for_kind(kind).cache.get(key)
        if entry is not None:
            return entry.row
        return await self._read_from_store(kind, key)

    async def get_from_store[ObjectT = Any](
        self, kind: ResourceKind[ObjectT], namespace: str, name: str
    ) -> ObjectT | None:
        """Return an object of a built-in kind, bypassing the watch cache; None if it is missing."""
        row = await self._read_from_store(kind, kind.key(namespace, name))
        return None if row is None else decode_stored_object(kind, row.value, row.mod_revision)

    async def _read_from_store(self, kind: ResourceKind, key: bytes) -> KeyValue | None:
        result = await self._store.range(RangeRequest(range=KeyRange(key)))
        return require_readable_object(kind, result.kvs[0]) if result.kvs else None

    def get_raw_from_cache(self, kind: ResourceKind, key: ObjectKey) -> KeyValue | None:
        """Return an object's possibly stale key-value pair, to save a store read before a write.

        Returns None on a cache miss, and where a read differs from what is stored: for kinds with a
        conversion webhook, and for Leases, whose renewals may be held only in memory.
        """
        if kind.has_conversion_webhook or kind is LEASES:
            return None
        watch_cache = self._watch_caches.get_cache_if_started(kind)
        # After a rollback, the store can have another object with the same revision.
        if watch_cache is None or watch_cache.cache.is_rolled_back:
            return None
        entry = watch_cache.cache.get(kind.key(*key))
        return None if entry is None else entry.row

    def list_raw_from_cache(self, kind: ResourceKind, namespace: str) -> list[KeyValue]:
        """Return the possibly stale key-value pairs of a namespace, without waiting."""
        cache = self._watch_caches.for_kind(kind).cache
        return [entry.row for entry in cache.select("namespace", namespace)]

    async def get_labels(self, kind: ResourceKind, namespace: str, name: str) -> dict[str, str]:
        """Return an object's cached, possibly stale labels; empty if the object does not exist."""
        cache, key = self._watch_caches.for_kind(kind).cache, kind.key(namespace, name)
        entry = cache.get(key)
        if entry is None and not self._has_cache_seen_this_servers_writes(kind, cache):
            cache = await self._wait_for_cache_to_see_last_write(kind)
            entry = cache.get(key)
        return {} if entry is None else entry.view.labels

    async def get_with_read_your_writes(
        self, kind: ResourceKind, namespace: str, name: str
    ) -> KeyValue | None:
        """Return an object's key-value pair, once the watch cache has this server's own writes."""
        cache = self._watch_caches.for_kind(kind).cache
        if not self._has_cache_seen_this_servers_writes(kind, cache):
            await self._wait_for_cache_to_see_last_write(kind)
        return await self.get_raw_from_cache_or_store(kind, namespace, name)

    async def wait_until_current(self, kinds: Iterable[ResourceKind]) -> None:
        """Wait until the caches of these kinds have all earlier writes, of whichever server."""
        revision = await read_current_revision(self._store)
        caches = [self._watch_caches.for_kind(kind).cache for kind in kinds]
        await asyncio.gather(*(cache.wait_until(revision) for cache in caches))

    async def has_object(self, kind: ResourceKind, namespace: str, name: str) -> bool:
        """Return whether an object exists, even one that cannot be decoded."""
        key = kind.key(namespace, name)
        if self._watch_caches.for_kind(kind).cache.get(key) is not None:
            return True
        result = await self._store.range(RangeRequest(range=KeyRange(key), keys_only=True))
        return bool(result.kvs)

    async def iterate_namespace[ObjectT = Any](
        self, kind: ResourceKind[ObjectT], namespace: str, count_max: int
    ) -> AsyncIterator[ObjectT]:
        """Yield up to `count_max` objects of a built-in kind, in a namespace or "", by name."""
        cache = self._watch_caches.for_kind(kind).cache
        if not self._has_cache_seen_this_servers_writes(kind, cache):
            cache = await self._wait_for_cache_to_see_last_write(kind)
        entries = cache.select("namespace", namespace) if namespace else cache.entries()
        rows = sorted((entry.row for entry in entries), key=_ROW_KEY)
        async for batch in cooperative_batches(rows[:count_max], _BATCH_SIZE):
            for row in batch:
                yield decode_stored_object(kind, row.value, row.mod_revision)

    async def get_from_cache_or_store[ObjectT = Any](
        self, kind: ResourceKind[ObjectT], namespace: str, name: str, *, wait_s: float = 0.0
    ) -> ObjectT | None:
        """Return an object by name, waiting up to `wait_s` for it to exist; None if missing."""
        row = await self.get_raw_from_cache_or_store(kind, namespace, name)
        while row is None and wait_s > 0:
            await self._clock.sleep(_POLL_INTERVAL_S)
            wait_s -= _POLL_INTERVAL_S
            row = await self.get_raw_from_cache_or_store(kind, namespace, name)
        if row is None:
            return None
        (row,) = await convert_to_request_version(
            kind, [require_defined_version(kind, row)], self.converter
        )
        return decode_stored_object(kind, row.value, row.mod_revision)

    async def has_objects_of_any_kind(self, kinds: tuple[ResourceKind, ...]) -> bool:
        """Return whether any object of these built-in kinds exists."""
        if self.are_caches_synced_and_empty(kinds):
            return False
        for kind in kinds:
            cache = self._watch_caches.for_kind(kind).cache
            if not self._has_cache_seen_this_servers_writes(kind, cache):
                cache = await self._wait_for_cache_to_see_last_write(kind)
            if cache.row_count:
                return True
        return False

    def are_caches_synced_and_empty(self, kinds: tuple[ResourceKind, ...]) -> bool:
        """Return True if the caches are current and hold no object of these built-in kinds.

        This is the synchronous fast path of `has_objects_of_any_kind`.
        """
        caches = self._caches.get(kinds)
        if caches is None:
            caches = [
                (self._watch_caches.for_kind(kind).cache, kind.group_resource) for kind in kinds
            ]
            self._caches[kinds] = caches
        for cache, group_resource in caches:
            if cache.row_count or cache.loaded_revision < self._last_writes.get(group_resource, 0):
                return False
        return True

    def is_namespace_synced_and_empty(self, kind: ResourceKind, namespace: str) -> bool:
        """Return True if a kind's cache is current and holds no object of a namespace."""
        cache = self._watch_caches.for_kind(kind).cache
        if namespace in cache.values("namespace"):
            return False
        return self._has_cache_seen_this_servers_writes(kind, cache)

    def _has_cache_seen_this_servers_writes(
        self, kind: ResourceKind, cache: Cache[IndexedObjectFields]
    ) -> bool:
        """Return whether a watch cache has caught up with this server's own writes."""
        return cache.has(Revision(self._last_writes.get(kind.group_resource, 0)))

    async def _wait_for_cache_to_see_last_write(
        self, kind: ResourceKind
    ) -> Cache[IndexedObjectFields]:
        """Return a kind's cache once it has this server's last write, unless a restore lost it."""
        written = Revision(self._last_writes.get(kind.group_resource, 0))
        timeout_s = _LOST_WRITE_CHECK_S
        while True:
            # The cache of a kind that is no longer served can be stopped during the wait.
            cache = self._watch_caches.for_kind(kind).cache
            with suppress(TimeoutError):
                async with asyncio.timeout(timeout_s):
                    await cache.wait_until_loaded()
                    await cache.wait_until(written)
                    return cache
            if not cache.has(Revision(0)):  # It is still loading.
                continue
            timeout_s *= 2  # The timeout also cancels a slow comparison with an old etcd.
            if (current := await read_current_revision(self._store)) < written:
                if self._last_writes[kind.group_resource] == written:
                    self.record_write_revision(kind, current)
                written = current

    async def list_objects[ObjectT = Any](
        self, kind: ResourceKind[ObjectT], namespace: str = ""
    ) -> list[ObjectT]:
        """Return the objects of a kind, optionally of one namespace, sorted by key.

        The same list object is returned until its contents change.
        """
        cache = self._watch_caches.for_kind(kind).cache
        if not self._has_cache_seen_this_servers_writes(kind, cache):
            cache = await self._wait_for_cache_to_see_last_write(kind)
        key = (kind.group_resource, kind.version, namespace)
        last = self._lists.get(key)
        if last is not None and last.kind is not kind:  # a changed CRD can have other defaults
            last = None
        changes = cache.changes  # the cache can change while a webhook converts the rows
        if last is not None and last.changes == changes:
            return last.objects
        entries = tuple(cache.select("namespace", namespace) if namespace else cache.entries())
        if last is not None and last.entries == entries:
            by_entry, objects = last.by_entry, last.objects
        else:
            by_entry = await self._decode_sorted(kind, entries, last.by_entry if last else {})
            objects = list(by_entry.values())
        if len(self._lists) >= _LISTS_MAX:
            self._lists.clear()
        self._lists[key] = _DecodedList(kind, changes, entries, by_entry, objects)
        return objects

    async def list_with_labels[ObjectT = Any](
        self, kind: ResourceKind[ObjectT], namespace: str, labels: frozenset[str]
    ) -> list[ObjectT]:
        """Return the objects that have all of these labels. No other is decoded or kept."""
        cache = self._watch_caches.for_kind(kind).cache
        if not self._has_cache_seen_this_servers_writes(kind, cache):
            cache = await self._wait_for_cache_to_see_last_write(kind)
        entries = cache.select("namespace", namespace) if namespace else cache.entries()
        labelled = [entry for entry in entries if labels <= entry.view.labels.keys()]
        return list((await self._decode_sorted(kind, labelled, {})).values())

    async def watch_label(
        self, kind: ResourceKind, label: str, notify: Callable[[str, str], None]
    ) -> None:
        """Report the namespace and the label's value of each object that has it, or changes."""

        def handle(changes: Iterable[Iterable[Entry[IndexedObjectFields] | None]]) -> None:
            for entry in chain.from_iterable(changes):
                if entry is not None and (value := entry.view.labels.get(label)):
                    notify(kind.parse_key(entry.row.key)[0], value)

        await list_and_watch(self._watch_caches.for_kind(kind).cache, handle)

    async def _decode_sorted(
        self, kind: ResourceKind, entries: Iterable[Entry[IndexedObjectFields]], known: _ByEntry
    ) -> _ByEntry:
        """Return the object of each entry, sorted by key. Decodes those that are not `known`."""
        by_entry = {entry: known.get(entry) for entry in sorted(entries, key=_ENTRY_KEY)}
        new = [entry for entry, item in by_entry.items() if item is None]
        stored = [require_defined_version(kind, entry.row) for entry in new]
        rows = await convert_to_request_version(kind, stored, self.converter)
        for entry, row in zip(new, rows, strict=True):
            by_entry[entry] = decode_stored_object(kind, row.value, row.mod_revision)
        return by_entry


class _DecodedList(NamedTuple):
    """Decoded objects and their cache entries, which compare by identity."""

    kind: ResourceKind
    changes: int
    entries: tuple[Entry[IndexedObjectFields], ...]
    by_entry: _ByEntry
    objects: list[Any]
