"""The views behind the agents' watch streams. All agents with the same watch share one.

A view follows a watch cache synchronously. It reduces, hashes and encodes each change once, and
drops one that leaves the reduced object as it was.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Protocol, override

import msgspec
import structlog

from decube.kube import kinds
from decube.kube.errors import bad_request
from decube.kube.watch_stream.messages import DigestSet, StreamEvent, WatchSpec, hash_object
from decube.kube.watch_stream.views import (
    PEER_VIEW,
    VERSION_VIEW,
    diff_endpoints,
    peer_view,
    version_view,
    without_managed_fields,
)
from decube.registry.cache.watch_cache import CacheWatcher, index_key_for_watcher
from decube.registry.storage.rows import stored_object_to_response_json
from decube.registry.storage.selection import parse_selection_predicate

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from decube.kube.metadata import ObjectKey
    from decube.objects.cache_storage import Entry
    from decube.registry.cache.watch_cache import WatchCache, WatchEvent
    from decube.registry.cache.watch_caches import WatchCacheManager
    from decube.registry.storage.selection import IndexedObjectFields, SelectionPredicate

_LINGER_S: Final = 60.0
"""How long a view of all objects outlives its last stream, whose agent usually opens a new one."""
_BATCHING_S_PER_AGENT: Final = 0.0002
"""A write to an agent costs the same for one event or many. 5,000 agents get one per second."""
_BATCHING_S_MIN: Final = 0.005
_SYNCED: Final = StreamEvent("SYNCED").encode()
_log = structlog.get_logger("decube.kubernetes")


class ViewType(NamedTuple):
    """A view of a kind: how it reduces objects, and which selections agents may ask for.

    Few selections are served, so that an agent cannot make the server keep many large views.
    """

    kind: kinds.ResourceKind[Any]
    reduce: Callable[[Any], Any] | None
    selections: tuple[str, ...]


_VIEW_TYPES: Final = {
    (view_type.kind.resource, name): view_type
    for name, view_type in (
        ("", ViewType(kinds.PODS, None, ("node",))),
        ("", ViewType(kinds.NODES, None, ("key",))),
        (PEER_VIEW, ViewType(kinds.NODES, peer_view, ("all",))),
        ("", ViewType(kinds.SERVICES, without_managed_fields, ("all",))),
        ("", ViewType(kinds.ENDPOINT_SLICES, without_managed_fields, ("all",))),
        ("", ViewType(kinds.NETWORK_POLICIES, without_managed_fields, ("all",))),
        ("", ViewType(kinds.PERSISTENT_VOLUMES, None, ("labels",))),
        ("", ViewType(kinds.CONFIG_MAPS, None, ("key",))),
        (VERSION_VIEW, ViewType(kinds.CONFIG_MAPS, version_view, ("key",))),
        (VERSION_VIEW, ViewType(kinds.SECRETS, version_view, ("key",))),
        (VERSION_VIEW, ViewType(kinds.CLUSTER_TRUST_BUNDLES, version_view, ("key", "fields"))),
    )
}


def view_type_of(spec: WatchSpec) -> ViewType:
    """Return the type of a watch's view. Raises `StatusError` if there is none."""
    if (view_type := _VIEW_TYPES.get((spec.resource, spec.view))) is None:
        raise bad_request(f'the stream has no view "{spec.view}" of {spec.resource}')
    if spec.namespace and not view_type.kind.is_namespaced:
        raise bad_request(f"{spec.resource} have no namespace")
    return view_type


def _is_simple(selection: SelectionPredicate) -> bool:
    """Allow one condition, and no `!=` of a field: others give the same objects many views."""
    conditions = len(selection.fields) + len(selection.labels.requirements)
    return conditions <= 1 and all(is_equal for _, _, is_equal in selection.fields)


class Subscriber(Protocol):
    """A watch in the stream of an agent."""

    def append(self, line: bytes) -> None:
        """Buffer an event."""

    def flush(self) -> None:
        """Send the buffered events soon."""

    def interrupt(self) -> None:
        """End the stream, because events were lost."""


class SharedView(CacheWatcher):
    """The reduced objects of one selection, with their digests and the watches that get them."""

    def __init__(self, watch_cache: WatchCache, spec: WatchSpec) -> None:
        """Read a synced watch cache, and follow it until `close`. Raises `StatusError`."""
        view_type = view_type_of(spec)
        kind, cache = view_type.kind, watch_cache.cache
        selection = parse_selection_predicate(kind, spec.label_selector, spec.field_selector)
        scope = index_key_for_watcher(spec.namespace, selection)
        selected = "labels" if spec.label_selector else "fields" if spec.field_selector else "all"
        if (scope[0] or selected) not in view_type.selections or not _is_simple(selection):
            raise bad_request(f"the stream does not carry this selection of {spec.resource}")
        super().__init__(watch_cache, scope, selection, cache.revision)
        self.spec = spec
        self.subscribers: set[Subscriber] = set()
        self.is_of_all_objects = (scope[0] or selected) == "all"
        self._selection = selection
        self._reduce = view_type.reduce
        self._objects = DigestSet()
        self._lines: dict[ObjectKey, bytes] = {}
        """The `PUT` of each object, if it is small or all get it: pods would double the cache."""
        self._flush_timer: asyncio.TimerHandle | None = None
        for entry in watch_cache.entries_in_scope(scope):
            if self._selects(entry):
                self._put(self.kind.parse_key(entry.row.key), self._encode(entry))
        watch_cache.add_watcher(scope, self)

    def close(self) -> None:
        """Stop following the watch cache."""
        self._watch_cache.unsubscribe(self.spec.namespace, self._selection, self)

    def encode_difference(self, digests: Mapping[int, int]) -> list[bytes]:
        """Return the events that bring an agent with these digests up to date."""
        if not (buckets := self._objects.buckets_that_differ(digests)):
            return [_SYNCED]
        keys = self._objects.keys_in(buckets)
        puts = [self._lines.get(key) or self._encode_cached_object(key) for key in keys]
        return [StreamEvent("RESET", buckets=tuple(buckets)).encode(), *puts, _SYNCED]

    @override
    def add(self, event: WatchEvent) -> None:
        if self.is_expired or event.revision <= self._start_revision:
            return
        try:
            line = self._apply(event)
        except Exception:  # noqa: BLE001 - the dispatcher serves all other watches too
            _log.exception("a view of agents failed", resource=self.spec.resource)
            self.terminate_with_410_gone()
            return
        if not line:
            return
        for subscriber in self.subscribers:
            subscriber.append(line)
        if (delay_s := len(self.subscribers) * _BATCHING_S_PER_AGENT) < _BATCHING_S_MIN:
            self._flush()
        elif self._flush_timer is None:
            self._flush_timer = asyncio.get_running_loop().call_later(delay_s, self._flush)

    @override
    def terminate_with_410_gone(self) -> None:
        self.is_expired = True
        for subscriber in self.subscribers:
            subscriber.interrupt()

    def _flush(self) -> None:
        self._flush_timer = None
        for subscriber in self.subscribers:
            subscriber.flush()

    def _apply(self, event: WatchEvent) -> bytes:
        """Update the view, and return the event for its watches; b"" if nothing has changed."""
        before, after = event.before, event.after
        if after is not None and self._selects(after):
            key, content = self.kind.parse_key(after.row.key), self._encode(after)
            base = self._objects.hashes.get(key)
            line = self._put(key, content)
            if base == self._objects.hashes[key]:
                return b""
            if self.kind is kinds.ENDPOINT_SLICES and base is not None and before is not None:
                old, new = msgspec.json.decode(self._encode(before)), msgspec.json.decode(content)
                if patch := diff_endpoints(old, new):
                    return StreamEvent(
                        "PATCH", key, self._objects.hashes[key], patch, base
                    ).encode()
            return line
        if (
            before is None
            or (key := self.kind.parse_key(before.row.key)) not in self._objects.hashes
        ):
            return b""
        self._objects.discard(key)
        self._lines.pop(key, None)
        return StreamEvent("DELETE", key).encode()

    def _selects(self, entry: Entry[IndexedObjectFields]) -> bool:
        is_in_namespace = self.spec.namespace in ("", self.kind.parse_key(entry.row.key)[0])
        return is_in_namespace and self._selection.matches(entry.row, entry.view)

    def _encode(self, entry: Entry[IndexedObjectFields]) -> bytes:
        content = stored_object_to_response_json(self.kind, entry.row.value, entry.row.mod_revision)
        if self._reduce is not None:
            return msgspec.json.encode(self._reduce(msgspec.json.decode(content)))
        return content.replace(b"\n", b"")  # A row that `etcdctl` has written may be indented.

    def _put(self, key: ObjectKey, content: bytes) -> bytes:
        object_hash = hash_object(key, content)
        self._objects.put(key, object_hash)
        line = StreamEvent("PUT", key, object_hash, msgspec.Raw(content)).encode()
        if self.is_of_all_objects or self.spec.view == VERSION_VIEW:
            self._lines[key] = line
        return line

    def _encode_cached_object(self, key: ObjectKey) -> bytes:
        if (entry := self._watch_cache.cache.get(self.kind.key(*key))) is None:
            raise bad_request(f"the watch cache of {self.spec.resource} is being reloaded")
        content = msgspec.Raw(self._encode(entry))
        return StreamEvent("PUT", key, self._objects.hashes[key], content).encode()


class SharedViews:
    """Creates a view for its first watch, and closes it after its last."""

    def __init__(self, watch_caches: WatchCacheManager) -> None:
        self._watch_caches = watch_caches
        self._views: dict[WatchSpec, SharedView] = {}
        self._closings: dict[SharedView, asyncio.TimerHandle] = {}

    def subscribe(self, spec: WatchSpec, subscriber: Subscriber) -> SharedView:
        """Add a watch to its view, whose watch cache must be synced. Raises `StatusError`."""
        view = self._views.get(spec)
        if view is None or view.is_expired:
            watch_cache = self._watch_caches.for_kind(view_type_of(spec).kind)
            view = self._views[spec] = SharedView(watch_cache, spec)
        if closing := self._closings.pop(view, None):
            closing.cancel()
        view.subscribers.add(subscriber)
        return view

    def unsubscribe(self, view: SharedView, subscriber: Subscriber) -> None:
        """Remove a watch from its view."""
        view.subscribers.remove(subscriber)
        if view.subscribers:
            return
        if view.is_of_all_objects and not view.is_expired:
            loop = asyncio.get_running_loop()
            self._closings[view] = loop.call_later(_LINGER_S, self._close, view)
        else:
            self._close(view)

    def _close(self, view: SharedView) -> None:
        view.close()
        self._closings.pop(view, None)
        if self._views.get(view.spec) is view:
            del self._views[view.spec]
