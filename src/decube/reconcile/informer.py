"""Delivers the contents and changes of a cache to a handler, like an informer's event handler."""

from __future__ import annotations

from contextlib import suppress
from operator import attrgetter
from typing import TYPE_CHECKING, Final

from decube.kit.errors import Compacted
from decube.kit.tasks import cooperative_batches
from decube.objects.cache_storage import Entry

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from decube.objects.cache import Cache

LIST_BATCH_SIZE: Final = 25
"""Other tasks run after this many listed objects: all controllers start at the same time."""

type EntryChange[V] = tuple[Entry[V] | None, Entry[V] | None]
"""The old and the new entry. Old is None for a created or listed object, new for a deleted one."""
OLD_AND_NEW: Final = attrgetter("before", "after")


async def list_and_watch[V](
    cache: Cache[V],
    handle: Callable[[Iterable[EntryChange[V]]], None],
    handle_listed: Callable[[Iterable[EntryChange[V]]], None] | None = None,
    before_list: Callable[[], None] | None = None,
) -> None:
    """Pass a cache's contents and then its changes to `handle`, in batches, until cancelled.

    A list is in the order of keys, which for runs and notifications is that of their age.
    All entries are listed again if the cache reloads, or if its history overflows meanwhile.
    `handle_listed`, if given, gets the lists instead, with the most recently changed entry first:
    a new leader should start with what changed while there was none.
    A list does not show what was deleted since the last event, so `before_list` can look for that.
    """
    while True:
        await cache.wait_until_loaded()
        revision = cache.revision
        if before_list is not None:
            before_list()
        async for entries in cooperative_batches(
            _newest_first(cache) if handle_listed else _in_key_order(cache), LIST_BATCH_SIZE
        ):
            (handle_listed or handle)((None, entry) for entry in entries)
        with suppress(Compacted):
            await cache.run_handler(revision, lambda events: handle(map(OLD_AND_NEW, events)))


def _in_key_order[V](cache: Cache[V]) -> list[Entry[V]]:
    return sorted(cache.entries(), key=attrgetter("row.key"))


def _newest_first[V](cache: Cache[V]) -> list[Entry[V]]:
    return sorted(cache.entries(), key=attrgetter("row.mod_revision"), reverse=True)
