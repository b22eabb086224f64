"""The watch cache of one kind, like kube-apiserver's `Cacher`.

One store watch feeds all client watches. They are grouped by scope: all objects, a namespace, a
name, or the pods of a node. An event costs nothing for other scopes, and is encoded only once.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.errors import Compacted
from decube.kube.errors import StatusError
from decube.kube.kinds import API_SERVICES, CUSTOM_RESOURCE_DEFINITIONS, ResourceKind
from decube.kube.schema import protobuf
from decube.model.selector import EVERYTHING
from decube.objects.cache import Cache
from decube.objects.cache_storage import Entry
from decube.registry.cache.notifier import WatcherNotifier, WatcherWakeupQueue
from decube.registry.storage.rows import stored_object_to_response_json
from decube.registry.storage.selection import (
    IndexedObjectFields,
    SelectionPredicate,
    decode_indexed_fields,
    index_by_api_group,
    index_by_namespace,
    index_by_node,
    index_by_owner,
    index_orphans_by_namespace,
)
from decube.registry.storage.unreadable import require_valid_stored_object
from decube.store.types import KeyRange, KeyValue, Revision

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence

    from decube.objects.cache_storage import CacheEvent
    from decube.store.protocol import Store

_INDEXES: Final = {
    "namespace": index_by_namespace,
    "node": index_by_node,
    "owner": index_by_owner,
    "unowned": index_orphans_by_namespace,
}
_BUFFERED_MAX: Final = 1_000
_BUFFERED_BYTES_MAX: Final = 4 * 1024 * 1024
Scope = tuple[str, str | bytes]
"""What watches are grouped by: an index name and value, like `("node", "worker-1")`, or a key."""
_ALL: Final[Scope] = ("", "")


class WatchEvent(msgspec.Struct, gc=False):
    """A change of one object. `before` is None for a creation, `after` for a deletion."""

    kind: ResourceKind
    revision: Revision
    before: Entry[IndexedObjectFields] | None
    after: Entry[IndexedObjectFields] | None
    size_bytes: int
    _encoded: dict[tuple[str, bool], bytes] = {}

    def event_type_for_selectors(self, selection: SelectionPredicate) -> str:
        """Return this event's type (ADDED, MODIFIED or DELETED) for a watch with these selectors.

        Returns "" if the object matches neither before nor after the change.
        """
        before, after = self.before, self.after
        matches_now = after is not None and selection.matches(after.row, after.view)
        if before is not None and selection.matches(before.row, before.view):
            return "MODIFIED" if matches_now else "DELETED"
        return "ADDED" if matches_now else ""

    def stored_object_to_send(self, event_type: str) -> KeyValue:
        """Return the stored object to send in a watch event: for DELETED, its previous state."""
        entry = self.before if event_type == "DELETED" else self.after
        if entry is None:
            raise ValueError(f"this change cannot be an event of the type {event_type}")
        return msgspec.structs.replace(entry.row, mod_revision=self.revision)

    def encode(self, event_type: str, *, is_protobuf: bool = False) -> bytes:
        """Return the event as a JSON line or a protobuf frame of a watch response."""
        line = self._encoded.get((event_type, is_protobuf))
        if line is None:
            entry = self.before if event_type == "DELETED" else self.after
            value = b"" if entry is None else entry.row.value
            item = stored_object_to_response_json(self.kind, value, self.revision)
            line = encode_watch_frame(event_type, item, is_protobuf=is_protobuf)
            self._encoded[event_type, is_protobuf] = line
        return line


def encode_watch_frame(event_type: str, object_json: bytes, *, is_protobuf: bool) -> bytes:
    """Return a watch event for an encoded object, as a JSON line or a protobuf frame."""
    if is_protobuf:
        return protobuf.watch_event_to_protobuf(event_type, object_json)
    return b'{"type":"%b","object":%b}\n' % (event_type.encode(), object_json)


class CacheWatcher:
    """The pending events of one client watch, like a `cacheWatcher`.

    If a slow client overflows the buffer, the events are dropped and later replayed from the watch
    cache's history. The watch may start at a revision that the cache has not reached yet.
    """

    def __init__(
        self,
        watch_cache: WatchCache,
        scope: Scope,
        selection: SelectionPredicate,
        start_revision: int,
    ) -> None:
        self.kind = selection.kind
        self._watch_cache = watch_cache
        self._scope = scope
        self.label_selector = EVERYTHING if self.kind.has_conversion_webhook else selection.labels
        """Events of objects that do not match it do not wake the watch."""
        self._start_revision = start_revision
        self._buffer: list[WatchEvent] = []
        self.buffered_bytes = 0
        self._replay_after: int | None = None
        self._notifier = WatcherNotifier(watch_cache.wake_queue)
        self.is_expired = False
        self.is_draining = False

    @property
    def reached_revision(self) -> int:
        """The revision up to which all events were returned. Valid right after `next_events`."""
        if self._replay_after is not None:
            return self._replay_after
        return max(self._start_revision, self._watch_cache.revision)

    def add(self, event: WatchEvent) -> None:
        """Buffer an event and wake the client."""
        is_replaying = self._replay_after is not None
        if is_replaying or self.is_expired or event.revision <= self._start_revision:
            return
        if not self._buffer:
            self._notifier.notify()
        self._buffer.append(event)
        self.buffered_bytes += event.size_bytes
        if len(self._buffer) > _BUFFERED_MAX or self.buffered_bytes > _BUFFERED_BYTES_MAX:
            self.replay_events_after_revision(self._buffer[0].revision - 1)

    def replay_events_after_revision(self, revision: int) -> None:
        """Discard the buffered watch events, and resend those after a revision from history."""
        self._replay_after = revision
        self._clear_event_buffer()
        self._notifier.notify()

    def terminate_with_410_gone(self) -> None:
        """End the watch with 410 Gone, because events were lost to compaction."""
        self.is_expired = True
        self._clear_event_buffer()
        self._notifier.notify()

    def drain(self) -> None:
        """End the watch without an error, once the client has taken the pending events."""
        self.is_draining = True
        self._notifier.notify()

    async def next_events(self, timeout_s: float) -> list[WatchEvent]:
        """Return the next events; none on a timeout, or if the watch has expired or is drained."""
        while not self.is_expired and await self._notifier.wait(timeout_s):
            if (events := self._take_pending_events()) or self.is_draining:
                return events
        return []

    def _take_pending_events(self) -> list[WatchEvent]:
        events = self._buffer
        if self._replay_after is not None:
            try:
                events, next_revision = self._watch_cache.read_event_history_page(
                    self._replay_after, self._scope
                )
            except Compacted:
                self.terminate_with_410_gone()
                return []
            self._replay_after = next_revision
        if self._replay_after is not None or self.is_draining:
            self._notifier.notify()
        self._clear_event_buffer()
        return events

    def _clear_event_buffer(self) -> None:
        self._buffer = []
        self.buffered_bytes = 0


class _CorruptionTolerantCache(Cache[IndexedObjectFields]):
    """A cache that keeps a corrupted object's last valid version instead of dropping the object."""

    keeps_last_readable = True


def index_functions_of_kind(
    kind: ResourceKind,
) -> Mapping[str, Callable[[IndexedObjectFields], Iterable[str]]]:
    """Return the index functions of a kind's watch cache by name, like `cache.Indexers`."""
    if kind in (CUSTOM_RESOURCE_DEFINITIONS, API_SERVICES):
        return {**_INDEXES, "group": index_by_api_group}
    return _INDEXES


def _validate_and_decode_indexed_fields(row: KeyValue) -> IndexedObjectFields:
    require_valid_stored_object(row)
    return decode_indexed_fields(row)


class WatchCache:
    """Caches all objects of a kind, and dispatches their events to client watches."""

    def __init__(self, store: Store, kind: ResourceKind) -> None:
        self.kind = kind
        self.name = f"{kind.resource}-watch-cache"
        self.cache: Cache[IndexedObjectFields] = _CorruptionTolerantCache(
            store,
            KeyRange.prefix(kind.key_prefix.encode()),
            view=_validate_and_decode_indexed_fields,
            indexes=index_functions_of_kind(kind),
        )
        self.revision = Revision(0)
        self.wake_queue = WatcherWakeupQueue()
        self._subscriptions: dict[Scope, set[CacheWatcher]] = {}
        self.has_synced = False
        """Whether the initial list is loaded, like an informer's `HasSynced`."""
        self._synced = asyncio.Event()

    async def wait_until_synced(self) -> None:
        """Wait until the initial list is loaded."""
        await self._synced.wait()

    async def run(self) -> None:
        """List and watch the store until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self.cache.run(), name=f"{self.kind.resource}-cache")
            tasks.create_task(self._run_dispatcher(), name=f"{self.kind.resource}-dispatcher")

    async def _run_dispatcher(self) -> None:
        while True:
            await self.cache.wait_until_loaded()
            self.revision = self.cache.revision
            self.has_synced = True
            self._synced.set()
            try:
                await self.cache.run_handler(self.revision, self._dispatch_events)
            except Compacted:
                self.has_synced = False
                self._synced.clear()
                for watcher in self.watchers():
                    watcher.terminate_with_410_gone()

    def _dispatch_events(self, changes: Sequence[CacheEvent[IndexedObjectFields]]) -> None:
        self.revision = self.cache.revision
        if not self._subscriptions:
            return
        for change in changes:
            if scopes := self._subscriptions.keys() & _watcher_index_keys_of_event(change):
                event = self._new_watch_event(change)
                labels = [entry.view.labels for entry in (change.before, change.after) if entry]
                for scope in scopes:
                    for subscription in self._subscriptions[scope]:
                        if any(map(subscription.label_selector.matches, labels)):
                            subscription.add(event)

    def _new_watch_event(self, change: CacheEvent[IndexedObjectFields]) -> WatchEvent:
        return WatchEvent(
            self.kind, change.revision, change.before, change.after, change.size_bytes
        )

    async def subscribe(
        self, namespace: str, selection: SelectionPredicate, revision: int
    ) -> CacheWatcher:
        """Start a watch for the events after a revision. The caller must `unsubscribe` it.

        Raises a 410 `StatusError` if the revision is too old.
        """
        await self._synced.wait()
        scope = index_key_for_watcher(namespace, selection)
        subscription = CacheWatcher(self, scope, selection, revision)
        try:
            if any(self.cache.changes_between(Revision(revision), self.revision)):
                subscription.replay_events_after_revision(revision)
        except Compacted as error:
            message = f"too old resource version: {revision} ({self.revision})"
            raise StatusError("Expired", message) from error
        self.add_watcher(scope, subscription)
        return subscription

    def add_watcher(self, scope: Scope, watcher: CacheWatcher) -> None:
        """Pass the future events of a scope to a watcher, until `unsubscribe`."""
        self._subscriptions.setdefault(scope, set()).add(watcher)

    def entries_in_scope(self, scope: Scope) -> Iterable[Entry[IndexedObjectFields]]:
        """Return the cached objects of a scope. Do not await while iterating."""
        index, value = scope
        if isinstance(value, bytes):
            return filter(None, [self.cache.get(value)])
        return self.cache.select(index, value) if index else self.cache.entries()

    def watchers(self) -> list[CacheWatcher]:
        """Return the current watches of clients."""
        return [watcher for group in self._subscriptions.values() for watcher in group]

    def read_event_history_page(
        self, revision: int, scope: Scope
    ) -> tuple[list[WatchEvent], int | None]:
        """Return a batch of the events after a revision, and where to resume (None at the end).

        Raises `Compacted` if the cache's history no longer reaches back to the revision.
        """
        events: list[WatchEvent] = []
        size = 0
        for change in self.cache.changes_between(Revision(revision), self.revision):
            if scope not in _watcher_index_keys_of_event(change):
                continue
            is_full = len(events) >= _BUFFERED_MAX or size >= _BUFFERED_BYTES_MAX
            if is_full and change.revision > events[-1].revision:
                return events, events[-1].revision
            events.append(self._new_watch_event(change))
            size += change.size_bytes
        return events, None

    def unsubscribe(
        self, namespace: str, selection: SelectionPredicate, subscription: CacheWatcher
    ) -> None:
        """Stop sending events to a watch."""
        scope = index_key_for_watcher(namespace, selection)
        group = self._subscriptions.get(scope, set())
        group.discard(subscription)
        if not group:
            self._subscriptions.pop(scope, None)


def _watcher_index_keys_of_event(change: CacheEvent[IndexedObjectFields]) -> list[Scope]:
    """Return the index keys of the watchers that may match an object before or after a change."""
    scopes = [_ALL]
    for entry in (change.before, change.after):
        if entry is not None:
            scopes += (("key", entry.row.key), *entry.indexed)
    return scopes


def index_key_for_watcher(namespace: str, selection: SelectionPredicate) -> Scope:
    """Return the key under which a watcher is indexed: the object, node or namespace it watches."""
    if name := selection.exact_match_value_of_field("metadata.name"):
        scope = namespace or selection.exact_match_value_of_field("metadata.namespace")
        if scope or not selection.kind.is_namespaced:
            return "key", selection.kind.key(scope, name)
    if node := selection.exact_match_value_of_field("spec.nodeName"):
        return "node", node
    return ("namespace", namespace) if namespace else _ALL
