"""Watches: every change of the selected objects, in order, after a resource version.

Events describe the selection, not the store: an object is `ADDED` when its labels begin to match,
and `DELETED` when they no longer match. With the selector `tier=web`:

    put a tier=web     -> ADDED a           put a tier=web, status  -> MODIFIED a
    put a tier=db      -> DELETED a         put a tier=web          -> ADDED a
    delete a           -> DELETED a (its last state, at the revision of the deletion)

Without a resource version, a watch starts with the existing objects as `ADDED`.
"""

from __future__ import annotations

from contextlib import asynccontextmanager
from enum import Enum
from typing import TYPE_CHECKING

import msgspec

from decube.kit.errors import Compacted, Invalid
from decube.model.metadata import ObjectMeta, Resource, ResourceVersion
from decube.model.names import Namespace
from decube.model.selector import EVERYTHING, Selector
from decube.objects.codec import stamped
from decube.objects.namespace_start import require_own_revision
from decube.objects.pagination import PAGE_LIMIT_DEFAULT, ListQuery
from decube.store.types import RangeRequest, Revision, WatchRequest

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.objects.codec import Codec
    from decube.objects.kind import Kind
    from decube.objects.pagination import Lister, Page
    from decube.store.protocol import Store
    from decube.store.types import Event, KeyValue, WatchBatch


class ObjectEventType(Enum):
    """The type of a watch event."""

    ADDED = "ADDED"
    MODIFIED = "MODIFIED"
    DELETED = "DELETED"


class WatchQuery(msgspec.Struct, frozen=True, kw_only=True):
    """The parameters of a watch. Without `resource_version`, it first lists existing objects."""

    namespace: Namespace | None
    selector: Selector = EVERYTHING
    resource_version: ResourceVersion | None = None


class ObjectEvent[T: Resource](msgspec.Struct, frozen=True):
    """A watch event with the new object, or for a deletion its last state."""

    type: ObjectEventType
    item: T


class ObjectEventBatch[T: Resource](msgspec.Struct, frozen=True):
    """A batch of watch events, up to a `resource_version` from which the watch can resume.

    It is None while a watch lists the existing objects, because that cannot be resumed. Without
    changes it reports progress.
    """

    changes: tuple[ObjectEvent[T], ...]
    resource_version: ResourceVersion | None


class Watcher[T: Resource]:
    """Opens watches on one kind."""

    def __init__(self, store: Store, kind: Kind[T], codec: Codec[T], lister: Lister[T]) -> None:
        self._store = store
        self._kind = kind
        self._codec = codec
        self._lister = lister

    @asynccontextmanager
    async def open(self, query: WatchQuery) -> AsyncIterator[AsyncIterator[ObjectEventBatch[T]]]:
        """Open a watch. It delivers every change that is made after this returns.

        Opening raises `Compacted` and `Invalid` (a version the store has not reached); iterating
        raises `Compacted`.
        """
        page: Page[T] | None = None
        if query.resource_version is None:
            page = await self._lister.page(_to_list_query(query))
            seen = page.resource_version
        else:
            seen = query.resource_version
            await self._check_watchable_version(seen)
            await require_own_revision(self._store, query.namespace, seen)
        request = WatchRequest(
            range=self._kind.scope(query.namespace),
            start_revision=Revision(seen + 1),
            prev_kv=True,
            progress=True,
        )
        async with self._store.watch(request) as batches:
            yield self._stream_changes(query, page, batches)

    async def _stream_changes(
        self, query: WatchQuery, page: Page[T] | None, batches: AsyncIterator[WatchBatch]
    ) -> AsyncIterator[ObjectEventBatch[T]]:
        while page is not None:
            added = tuple(ObjectEvent(ObjectEventType.ADDED, item) for item in page.items)
            if not page.continue_token:
                yield ObjectEventBatch(added, page.resource_version)
                break
            yield ObjectEventBatch(added, None)
            page = await self._lister.page(_to_list_query(query, page.continue_token))
        async for batch in batches:
            events = (self._to_object_event(event, query.selector) for event in batch.events)
            yield ObjectEventBatch(
                tuple(change for change in events if change is not None),
                ResourceVersion(batch.revision),
            )

    async def _check_watchable_version(self, seen: ResourceVersion) -> None:
        """Raise `Invalid` for a future version and `Compacted` for one without history."""
        prefix = self._kind.scope()
        try:
            await self._store.range(
                RangeRequest(range=prefix, limit=1, keys_only=True, revision=Revision(seen))
            )
        except Invalid as error:
            raise Invalid(
                f"resource_version {seen} is ahead of the store: list again and watch from there",
                field="resource_version",
            ) from error
        except Compacted as error:
            raise Compacted(
                f"resource_version {seen} is compacted: list again and watch from there",
                compact_revision=error.compact_revision,
            ) from error

    def _to_object_event(self, event: Event, selector: Selector) -> ObjectEvent[T] | None:
        old = None if event.previous is None else self._decode_if_selected(event.previous, selector)
        if event.deleted:
            if event.previous is None:  # its history is compacted: its name is still known
                return ObjectEvent(ObjectEventType.DELETED, self._object_from_key(event.kv))
            return None if old is None else self._deleted_event(old, event.kv)
        new = self._decode_if_selected(event.kv, selector)
        if event.previous is None and event.kv.version > 1:
            # The previous version is compacted. A change too many is better than one too few.
            if new is None:
                return ObjectEvent(ObjectEventType.DELETED, self._object_from_key(event.kv))
            return ObjectEvent(ObjectEventType.MODIFIED, new)
        if new is None:
            return None if old is None else self._deleted_event(old, event.kv)
        return ObjectEvent(ObjectEventType.ADDED if old is None else ObjectEventType.MODIFIED, new)

    def _decode_if_selected(self, row: KeyValue, selector: Selector) -> T | None:
        item = self._codec.decode_or_report(row)
        return item if item is not None and selector.matches(item.metadata.labels) else None

    def _deleted_event(self, last: T, row: KeyValue) -> ObjectEvent[T]:
        return ObjectEvent(
            ObjectEventType.DELETED, stamped(last, ResourceVersion(row.mod_revision))
        )

    def _object_from_key(self, row: KeyValue) -> T:
        namespace, name = self._kind.identity(row.key)
        return stamped(
            self._kind.type(metadata=ObjectMeta(name=name, namespace=namespace)),
            ResourceVersion(row.mod_revision),
        )


def _to_list_query(query: WatchQuery, continue_token: str = "") -> ListQuery:
    return ListQuery(
        namespace=query.namespace,
        selector=query.selector,
        limit=PAGE_LIMIT_DEFAULT,
        continue_token=continue_token,
    )
