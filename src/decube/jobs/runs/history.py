"""Lists runs newest first, with filters and pagination, and deletes old finished runs.

A list reads the fewest candidates that contain all matches: the entries of its job, namespace or
state in the index, or only the unfinished runs. Other filters scan, and so do all without an index.
The few active runs beside a long queue are found in the cache of the dispatcher.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final, Protocol, get_args

import msgspec

from decube.jobs.namespaces import GLOBAL, namespace_of
from decube.jobs.runs.ids import lowest_id_at, validate_run_id
from decube.jobs.runs.index import (
    FINISHED_STATES,
    INDEX_PREFIX,
    index_entries,
    index_prefix,
    run_id_of_entry,
)
from decube.jobs.runs.indexer import is_index_complete
from decube.jobs.runs.states import awaited_approvals, awaits_decision
from decube.jobs.runs.storage import FINISHED_RUNS, RUNS, RunStorage, idempotency_key
from decube.jobs.runs.transactions import BATCH_MAX
from decube.jobs.runs.types import Run, State
from decube.kit.clock import Clock, SystemClock
from decube.kit.errors import Invalid
from decube.kit.tasks import cooperative_batches
from decube.model.names import ALL_NAMESPACES, quoted, validate_namespace
from decube.model.selector import EVERYTHING, Selector
from decube.model.timestamps import rfc3339_micro
from decube.store.pages import last_page, read_ranges
from decube.store.types import Delete, KeyRange, KeyValue, RangeRequest, RangeResult, Revision, Txn

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
    from datetime import datetime

    from decube.objects.codec import UnreadableRows
    from decube.store.protocol import Store

    RowsInState = Callable[[str, Revision], Awaitable[list[KeyValue] | None]]

PAGE_DEFAULT: Final = 100
PAGE_MAX: Final = 1000
IN_DOUBT: Final = "IN_DOUBT"
"""A pseudo-state for filters: the runs that await an operator's decision after a rollback."""
AWAITING_APPROVAL: Final = "AWAITING_APPROVAL"
"""Another one: the running workflows with a step on which somebody can decide now."""
_STATES: Final = (*get_args(State), IN_DOUBT, AWAITING_APPROVAL)
_SCANNED_RUNS_MAX: Final = 10_000
"""Bounds the work of one list request whose filter matches few runs."""
_KEY_PAGE_SIZE: Final = 2000
_ROW_PAGE_SIZE: Final = 500
_ENTRY_PAGE_SIZE: Final = 250
_REMOVAL_PAGE_SIZE: Final = 21
"""A run has up to six keys, and etcd allows 128 operations."""
_INDEX_TRUSTED_S: Final = 5.0
"""Verifying the index counts all runs, so the result is reused for this time."""
_UNFINISHED_STATES: Final = ("PENDING", "ASSIGNED", "RUNNING", "LOST", IN_DOUBT, AWAITING_APPROVAL)
_CLOCK: Final = SystemClock()


class RangeReader(Protocol):
    """Reads the first key-value pairs of a key range, always at the same store revision."""

    async def __call__(
        self, keys: KeyRange, limit: int, /, *, keys_only: bool = False
    ) -> RangeResult:
        """Return up to `limit` rows, and the total count of the range."""
        ...


class RunQuery(msgspec.Struct, frozen=True, kw_only=True):
    """Filters for a list of runs; empty fields match all. The page has only ids below `before`.

    `namespace` is `GLOBAL`, a namespace, or `*` for all; `job` and `schedule` are qualified names.
    The runs of a workflow's own steps match only their `parent`, or the state `IN_DOUBT`.
    """

    namespace: str = ALL_NAMESPACES
    selector: Selector = EVERYTHING
    job: str = ""
    user: str = ""
    state: str = ""
    schedule: str = ""
    parent: str = ""
    limit: int = PAGE_DEFAULT
    before: str = ""

    @property
    def has_filter(self) -> bool:
        """Whether any filter is set."""
        fields = self.job or self.user or self.state or self.schedule or self.parent
        return bool(fields) or not self.selector.is_everything

    def matches(self, run: Run) -> bool:
        """Return whether a run passes all filters."""
        spec = run.spec
        return (
            self.namespace in (ALL_NAMESPACES, namespace_of(spec.job))
            and self.selector.matches(run.metadata.labels)
            and self.job in ("", spec.job)
            and self.user in ("", spec.user)
            and (
                self.state in ("", run.status.state)
                or (self.state == IN_DOUBT and awaits_decision(run))
                or (self.state == AWAITING_APPROVAL and bool(awaited_approvals(run)))
            )
            and self.schedule in ("", spec.schedule)
            and self.parent in ("", spec.parent)
            and (not spec.is_inline or bool(self.parent) or self.state == IN_DOUBT)
        )


class RunPage(msgspec.Struct, frozen=True):
    """A page of runs, newest first. `before` is the cursor of the next page, or "".

    The runs are as stored: without the fields of their job revisions.
    """

    runs: list[Run]
    before: str = ""


class RunHistory:
    """Lists unfinished and finished runs together, and removes old ones."""

    def __init__(
        self,
        store: Store,
        unreadable: UnreadableRows,
        *,
        clock: Clock = _CLOCK,
        rows_in_state: RowsInState | None = None,
    ) -> None:
        self._rows_in_state = rows_in_state
        self._store = store
        self._storage = RunStorage(store, unreadable)
        self._clock = clock
        self._index_trusted_until_s = float("-inf")

    async def list(self, query: RunQuery) -> RunPage:
        """Read a page of runs. A page with fewer runs than the limit can still have a successor.

        Raises `Invalid`.
        """
        if query.state and query.state not in _STATES:
            raise Invalid(
                f"state {quoted(query.state)} does not exist: use {', '.join(_STATES)}",
                field="state",
            )
        if query.before:
            validate_run_id(query.before)
        limit = min(query.limit or PAGE_DEFAULT, PAGE_MAX)
        prefixes = await self._choose_candidates(query)
        revision = (await self._store.range(RangeRequest(range=KeyRange(RUNS.prefix())))).revision
        runs: list[Run] = []
        scanned = 0
        # Without a filter, the first `limit` runs make the page.
        size = 0 if query.has_filter else limit
        streams = [self._newest_first(prefix, query, size, revision) for prefix in prefixes]
        async for run in _merge_newest_first(*streams):
            scanned += 1
            if query.matches(run):
                runs.append(run)
            if len(runs) >= limit or scanned >= _SCANNED_RUNS_MAX:
                return RunPage(runs, run.metadata.name)
        return RunPage(runs)

    async def _choose_candidates(self, query: RunQuery) -> tuple[bytes, ...]:
        """Return the key prefixes of the fewest runs or index entries that contain all matches."""
        by_owner = index_prefix("job", query.job) if query.job else b""
        if not by_owner and query.namespace not in (GLOBAL, ALL_NAMESPACES):
            by_owner = index_prefix("namespace", validate_namespace(query.namespace))
        is_indexed = bool(by_owner or query.state in FINISHED_STATES) and await self._has_index()
        by_state: tuple[bytes, ...] = ()
        if not query.state or query.state in _UNFINISHED_STATES:
            by_state += (RUNS.prefix(),)
        if query.state in FINISHED_STATES and is_indexed:
            by_state += (index_prefix("state", query.state),)
        elif not query.state or query.state in FINISHED_STATES:
            by_state += (FINISHED_RUNS.prefix(),)
        if not by_owner or not is_indexed:
            return by_state
        if not query.state:
            return (by_owner,)
        requests = [
            RangeRequest(range=KeyRange.prefix(prefix), count_only=True)
            for prefix in (by_owner, *by_state)
        ]
        of_owner, *of_state = (read.count for read in await read_ranges(self._store, requests))
        return (by_owner,) if of_owner < sum(of_state) else by_state

    async def _has_index(self) -> bool:
        now_s = self._clock.monotonic_s()
        if now_s >= self._index_trusted_until_s:
            if not await is_index_complete(self._store):
                return False
            self._index_trusted_until_s = now_s + _INDEX_TRUSTED_S
        return True

    async def _newest_first(
        self, prefix: bytes, query: RunQuery, size: int, revision: Revision
    ) -> AsyncIterator[Run]:
        """Yield the runs that have a key or an index entry with a prefix, newest first.

        `size` is the expected number of runs, or 0 if the caller scans many to find a few.
        """

        async def read(keys: KeyRange, limit: int, *, keys_only: bool = False) -> RangeResult:
            return await self._store.range(
                RangeRequest(range=keys, limit=limit, revision=revision, keys_only=keys_only)
            )

        before, cached = query.before.encode(), None
        keys = KeyRange(prefix, prefix + before) if before else KeyRange.prefix(prefix)
        if query.state and prefix == RUNS.prefix() and self._rows_in_state:
            state = "RUNNING" if query.state == AWAITING_APPROVAL else query.state
            cached = await self._rows_in_state(state, revision)
        if cached is not None:
            pages = _pages_of_rows(cached, keys.end)
        elif prefix.startswith(INDEX_PREFIX):
            pages = self._pages_by_entries(read, keys)
        else:
            pages = _pages(read, keys, size) if size else _pages_by_keys(read, keys)
        async for rows in pages:
            for row in reversed(rows):
                run = self._storage.decode_or_report(row)
                if run is not None:
                    yield run

    async def _pages_by_entries(
        self, read: RangeReader, keys: KeyRange
    ) -> AsyncIterator[Sequence[KeyValue]]:
        """Yield the runs of a range of index entries backwards, in pages."""
        async for entries in _pages(read, keys, _ENTRY_PAGE_SIZE):
            run_ids = [run_id_of_entry(entry.key) for entry in entries]
            for end in range(len(run_ids), 0, -BATCH_MAX):
                rows = await self._storage.rows(run_ids[max(0, end - BATCH_MAX) : end])
                yield [row for row in rows if row is not None]

    async def remove(self, older_than: datetime, is_leader: Callable[[], bool]) -> None:
        """Delete the runs that finished before a time, in batches, while this server leads."""
        cutoff = rfc3339_micro(older_than)
        end = f"{FINISHED_RUNS.root}{lowest_id_at(older_than)}".encode()
        async for batch in self._removal_batches(FINISHED_RUNS.scope().key, end):
            if not is_leader():
                return
            page = await self._store.range(RangeRequest(range=batch, limit=_REMOVAL_PAGE_SIZE))
            runs = [self._storage.decode_or_report(row) for row in page.kvs]
            old = [run for run in runs if run and run.status.finished_at < cutoff]
            if old:
                keys = dict.fromkeys(key for run in old for key in keys_of_finished_run(run))
                await self._store.txn(Txn(success=tuple(Delete(KeyRange(key)) for key in keys)))

    async def _removal_batches(self, start: bytes, end: bytes) -> AsyncIterator[KeyRange]:
        """Split a key range, because etcd visits all keys of a range, whatever the read's limit."""
        while start < end:
            page = await self._store.range(
                RangeRequest(range=KeyRange(start, end), limit=_KEY_PAGE_SIZE, keys_only=True)
            )
            for first in range(0, len(page.kvs), _REMOVAL_PAGE_SIZE):
                rows = page.kvs[first : first + _REMOVAL_PAGE_SIZE]
                yield KeyRange(rows[0].key, rows[-1].key + b"\0")
            if not page.more or not page.kvs:
                return
            start = page.kvs[-1].key + b"\0"


def keys_of_finished_run(run: Run) -> list[bytes]:
    """Return all keys that are deleted with a finished run."""
    keys = [FINISHED_RUNS.key(run.metadata.namespace, run.metadata.name)]
    if run.spec.idempotency_key:
        keys.append(idempotency_key(run.spec))
    return keys + index_entries(run, is_finished=True)


async def _pages(read: RangeReader, keys: KeyRange, size: int) -> AsyncIterator[Sequence[KeyValue]]:
    """Yield a key range backwards, in pages of at least `size` key-value pairs."""
    while keys.key < keys.end:
        rows, keys = await last_page(read, keys, size)
        if not rows:
            return
        yield rows


async def _pages_of_rows(rows: Sequence[KeyValue], end: bytes) -> AsyncIterator[Sequence[KeyValue]]:
    """Yield the rows below a key backwards, in pages."""
    older = sorted((row for row in rows if row.key < end), key=lambda row: row.key, reverse=True)
    async for page in cooperative_batches(older, _ROW_PAGE_SIZE):
        yield page[::-1]


async def _pages_by_keys(read: RangeReader, keys: KeyRange) -> AsyncIterator[Sequence[KeyValue]]:
    """Yield a key range backwards in pages, finding their boundaries by a keys-only read."""
    async for names in _pages(partial(read, keys_only=True), keys, _KEY_PAGE_SIZE):
        for end in range(len(names), 0, -_ROW_PAGE_SIZE):
            first, last = names[max(0, end - _ROW_PAGE_SIZE)].key, names[end - 1].key
            yield (await read(KeyRange(first, last + b"\0"), _ROW_PAGE_SIZE)).kvs


async def _merge_newest_first(*streams: AsyncIterator[Run]) -> AsyncIterator[Run]:
    """Merge streams of runs that are each sorted newest first."""
    heads = {stream: await anext(stream, None) for stream in streams}
    while True:
        best = max(
            ((run.metadata.name, stream) for stream, run in heads.items() if run is not None),
            key=lambda head: head[0],
            default=None,
        )
        if best is None:
            return
        run = heads[best[1]]
        heads[best[1]] = await anext(best[1], None)
        if run is not None:
            yield run
