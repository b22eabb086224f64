"""Serves the first page of a LIST with selectors from an index of the watch cache.

The pods of a node have a permanent index. Any other request creates one over the labels and fields
that its selectors name, which serves all requests that differ only in values and operators. Objects
with equal values match alike, so one of them decides for all.
"""

from __future__ import annotations

import asyncio
from itertools import product
from math import prod
from operator import attrgetter
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kube.kinds import LEASES, ResourceKind
from decube.model.selector import Operator
from decube.registry.storage.containerless_pods import POD_KEY_PREFIX
from decube.registry.storage.listing import CHUNK_BYTES, ListIterator
from decube.registry.storage.selection import (
    IndexedObjectFields,
    SelectionPredicate,
    selectable_field_values,
)
from decube.store.types import LATEST, KeyValue, RangeResult, Revision

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Hashable, Iterable

    from decube.objects.cache import Cache
    from decube.objects.cache_storage import Entry
    from decube.objects.lazy_index import LazyIndex
    from decube.registry.storage.listing import ListParameters
    from decube.store.protocol import Store

_REQUIREMENTS_MAX: Final = 12
# These limit the time for which a request blocks the event loop.
_INDEXED_PER_ITERATION: Final = 128
_TESTED_VALUES_MAX: Final = 1_000
_MATCHES_MAX: Final = 10_000


def can_list_from_index(query: ListParameters) -> bool:
    """Return whether a cache index can serve a LIST: first page, latest revision, selectors."""
    selection = query.selection
    if query.revision != LATEST or query.token:
        return False
    return bool(node_name_from_field_selector(selection)) or (
        0 < len(selection.labels.requirements) + len(selection.fields) <= _REQUIREMENTS_MAX
        and not query.single_object_key
        and selection.kind is not LEASES  # the cache lacks their renewals
        and not selection.kind.has_conversion_webhook
    )


def node_name_from_field_selector(selection: SelectionPredicate) -> str:
    """Return the node whose pods a field selector asks for, or ""."""
    is_pod = selection.kind.key_prefix == POD_KEY_PREFIX
    return selection.exact_match_value_of_field("spec.nodeName") if is_pod else ""


class IndexedListIterator(ListIterator):
    """Serves a LIST from a watch cache index; scans if the cache lags or too many objects match."""

    def __init__(
        self,
        store: Store,
        query: ListParameters,
        cache: Cache[IndexedObjectFields],
        wait_until_fresh: Callable[[], Awaitable[bool]],
    ) -> None:
        super().__init__(store, query.selection.kind, query, cache)
        self._indexed_cache = cache
        self._wait_until_fresh = wait_until_fresh
        self._rows: list[KeyValue] | None = None

    async def _read_unfiltered_chunk(self) -> RangeResult:
        if self.revision == LATEST and await self._wait_until_fresh():
            self._rows = await self._list_objects_from_cache_index()
        if self._rows is None:
            return await super()._read_unfiltered_chunk()
        page, size = [], 0
        while self._rows and size < CHUNK_BYTES:
            page.append(self._rows.pop())
            size += page[-1].value_size
        if self._rows:
            await asyncio.sleep(0)  # a long list must not block the event loop
        count = len(page) + len(self._rows)
        return RangeResult(Revision(self.revision), tuple(page), count, more=bool(self._rows))

    async def _list_objects_from_cache_index(self) -> list[KeyValue] | None:
        """Look up the objects in an index and pin the LIST's revision; None if a scan is needed."""
        cache, start, end = self._indexed_cache, self._keys.key, self._keys.end
        entries: Iterable[Entry[IndexedObjectFields]] | None
        if node := node_name_from_field_selector(self._query.selection):
            # With the last readable version of a damaged pod, which its agent would otherwise stop.
            entries = cache.select("node", node)
        else:
            entries = await _find_cache_entries_by_selectors(cache, self._query)
            if entries is None or any(start <= key < end for key in cache.unreadable):
                return None
        self.revision = cache.revision
        rows = [entry.row for entry in entries if start <= entry.row.key < end]
        return sorted(rows, key=attrgetter("key"), reverse=True)


class _LabelAndFieldIndexFunc(msgspec.Struct, frozen=True):
    """An index function: an object's values of some labels and fields, as one tuple."""

    kind: ResourceKind
    label_keys: tuple[str, ...]
    fields: tuple[str, ...]

    def __call__(self, entry: Entry[IndexedObjectFields]) -> tuple[Hashable]:
        fields = selectable_field_values(self.kind, entry.row, entry.view, self.fields)
        return ((*map(entry.view.labels.get, self.label_keys), *fields),)


async def _find_cache_entries_by_selectors(
    cache: Cache[IndexedObjectFields], query: ListParameters
) -> list[Entry[IndexedObjectFields]] | None:
    """Look up the objects that may match the selectors in an index; None if a scan is needed."""
    selection, scope = query.selection, ("namespace", query.namespace) if query.namespace else None
    values_of = _LabelAndFieldIndexFunc(
        selection.kind,
        tuple(sorted({requirement.key for requirement in selection.labels.requirements})),
        tuple(sorted({field for field, _, _ in selection.fields})),
    )
    index = cache.lazy_index(values_of, scope, is_evictable=True)
    while not index.refresh(_INDEXED_PER_ITERATION):
        await asyncio.sleep(0)
        if cache.lazy_index(values_of, scope, is_evictable=True) is not index:
            return None  # the cache has reloaded, or has dropped the index for others
    values = _index_values_required_by_selectors(
        values_of, selection
    ) or _index_values_matching_selectors(index, selection)
    if values is None or sum(map(index.count, values)) > _MATCHES_MAX:
        return None
    return [entry for value in values for entry in index.select(value)]


def _index_values_required_by_selectors(
    values_of: _LabelAndFieldIndexFunc, selection: SelectionPredicate
) -> list[Hashable]:
    """Return the index values to look up if each selector key uses `=` or `in`, else `[]`."""
    labels = {
        requirement.key: set(requirement.values)
        for requirement in selection.labels.requirements
        if requirement.operator is Operator.IN
    }
    fields = {field: {value} for field, value, is_equal in selection.fields if is_equal}
    choices = [labels.get(key, ()) for key in values_of.label_keys]
    choices += [fields.get(field, ()) for field in values_of.fields]
    return list(product(*choices)) if prod(map(len, choices)) <= _TESTED_VALUES_MAX else []


def _index_values_matching_selectors(
    index: LazyIndex[Entry[IndexedObjectFields]], selection: SelectionPredicate
) -> list[Hashable] | None:
    if len(index.values()) > _TESTED_VALUES_MAX:
        return None
    samples = {value: next(index.select(value)) for value in index.values()}
    return [value for value, entry in samples.items() if selection.matches(entry.row, entry.view)]
