"""The cached objects that one user may read. Rules read nothing else, so they reveal nothing else.

Permission is checked before existence: a missing Secret looks like any other to those who may not
read it.
"""

from __future__ import annotations

from collections import defaultdict
from datetime import datetime
from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.diagnosis.findings import NotVisible
from decube.parts.orchestrator.model.kinds import EVENTS
from decube.parts.orchestrator.model.metadata import AnyObjectT, metadata_of, namespace_of, uid_of
from decube.parts.orchestrator.registry.storage.rows import decode_stored_object

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping

    from decube.objects.cache import Cache
    from decube.objects.cache_storage import Entry
    from decube.parts.orchestrator.model.api import Event
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import AnyObject
    from decube.parts.orchestrator.registry.storage.selection import IndexedFields

    MayRead = Callable[[ResourceKind, str, str], bool]
    """Whether the user may get an object by namespace and name, or without a name list them."""
    Entries = list[Entry[IndexedFields]]

STARTUP_S: Final = 60
"""How long an object may be unready without an error, before that is a problem."""


class ClusterView:
    """Reads the watch caches for one request. Its methods raise `NotVisible`."""

    def __init__(
        self,
        cache_of: Callable[[ResourceKind], Cache[IndexedFields]],
        may_read: MayRead,
        now: datetime,
    ) -> None:
        self.now = now
        self.may_read = may_read
        self._cache_of = cache_of
        self._events: dict[str, dict[str, list[Event]]] = {}
        self._by_label: dict[tuple[ResourceKind, str], dict[tuple[str, str], Entries]] = {}

    def age_s(self, timestamp: str | None) -> float:
        """Return the seconds since an RFC 3339 time, 0 without one."""
        return (self.now - datetime.fromisoformat(timestamp)).total_seconds() if timestamp else 0

    def is_new(self, obj: AnyObject) -> bool:
        """Return whether an object may still be starting."""
        return self.age_s(metadata_of(obj).get("creationTimestamp")) < STARTUP_S

    def get(self, kind: ResourceKind[AnyObjectT], namespace: str, name: str) -> AnyObjectT | None:
        """Return an object, None if it does not exist."""
        self._require(kind, namespace, name)
        entry = self._cache_of(kind).get(kind.key(namespace, name))
        return None if entry is None else decode(kind, entry)

    def all(self, kind: ResourceKind[AnyObjectT], namespace: str = "") -> Iterator[AnyObjectT]:
        """Return the objects of a namespace, or of the cluster."""
        return _decode_in_order(kind, self._entries(kind, namespace))

    def owned(self, kind: ResourceKind[AnyObjectT], owner: AnyObject) -> Iterator[AnyObjectT]:
        """Return the objects of a kind that an object owns."""
        namespace = namespace_of(owner)
        self._require(kind, namespace)
        entries = self._cache_of(kind).select("owner", uid_of(owner))
        local = (entry for entry in entries if namespace in ("", entry.view.metadata.namespace))
        return _decode_in_order(kind, local)

    def selected(
        self, kind: ResourceKind[AnyObjectT], namespace: str, labels: Mapping[str, str]
    ) -> Iterator[AnyObjectT]:
        """Return the objects that have all of at least one label. Indexes a namespace once."""
        if (kind, namespace) not in self._by_label:
            index = defaultdict(list)
            for entry in self._entries(kind, namespace):
                for label in entry.view.labels.items():
                    index[label].append(entry)
            self._by_label[kind, namespace] = index
        by_label = self._by_label[kind, namespace]
        fewest = min((by_label[label] for label in labels.items()), key=len)
        matching = (entry for entry in fewest if labels.items() <= entry.view.labels.items())
        return _decode_in_order(kind, matching)

    def last_warning(self, obj: AnyObject, *reasons: str) -> str:
        """Return the message of an object's latest warning with one of the reasons, or ""."""
        namespace = namespace_of(obj)
        if not self.may_read(EVENTS, namespace, ""):
            return ""
        if namespace not in self._events:
            by_uid = self._events[namespace] = defaultdict(list)
            for entry in self._entries(EVENTS, namespace):
                if b'"Warning"' in entry.row.value:  # Most events need no decoding.
                    event = decode(EVENTS, entry)
                    by_uid[event.get("involvedObject", {}).get("uid", "")].append(event)
        events = self._events[namespace][uid_of(obj)]
        matching = [event for event in events if event.get("reason") in reasons]
        if not matching:
            return ""
        latest = max(matching, key=lambda event: int(event["metadata"]["resourceVersion"]))
        return latest.get("message", "").strip()

    def _entries(self, kind: ResourceKind, namespace: str) -> Iterator[Entry[IndexedFields]]:
        self._require(kind, namespace)
        cache = self._cache_of(kind)
        return cache.select("namespace", namespace) if namespace else cache.entries()

    def _require(self, kind: ResourceKind, namespace: str, name: str = "") -> None:
        if not self.may_read(kind, namespace, name):
            scope = f" in the namespace {namespace}" if namespace else ""
            verb = "get" if name else "list"
            raise NotVisible(f"you may not {verb} {kind.group_resource}{scope}")


def decode(kind: ResourceKind[AnyObjectT], entry: Entry[IndexedFields]) -> AnyObjectT:
    """Decode a cached object."""
    return decode_stored_object(kind, entry.row.value, entry.row.mod_revision)


def _decode_in_order(
    kind: ResourceKind[AnyObjectT], entries: Iterable[Entry[IndexedFields]]
) -> Iterator[AnyObjectT]:
    """Decode lazily, and by name, so that the same pod stands for its replicas each time."""
    return (decode(kind, entry) for entry in sorted(entries, key=lambda entry: entry.row.key))
