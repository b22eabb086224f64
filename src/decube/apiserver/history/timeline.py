"""Reads the change history (timeline) of an object or a namespace in pages, newest first.

A page ends when it is full or its read budget is spent, and never inside a revision. The continue
token is the next range of revisions to read, so any server can serve the next page.
"""

from __future__ import annotations

import asyncio
import re
from typing import TYPE_CHECKING, Final, NamedTuple

from msgspec.structs import replace

from decube.apiserver.history import replay
from decube.apiserver.history.changes import differ_only_in_status
from decube.apiserver.history.entries import TimelineFilter, watch_event_to_timeline_entry
from decube.apiserver.history.replay import StoreRevisionRange, WatchHistoryReader
from decube.apiserver.history.types import Timeline, TimelineEntry
from decube.kit.errors import Compacted
from decube.kit.offload import estimate_json_cost, offload
from decube.kube.errors import StatusError, bad_request
from decube.registry.run_writes import RunWriteReader
from decube.store.types import Event, KeyRange, RangeRequest, Revision

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.apiserver.history.revision_times import RevisionTimeEstimator
    from decube.kube.kinds import ResourceKind
    from decube.store.protocol import Store

_PAGE_BYTES_MAX: Final = 4 * 1024 * 1024
_WINDOWS_MAX: Final = 8
_TOKEN: Final = re.compile(r"([1-9][0-9]{0,17})-([1-9][0-9]{0,17})")


class HistoryObjectSelector(NamedTuple):
    """Selects the objects whose change history to read, by kind, namespace and optional name."""

    kind: ResourceKind
    namespace: str
    name: str = ""

    @property
    def storage_key_range(self) -> KeyRange:
        """The range of etcd keys of the selected objects."""
        key = self.kind.key(self.namespace, self.name)
        return KeyRange(key) if self.name else KeyRange.prefix(key)


class TimelineQuery(NamedTuple):
    """A request for one page of change history: the objects, a filter, `limit` and `continue`.

    The history of a single named object ends with its oldest version that is not compacted.
    """

    sources: Sequence[HistoryObjectSelector]
    shown: TimelineFilter
    limit: int
    continue_token: str = ""
    start_revision: int = 0
    """What had been deleted or replaced by this revision is left out."""


async def read_timeline(
    store: Store, times: RevisionTimeEstimator, query: TimelineQuery
) -> Timeline:
    """Read one page of the change history of some objects. Raises `StatusError`."""
    try:
        return await _TimelinePageReader(store, times, query).read()
    except Compacted:
        # A compaction or a restore has just moved the beginning of the history.
        return await _TimelinePageReader(store, times, query).read()


class _TimelinePageReader:
    """Collects the entries of one page of change history."""

    def __init__(self, store: Store, times: RevisionTimeEstimator, query: TimelineQuery) -> None:
        self._store = store
        self._times = times
        self._query = query
        self._sources = sorted(query.sources, key=lambda source: source.storage_key_range.key)
        self._entries: list[TimelineEntry] = []
        self._size_bytes = 0
        self._runs = RunWriteReader(store)

    async def read(self) -> Timeline:
        current = await self._times.sample_current_revision()
        window = _parse_continue_token(self._query.continue_token, current)
        compacted = await replay.oldest_readable_revision(self._store, current)
        oldest = max(compacted, self._query.start_revision)
        window = await self._collect_entries_newest_first(window, oldest)
        has_more = window.last > oldest or not await self._add_oldest_uncompacted_object_versions(
            oldest
        )
        is_compacted = oldest == compacted > 1
        return Timeline(
            items=self._entries,
            continue_token=f"{window.last}-{window.span}" if has_more else "",
            compacted_revision=oldest if is_compacted else 0,
            complete_since=self._times.estimate_time_range_of_revision(oldest)[1]
            if is_compacted
            else "",
        )

    def _is_page_full(self) -> bool:
        return len(self._entries) >= self._query.limit or self._size_bytes >= _PAGE_BYTES_MAX

    async def _collect_entries_newest_first(
        self, window: StoreRevisionRange, oldest: int
    ) -> StoreRevisionRange:
        """Fill the page with history entries, newest first, starting in the revisions of `window`.

        Returns the revision range at which the next page starts.
        """
        reader = WatchHistoryReader(
            self._store,
            [source.storage_key_range for source in self._sources],
            self._should_include_watch_event,
            reports_progress=(await self._store.status()).reports_progress,
        )
        spent = 0
        for _ in range(_WINDOWS_MAX):
            if window.last <= oldest or spent >= replay.COST_MAX or self._is_page_full():
                break
            events, cost, next_window = await reader.replay(window, oldest)
            for index, event in events:
                if self._is_page_full() and event.kv.mod_revision < self._entries[-1].revision:
                    return window._replace(last=event.kv.mod_revision)
                if entry := await self._to_timeline_entry(self._sources[index], event):
                    self._entries.append(replace(entry, run=await self._runs.run_of(event.kv)))
            window, spent = next_window, spent + cost
        return window

    def _should_include_watch_event(self, event: Event) -> bool:
        if self._query.shown.with_status or event.deleted or event.previous is None:
            return True
        return not differ_only_in_status(event.previous.value, event.kv.value)

    async def _add_oldest_uncompacted_object_versions(self, oldest: int) -> bool:
        """Append each named object as it was at the oldest revision that etcd has not compacted.

        Returns whether all of them fit on this page of the change history.
        """
        for source in self._sources:
            if not source.name:
                continue
            request = RangeRequest(range=source.storage_key_range, revision=Revision(oldest))
            for row in (await self._store.range(request)).kvs:
                if self._is_page_full():
                    return False
                if entry := await self._to_timeline_entry(source, Event(row)):
                    self._entries.append(replace(entry, type="Oldest"))
        return True

    async def _to_timeline_entry(
        self, source: HistoryObjectSelector, event: Event
    ) -> TimelineEntry | None:
        await asyncio.sleep(0)  # A window can have thousands of events.
        value = max(event.kv.value, event.previous.value if event.previous else b"", key=len)
        entry = await offload(
            estimate_json_cost(value),
            watch_event_to_timeline_entry,
            source.kind,
            event,
            self._query.shown,
        )
        if entry is None:
            return None
        self._size_bytes += len(value)
        if entry.time:
            return entry
        not_before, not_after = self._times.estimate_time_range_of_revision(entry.revision)
        if not_before == not_after:
            return replace(entry, time=not_after)
        return replace(entry, not_before=not_before, not_after=not_after)


def _parse_continue_token(token: str, current: int) -> StoreRevisionRange:
    """Return the range of revisions at which a continue token resumes. Raises `StatusError`."""
    if not token:
        return StoreRevisionRange(current)
    match = _TOKEN.fullmatch(token)
    if match is None:
        raise bad_request("the parameter continue is not the token of a timeline")
    if int(match[1]) > current:
        raise StatusError("Expired", "the continue token is from another store: start again")
    return StoreRevisionRange(int(match[1]), int(match[2]))
