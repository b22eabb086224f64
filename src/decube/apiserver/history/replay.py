"""Reads the store's history backwards, in windows of revisions with a bounded cost.

Only a watch finds deletions, and it only runs forwards. So the reader replays the newest window,
then the one before it, and so on. Windows grow while they have few events. One that exceeds the
budget is abandoned, and the next attempt is smaller:

    revisions  1 ............ | ....... | .. | . |  now
    windows           4th          3rd    2nd 1st

A replay is complete when the watch reports the window's last revision. Old releases of etcd report
no progress on request. There, one watch reads all keys, because then every revision has an event.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_right
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kit.errors import Compacted
from decube.store.types import KeyRange, RangeRequest, Revision, WatchRequest

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from decube.store.protocol import Store, Watch
    from decube.store.types import Event, WatchBatch

COST_MAX = 32 * 1024 * 1024
"""The budget of a window, in bytes of values: some 5,000 updates of a pod."""
_EVENT_COST: Final = 1024
_FIRST_SPAN: Final = 2048
_SPAN_FACTOR: Final = 4
_WATCHES_MAX: Final = 64
_PROGRESS_WAITS_S: Final = (0.002, 0.01, 0.05)
_ALL_KEYS: Final = KeyRange.prefix(b"")


class StoreRevisionRange(NamedTuple):
    """A range of `span` consecutive store revisions, ending with the revision `last`."""

    last: int
    span: int = _FIRST_SPAN


class ReplayedWatchEvents(NamedTuple):
    """A batch of past etcd watch events, the approximate bytes read, and the next revision range.

    `events` is newest first, and pairs each event with the index of the key range that contains it.
    """

    events: list[tuple[int, Event]]
    cost: int
    next_window: StoreRevisionRange


async def oldest_readable_revision(store: Store, current: int) -> int:
    """Return the last compacted revision, or 1, by binary search: etcd does not report it."""
    low, high, probe = 1, current, 1
    while low < high:
        try:
            await store.range(
                RangeRequest(range=KeyRange(b"\0"), revision=Revision(probe), count_only=True)
            )
        except Compacted:
            low = probe + 1
        else:
            high = probe
        probe = (low + high) // 2
    return low


class WatchHistoryReader:
    """Replays past etcd watch events of sorted, disjoint key ranges. `select` filters them."""

    def __init__(
        self,
        store: Store,
        ranges: Sequence[KeyRange],
        select: Callable[[Event], bool],
        *,
        reports_progress: bool,
    ) -> None:
        self._store = store
        self._ranges = ranges
        self._starts = [keys.key for keys in ranges]
        self._watched = ranges if reports_progress else (_ALL_KEYS,)
        self._select = select
        self._events: list[tuple[int, Event]] = []
        self._cost = 0

    async def replay(self, window: StoreRevisionRange, oldest: int) -> ReplayedWatchEvents:
        """Return the past watch events in the revision range `window` that are newer than `oldest`.

        If the range holds too many bytes, returns no events and a smaller range to retry with.
        Raises `Compacted`.
        """
        window = StoreRevisionRange(window.last, min(window.span, window.last - oldest))
        self._events, self._cost = [], 0
        for start in range(0, len(self._watched), _WATCHES_MAX):
            await self._replay_key_ranges_concurrently(
                self._watched[start : start + _WATCHES_MAX], window
            )
        if self._has_read_too_many_bytes(window):
            return ReplayedWatchEvents(
                [], self._cost, StoreRevisionRange(window.last, max(1, window.span // _SPAN_FACTOR))
            )
        is_sparse = self._cost * _SPAN_FACTOR < COST_MAX
        span = window.span * _SPAN_FACTOR if is_sparse else window.span
        self._events.sort(key=lambda item: (-item[1].kv.mod_revision, item[1].kv.key))
        return ReplayedWatchEvents(
            self._events, self._cost, StoreRevisionRange(window.last - window.span, span)
        )

    def _has_read_too_many_bytes(self, window: StoreRevisionRange) -> bool:
        return self._cost > COST_MAX and window.span > 1

    async def _replay_key_ranges_concurrently(
        self, ranges: Sequence[KeyRange], window: StoreRevisionRange
    ) -> None:
        """Watch several key ranges at once, so that etcd scans its history once for all."""
        try:
            async with asyncio.TaskGroup() as tasks:
                for keys in ranges:
                    tasks.create_task(self._replay_key_range(keys, window))
        except ExceptionGroup as errors:
            raise errors.exceptions[0] from None

    async def _replay_key_range(self, keys: KeyRange, window: StoreRevisionRange) -> None:
        reached = window.last - window.span
        request = WatchRequest(
            range=keys, start_revision=Revision(reached + 1), prev_kv=True, progress=True
        )
        async with self._store.watch(request) as watch:
            while reached < window.last and not self._has_read_too_many_bytes(window):
                batch = await _next_watch_batch(watch)
                reached = batch.revision
                for event in batch.events:
                    if event.kv.mod_revision <= window.last:
                        self._collect_watch_event_if_selected(event)

    def _collect_watch_event_if_selected(self, event: Event) -> None:
        key, previous = event.kv.key, event.previous
        if previous is None and event.kv.version != 1:
            # As kube-apiserver concludes: a compaction has overtaken this watch.
            raise Compacted("a previous version was compacted", compact_revision=0)
        self._cost += _EVENT_COST + len(event.kv.value) + (len(previous.value) if previous else 0)
        index = bisect_right(self._starts, key) - 1
        keys = self._ranges[index]
        if index >= 0 and (key == keys.key or key < keys.end) and self._select(event):
            self._events.append((index, event))


async def _next_watch_batch(watch: Watch) -> WatchBatch:
    """Wait for a watch's next events or progress notification, requesting progress repeatedly.

    The store can ignore progress requests while the watch catches up.
    """
    waits_s = iter(_PROGRESS_WAITS_S)
    while True:
        watch.request_progress()
        try:
            async with asyncio.timeout(next(waits_s, _PROGRESS_WAITS_S[-1])):
                return await anext(watch)
        except TimeoutError:
            continue
