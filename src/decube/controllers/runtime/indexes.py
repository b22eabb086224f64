"""Indexes that controllers declare, like controller-runtime's `IndexField`.

A watch handler that scans a kind makes the start of N applications take N² steps. With an index it
reads only the objects that it finds:

    _PODS_BY_CLAIM = ObjectIndex(PODS, claim_names_of_pod)
    pods = _PODS_BY_CLAIM.find(snapshot, "data", namespace="default")

The caches build an index at its first use, separately for each namespace.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final, cast

import msgspec

from decube.controllers.runtime.snapshot import (
    CachedObject,
    CacheSnapshot,
    new_partial_object_decoder,
)
from decube.kube.metadata import AnyObject, ObjectKey
from decube.model.selector import Selector
from decube.registry.storage.selection import decode_label_selector

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Hashable, Iterator

    from decube.kube.kinds import ResourceKind
    from decube.objects.cache_storage import Entry
    from decube.objects.lazy_index import LazyIndex
    from decube.registry.storage.selection import IndexedObjectFields

_BATCH_SIZE: Final = 100


class ObjectIndex[AnyObjectT: AnyObject, ValueT: Hashable]:
    """A cache index over one kind, like `IndexField`. Index values depend only on the object.

    The namespace "" stands for the whole cluster.
    """

    def __init__(
        self,
        kind: ResourceKind[AnyObjectT],
        values_of: Callable[[CachedObject[AnyObjectT]], Collection[ValueT]],
    ) -> None:
        self.kind = kind
        self._values_of = values_of

    def find(
        self, snapshot: CacheSnapshot, value: ValueT, namespace: str = ""
    ) -> list[CachedObject[AnyObjectT]]:
        """Return the objects that are indexed under a value, without decoding them."""
        index = self._lazy_index(snapshot, namespace)
        index.refresh()
        return [CachedObject(self.kind, entry) for entry in index.select(value)]

    def find_keys(
        self, snapshot: CacheSnapshot, value: ValueT, namespace: str = ""
    ) -> list[ObjectKey]:
        """Return the namespace and name of each object that is indexed under a value."""
        return [cached.key for cached in self.find(snapshot, value, namespace)]

    def count_by_value(self, snapshot: CacheSnapshot, namespace: str = "") -> dict[ValueT, int]:
        """Return the number of objects that are indexed under each value."""
        index = self._lazy_index(snapshot, namespace)
        index.refresh()
        return {cast("ValueT", value): index.count(value) for value in index.values()}

    async def warm_up(self, snapshot: CacheSnapshot, namespace: str = "") -> None:
        """Index the backlog in batches, which the next read would do without yielding the loop."""
        # The bound ends this even if objects change faster than they are indexed.
        for _ in range(self._lazy_index(snapshot, namespace).stale_count // _BATCH_SIZE):
            self._lazy_index(snapshot, namespace).refresh(_BATCH_SIZE)  # A reload replaces it.
            await asyncio.sleep(0)

    def _lazy_index(
        self, snapshot: CacheSnapshot, namespace: str
    ) -> LazyIndex[Entry[IndexedObjectFields]]:
        return snapshot.lazy_index(self.kind, self._index_values_of_cache_entry, namespace)

    def _index_values_of_cache_entry(self, entry: Entry[IndexedObjectFields]) -> Collection[ValueT]:
        return self._values_of(CachedObject(self.kind, entry))


class ReverseLabelSelectorIndex:
    """Finds the objects whose label selector matches another object, such as a pod's Services.

    A selector's index value is the tuple of its required labels. A search takes one lookup per
    distinct set of label keys, and a namespace has few of those.
    """

    def __init__(
        self, kind: ResourceKind, selector_of: Callable[[CachedObject], Selector | None]
    ) -> None:
        """`selector_of` returns None for an object that selects nothing."""
        self._selector_of = selector_of
        self._by_labels = ObjectIndex(kind, self._required_labels)
        self._by_label_keys = ObjectIndex(kind, self._required_label_keys)

    def find_keys_by_matching_selector(
        self, selected: CachedObject, snapshot: CacheSnapshot
    ) -> Iterator[ObjectKey]:
        """Yield the keys of the objects in `selected`'s namespace whose selector matches it."""
        labels, namespace = selected.labels, selected.namespace
        for label_keys in self._by_label_keys.count_by_value(snapshot, namespace):
            required = tuple([(key, labels.get(key, "")) for key in label_keys])
            for owner in self._by_labels.find(snapshot, required, namespace):
                if (selector := self._selector_of(owner)) and selector.matches(labels):
                    yield owner.key

    def _required_labels(self, owner: CachedObject) -> list[tuple[tuple[str, str], ...]]:
        selector = self._selector_of(owner)
        return [] if selector is None else [selector.required_labels]

    def _required_label_keys(self, owner: CachedObject) -> list[tuple[str, ...]]:
        return [tuple(key for key, _ in labels) for labels in self._required_labels(owner)]


class _SpecWithMapSelector(msgspec.Struct, frozen=True):
    selector: dict[str, str] | None = None


class _ObjectWithMapSelector(msgspec.Struct):
    spec: _SpecWithMapSelector = _SpecWithMapSelector()


_MAP_SELECTOR = new_partial_object_decoder(_ObjectWithMapSelector)


def label_selector_of(owner: CachedObject) -> Selector | None:
    """Return the `spec.selector` of a workload or a PodDisruptionBudget, if it has one."""
    selector = decode_label_selector(owner.entry.row.value)
    return None if selector is None else selector.selector()


def equality_based_selector_of(owner: CachedObject) -> Selector | None:
    """Return the `spec.selector` of a Service or a ReplicationController, unless it is empty."""
    labels = owner.decode_selected_fields(_MAP_SELECTOR).spec.selector
    return Selector.equal_to(labels) if labels else None
