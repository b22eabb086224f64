"""Passes the changes of a kind to all clients that watch it.

One cache for each kind follows the store. Clients wait in groups: for all objects, a namespace, an
object, or the pods of a node. So a change costs nothing for those whom it does not concern, and its
JSON is made once for all.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from decube.kit.errors import Compacted
from decube.objects.cache import Cache
from decube.parts.orchestrator.model.errors import StatusError
from decube.parts.orchestrator.registry.cache.notifier import Bell, Turns
from decube.parts.orchestrator.registry.storage.rows import response_json
from decube.parts.orchestrator.registry.storage.selection import (
    ObjectView,
    SelectionPredicate,
    namespace_of,
    node_of,
    owners_of,
    unowned_in,
    view_of,
)
from decube.parts.orchestrator.registry.storage.unreadable import check_row
from decube.store.types import KeyRange, Revision

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.objects.cache_entries import Entry
    from decube.objects.cache_history import CacheEvent
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.store.protocol import Store
    from decube.store.types import KeyValue

INDEXES: Final = {
    "namespace": namespace_of,
    "node": node_of,
    "owner": owners_of,
    "unowned": unowned_in,
}
_WAITING_MAX: Final = 1_000
_WAITING_BYTES_MAX: Final = 4 * 1024 * 1024
Scope = tuple[str, str]
"""A group of watches: what they have in common, and its value."""
_ALL: Final[Scope] = ("", "")


class WatchEvent:
    """One change. `before` is None for a new object, `after` for a deleted one."""

    __slots__ = ("_kind", "_texts", "after", "before", "revision", "size_bytes")

    def __init__(self, kind: ResourceKind, event: CacheEvent[ObjectView]) -> None:
        self.revision = event.revision
        self.before = event.before
        self.after = event.after
        self.size_bytes = event.size_bytes
        self._kind = kind
        self._texts: dict[str, bytes] = {}

    def type_for(self, selection: SelectionPredicate) -> str:
        """Return what the change is for a selection: ADDED, MODIFIED, DELETED or nothing."""
        was, is_now = (
            entry is not None and selection.matches(entry.row, entry.view)
            for entry in (self.before, self.after)
        )
        if was:
            return "MODIFIED" if is_now else "DELETED"
        return "ADDED" if is_now else ""

    def encode(self, what: str) -> bytes:
        """Return the change as a line of a watch."""
        line = self._texts.get(what)
        if line is None:
            entry = self.before if self.after is None else self.after
            value = b"" if entry is None else entry.row.value
            item = response_json(self._kind, value, self.revision)
            line = self._texts[what] = b'{"type":"%b","object":%b}\n' % (what.encode(), item)
        return line


class Subscription:
    """The changes that one client still has to get.

    Above a limit they do not wait here, and are read from the history when the client continues.
    The client has those until the revision `seen`, which the feed may not have reached yet.
    """

    def __init__(self, feed: WatchCache, scope: Scope, seen: int) -> None:
        self._feed = feed
        self._scope = scope
        self._seen = seen
        self._waiting: list[WatchEvent] = []
        self.waiting_bytes = 0
        self._continue_after: int | None = None
        self._bell = Bell(feed.turns)
        self.is_expired = False

    def add(self, change: WatchEvent) -> None:
        """Add a change."""
        if self._continue_after is not None or self.is_expired or change.revision <= self._seen:
            return
        self._waiting.append(change)
        self.waiting_bytes += change.size_bytes
        self._bell.ring()
        if len(self._waiting) > _WAITING_MAX or self.waiting_bytes > _WAITING_BYTES_MAX:
            self.read_after(self._waiting[0].revision - 1)

    def read_after(self, revision: int) -> None:
        """Have the changes after a revision read from the history."""
        self._continue_after = revision
        self._clear()
        self._bell.ring()

    def end(self) -> None:
        """Pass on no more changes, because some are missing."""
        self.is_expired = True
        self._clear()
        self._bell.ring()

    async def next(self, timeout_s: float) -> list[WatchEvent]:
        """Return the next changes; none after a time without one, or if it `is_expired`."""
        while not self.is_expired and await self._bell.wait(timeout_s):
            if changes := self._take():
                return changes
        return []

    def _take(self) -> list[WatchEvent]:
        changes = self._waiting
        if self._continue_after is not None:
            try:
                changes, after = self._feed.changes_after(self._continue_after, self._scope)
            except Compacted:
                self.end()
                return []
            self._continue_after = after
        if self._continue_after is not None:
            self._bell.ring()
        self._clear()
        return changes

    def _clear(self) -> None:
        self._waiting = []
        self.waiting_bytes = 0


class _FeedCache(Cache[ObjectView]):
    """Keeps the last readable version of an object: agents stop a pod that they see deleted."""

    keeps_last_readable = True


def _checked_view(row: KeyValue) -> ObjectView:
    check_row(row)
    return view_of(row)


class WatchCache:
    """The cache of a kind, and the clients that watch it. `run` follows the store."""

    def __init__(self, store: Store, kind: ResourceKind) -> None:
        self.kind = kind
        self.name = f"{kind.resource}-feed"
        self.cache: Cache[ObjectView] = _FeedCache(
            store,
            KeyRange.prefix(kind.key_prefix.encode()),
            view=_checked_view,
            indexes=INDEXES,
        )
        self.revision = Revision(0)
        self.turns = Turns()
        self._groups: dict[Scope, set[Subscription]] = {}
        self._ready = asyncio.Event()

    @property
    def has_synced(self) -> bool:
        """Whether it has all changes from now on."""
        return self._ready.is_set()

    async def wait_until_synced(self) -> None:
        """Return when it has all changes from now on."""
        await self._ready.wait()

    async def run(self) -> None:
        """Follow the store until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self.cache.run(), name=f"{self.kind.resource}-cache")
            tasks.create_task(self._distribute(), name=f"{self.kind.resource}-feed")

    async def _distribute(self) -> None:
        while True:
            await self.cache.wait_until_loaded()
            self.revision = self.cache.revision
            self._ready.set()
            try:
                async for events in self.cache.watch(self.revision):
                    for event in events:
                        self._pass_on(WatchEvent(self.kind, event))
                    self.revision = self.cache.revision
            except Compacted:
                self._ready.clear()
                for group in self._groups.values():
                    for subscription in group:
                        subscription.end()

    def _pass_on(self, change: WatchEvent) -> None:
        scopes = {_ALL}
        for entry in (change.before, change.after):
            if entry is not None:
                scopes.update(self._scopes(entry))
        for scope in scopes:
            for subscription in self._groups.get(scope, ()):
                subscription.add(change)

    def _scopes(self, entry: Entry[ObjectView]) -> Iterator[Scope]:
        namespace, name = self.kind.parse_key(entry.row.key)
        yield "namespace", namespace
        yield "name", f"{namespace}/{name}"
        if entry.view.spec.node_name:
            yield "node", entry.view.spec.node_name

    async def subscribe(
        self, namespace: str, selection: SelectionPredicate, seen: int
    ) -> Subscription:
        """Begin a watch after a revision. Raises `StatusError`; `unsubscribe` it."""
        await self._ready.wait()
        scope = _scope_of(namespace, selection)
        subscription = Subscription(self, scope, seen)
        try:
            if self.cache.changes_between(Revision(seen), self.revision):
                subscription.read_after(seen)
        except Compacted as error:
            text = f"too old resource version: {seen} ({self.revision})"
            raise StatusError("Expired", text) from error
        self._groups.setdefault(scope, set()).add(subscription)
        return subscription

    def changes_after(self, seen: int, scope: Scope) -> tuple[list[WatchEvent], int | None]:
        """Return some changes after a revision, and where to continue. Raises `Compacted`."""
        found: list[WatchEvent] = []
        size = 0
        for event in self.cache.changes_between(Revision(seen), self.revision):
            is_full = len(found) >= _WAITING_MAX or size >= _WAITING_BYTES_MAX
            if is_full and event.revision > found[-1].revision:
                return found, found[-1].revision
            change = WatchEvent(self.kind, event)
            if scope == _ALL or scope in self._scopes_of(change):
                found.append(change)
                size += change.size_bytes
        return found, None

    def _scopes_of(self, change: WatchEvent) -> set[Scope]:
        entries = (entry for entry in (change.before, change.after) if entry is not None)
        return {scope for entry in entries for scope in self._scopes(entry)}

    def unsubscribe(
        self, namespace: str, selection: SelectionPredicate, subscription: Subscription
    ) -> None:
        """End a watch."""
        scope = _scope_of(namespace, selection)
        group = self._groups.get(scope, set())
        group.discard(subscription)
        if not group:
            self._groups.pop(scope, None)


def _scope_of(namespace: str, selection: SelectionPredicate) -> Scope:
    """Return the smallest group that has all that a watch wants."""
    if name := selection.value_of("metadata.name"):
        scope = namespace or selection.value_of("metadata.namespace")
        if scope or not selection.kind.is_namespaced:
            return "name", f"{scope}/{name}"
    if node := selection.value_of("spec.nodeName"):
        return "node", node
    return ("namespace", namespace) if namespace else _ALL
