"""The read side of a controller: the watch caches of this server, and the current time.

The caches hold JSON. `CacheSnapshot.get` and the other typed methods decode a copy for each call.
Code that scans many objects uses `CachedObject`, whose key, labels and owner need no decoding,
and `CacheSnapshot.get_or_compute_summaries` for other fields.
"""

from __future__ import annotations

from collections.abc import Callable
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final, Protocol

import msgspec

from decube.kit.errors import Corrupt
from decube.kube.kinds import PODS, ResourceKind
from decube.kube.metadata import AnyObject, ObjectKey, key_of, uid_of
from decube.model.timestamps import rfc3339
from decube.objects.cache_storage import Entry, IndexFunction, IndexScope
from decube.registry.storage.containerless_pods import is_record
from decube.registry.storage.rows import decode_stored_object
from decube.registry.storage.selection import IndexedObjectFields
from decube.registry.storage.unreadable import unreadable_object_message

if TYPE_CHECKING:
    from collections.abc import ItemsView, Iterable, Iterator, Mapping
    from datetime import datetime

    from decube.controllers.runtime.summaries import Summaries
    from decube.kube.api import Pod
    from decube.model.selector import Selector
    from decube.objects.lazy_index import LazyIndex
    from decube.registry.storage.selection import PartialOwnerReference

_STORAGE_KEY: Final = attrgetter("row.key")
type PartialDecoder[PartialT] = Callable[[Entry[IndexedObjectFields]], PartialT]


class Indexer(Protocol):
    """The cached objects of one kind, like client-go's `cache.Indexer`."""

    @property
    def unreadable(self) -> Mapping[bytes, str]:
        """The storage keys of corrupt objects, each with its decoding error."""
        ...

    def get(self, key: bytes) -> Entry[IndexedObjectFields] | None:
        """Return the cache entry of the object with this storage key, or None."""
        ...

    def entries(self) -> Iterator[Entry[IndexedObjectFields]]:
        """Return the cache entries of all objects of this kind."""
        ...

    def select(self, index: str, value: str) -> Iterator[Entry[IndexedObjectFields]]:
        """Return the cache entries under one key of an index, like client-go's `ByIndex`."""
        ...

    def lazy_index(
        self, values_of: IndexFunction[IndexedObjectFields], scope: IndexScope
    ) -> LazyIndex[Entry[IndexedObjectFields]]:
        """Return the index for an index function, building it on first use."""
        ...


class CachedObject[ObjectT = Any](msgspec.Struct, frozen=True, eq=False, gc=False):
    """An undecoded object in a watch cache, like `PartialObjectMetadata`."""

    kind: ResourceKind[ObjectT]
    entry: Entry[IndexedObjectFields]

    @property
    def key(self) -> ObjectKey:
        """The namespace and name of the object."""
        return self.kind.parse_key(self.entry.row.key)

    @property
    def namespace(self) -> str:
        """The namespace of the object, "" for a cluster-scoped kind."""
        return self.entry.view.metadata.namespace

    @property
    def name(self) -> str:
        """The object's `metadata.name`."""
        return self.kind.parse_key(self.entry.row.key)[1]

    @property
    def resource_version(self) -> int:
        """The object's `metadata.resourceVersion` as an integer."""
        return self.entry.row.mod_revision

    @property
    def labels(self) -> dict[str, str]:
        """The object's `metadata.labels`."""
        return self.entry.view.metadata.labels

    @property
    def controller_reference(self) -> PartialOwnerReference | None:
        """The owner reference with `controller: true`."""
        return self.entry.view.controller_reference

    @property
    def node_name(self) -> str:
        """`spec.nodeName` of a pod, "" if it is not scheduled."""
        return self.entry.view.spec.node_name

    @property
    def is_record(self) -> bool:
        """Whether this pod has no containers."""
        return is_record(self.entry.row.value)

    def raw_json_contains(self, text: bytes) -> bool:
        """Return whether the undecoded JSON contains `text`: a cheap filter before decoding."""
        return text in self.entry.row.value

    def decode(self) -> ObjectT:
        """Decode the whole object. Reconcilers use `decode_full_object`, which tracks the cost."""
        return decode_stored_object(self.kind, self.entry.row.value, self.resource_version)

    def decode_selected_fields[PartialT](self, decoder: PartialDecoder[PartialT]) -> PartialT:
        """Decode only some fields, with a function from `new_partial_object_decoder`."""
        return decoder(self.entry)


def new_partial_object_decoder[PartialT](
    partial_type: type[PartialT],
) -> PartialDecoder[PartialT]:
    """Return a function that decodes the fields that a type declares, and skips all others."""
    decoder = msgspec.json.Decoder(partial_type)

    def decode(entry: Entry[IndexedObjectFields]) -> PartialT:
        return decoder.decode(entry.row.value)

    return decode


def _namespace_index_scope(namespace: str) -> IndexScope:
    return ("namespace", namespace) if namespace else None


def _index_by_label(entry: Entry[IndexedObjectFields]) -> ItemsView[str, str]:
    return entry.view.labels.items()


class CacheSnapshot:
    """The listers of all kinds for one reconciliation, and the time at which it started.

    `last_rejection` is the API error of the same object's previous reconciliation, or "".
    `decode_count` (objects decoded) and `summary_count` (results of `get_or_compute_summaries`)
    measure the cost of the reconciliation.
    """

    def __init__(
        self,
        indexer_of: Callable[[ResourceKind], Indexer],
        now: datetime,
        last_rejection: str = "",
        previous_summaries: Summaries | None = None,
    ) -> None:
        self._indexer_of = indexer_of
        self.now = now
        self.last_rejection = last_rejection
        self.decode_count = 0
        self.summary_count = 0
        self.summaries: Summaries = {}
        self._previous_summaries = previous_summaries or {}

    @property
    def timestamp(self) -> str:
        """The reconciliation's start time in RFC 3339, for fields like `lastTransitionTime`."""
        return rfc3339(self.now)

    def get[AnyObjectT: AnyObject](
        self, kind: ResourceKind[AnyObjectT], namespace: str, name: str
    ) -> AnyObjectT | None:
        """Return an object from the watch cache, or None if it does not exist.

        Raises `Corrupt` if it is unreadable, so that no controller mistakes it for deleted.
        """
        cached = self.get_undecoded(kind, namespace, name)
        return None if cached is None else self.decode_full_object(cached)

    def get_undecoded[AnyObjectT: AnyObject](
        self, kind: ResourceKind[AnyObjectT], namespace: str, name: str
    ) -> CachedObject[AnyObjectT] | None:
        """Return the same object as `get`, without decoding it."""
        indexer, key = self._indexer_of(kind), kind.key(namespace, name)
        if error := indexer.unreadable.get(key):
            raise Corrupt(unreadable_object_message(kind, key, error))
        entry = indexer.get(key)
        return None if entry is None else CachedObject(kind, entry)

    def list_all_objects[AnyObjectT: AnyObject](
        self, kind: ResourceKind[AnyObjectT]
    ) -> Iterator[AnyObjectT]:
        """Return all objects of a kind."""
        return map(self.decode_full_object, self.list_undecoded_objects(kind))

    def list_owned_objects[AnyObjectT: AnyObject](
        self, kind: ResourceKind[AnyObjectT], owner: AnyObject
    ) -> list[AnyObjectT]:
        """Return the objects whose controller reference points to `owner`, sorted by name."""
        owned = self.list_owned_undecoded_objects(kind, uid_of(owner))
        return list(map(self.decode_full_object, owned))

    def list_orphans[AnyObjectT: AnyObject](
        self, kind: ResourceKind[AnyObjectT], namespace: str, selector: Selector
    ) -> list[CachedObject[AnyObjectT]]:
        """Return the objects that match a label selector and have no controller, sorted by name."""
        return self._select_by_label_selector(kind, ("unowned", namespace), selector)

    def list_by_selector[AnyObjectT: AnyObject](
        self, kind: ResourceKind[AnyObjectT], namespace: str, selector: Selector
    ) -> list[AnyObjectT]:
        """Return the objects in a namespace, or "", that match a label selector, sorted by name."""
        selected = self.list_undecoded_by_selector(kind, namespace, selector)
        return list(map(self.decode_full_object, selected))

    def list_undecoded_by_selector[AnyObjectT: AnyObject](
        self, kind: ResourceKind[AnyObjectT], namespace: str, selector: Selector
    ) -> list[CachedObject[AnyObjectT]]:
        """Return the same objects as `list_by_selector`, without decoding them."""
        return self._select_by_label_selector(kind, _namespace_index_scope(namespace), selector)

    def _select_by_label_selector[AnyObjectT: AnyObject](
        self, kind: ResourceKind[AnyObjectT], scope: IndexScope, selector: Selector
    ) -> list[CachedObject[AnyObjectT]]:
        indexer = self._indexer_of(kind)
        if labels := selector.required_labels:
            index = indexer.lazy_index(_index_by_label, scope)
            index.refresh()
            entries = index.select(min(labels, key=index.count))
        else:
            entries = indexer.entries() if scope is None else indexer.select(*scope)
        if len(selector.requirements) > 1 or not labels:  # The index has matched one label.
            entries = (entry for entry in entries if selector.matches(entry.view.labels))
        return [CachedObject(kind, entry) for entry in sorted(entries, key=_STORAGE_KEY)]

    def pods_on_node(self, node_name: str) -> list[Pod]:
        """Return the pods that are bound to a node, sorted by namespace and name."""
        entries = self._indexer_of(PODS).select("node", node_name)
        return sorted(
            (self.decode_full_object(CachedObject(PODS, entry)) for entry in entries), key=key_of
        )

    def list_undecoded_objects[AnyObjectT: AnyObject](
        self, kind: ResourceKind[AnyObjectT], namespace: str | None = None
    ) -> Iterator[CachedObject[AnyObjectT]]:
        """Return the objects of a kind, optionally of one namespace, without decoding them."""
        indexer = self._indexer_of(kind)
        entries = indexer.entries() if namespace is None else indexer.select("namespace", namespace)
        return (CachedObject(kind, entry) for entry in list(entries))

    def list_by_index[AnyObjectT: AnyObject](
        self, kind: ResourceKind[AnyObjectT], index: str, value: str
    ) -> list[CachedObject[AnyObjectT]]:
        """Return the objects under one key of an index, without decoding them, like `ByIndex`."""
        return [CachedObject(kind, entry) for entry in self._indexer_of(kind).select(index, value)]

    def lazy_index(
        self, kind: ResourceKind, values_of: IndexFunction[IndexedObjectFields], namespace: str
    ) -> LazyIndex[Entry[IndexedObjectFields]]:
        """Return an index of a namespace ("" for all). Controllers use `ObjectIndex`."""
        return self._indexer_of(kind).lazy_index(values_of, _namespace_index_scope(namespace))

    def list_owned_undecoded_objects[AnyObjectT: AnyObject](
        self, kind: ResourceKind[AnyObjectT], owner_uid: str
    ) -> list[CachedObject[AnyObjectT]]:
        """Return the objects whose controller has this uid, undecoded and sorted by name."""
        entries = sorted(self._indexer_of(kind).select("owner", owner_uid), key=_STORAGE_KEY)
        return [
            CachedObject(kind, entry) for entry in entries if entry.view.is_controlled_by(owner_uid)
        ]

    def decode_full_object[AnyObjectT: AnyObject](
        self, cached: CachedObject[AnyObjectT]
    ) -> AnyObjectT:
        """Decode a cached object completely."""
        self.decode_count += 1
        return cached.decode()

    def get_or_compute_summaries[AnyObjectT: AnyObject, PartialT](
        self,
        summary_of: Callable[[CachedObject[AnyObjectT]], PartialT],
        objects: Iterable[CachedObject[AnyObjectT]],
    ) -> list[PartialT]:
        """Return `summary_of(obj)` for each object, memoized across reconciliations.

        Only changed objects are recomputed. So results must be immutable, and functions that
        compare equal must return equal results.
        """
        previous, current = self._previous_summaries.get(summary_of, {}), {}
        for cached in objects:
            if (entry := cached.entry) in previous:
                current[entry] = previous[entry]
            else:
                current[entry] = summary_of(cached)
                self.decode_count += 1
        self.summaries[summary_of] = current
        self.summary_count += len(current)
        return list(current.values())

    def keep_summaries(self, summary_of: Callable[[CachedObject], object]) -> None:
        """Pass on the summaries of a function that this reconciliation may not need."""
        if previous := self._previous_summaries.get(summary_of):
            self.summaries.setdefault(summary_of, previous)

    def object_labels(self, kind: ResourceKind, namespace: str, name: str) -> Mapping[str, str]:
        """Return the labels of an object without decoding it; none if it does not exist."""
        entry = self._indexer_of(kind).get(kind.key(namespace, name))
        return {} if entry is None else entry.view.labels

    def object_resource_version(self, kind: ResourceKind, namespace: str, name: str) -> int:
        """Return the `resourceVersion` of an object, or 0 if it does not exist."""
        entry = self._indexer_of(kind).get(kind.key(namespace, name))
        return 0 if entry is None else entry.row.mod_revision

    def unreadable_object_keys(self, kind: ResourceKind) -> set[ObjectKey]:
        """Return the keys of the objects that exist in storage but are corrupt."""
        return {kind.parse_key(key) for key in self._indexer_of(kind).unreadable}

    def is_object_unreadable(self, kind: ResourceKind, namespace: str, name: str) -> bool:
        """Return whether an object exists in storage but is corrupt."""
        return kind.key(namespace, name) in self._indexer_of(kind).unreadable
