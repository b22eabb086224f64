"""Verifies and repairs the index of runs, and deletes the job revisions that no run uses.

A restore or an upgrade can bring runs from before the index, which have no entries. So nothing
records that the index is complete. It counts as complete if it has as many entries as there are
runs, and none for a run older than all stored ones. Otherwise lists scan the runs, until the leader
has repaired it.

The repair also moves the commands of finished runs into job revisions. It writes a page at a time,
each run only if it is unchanged, and can be interrupted and repeated.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

import structlog

from decube.jobs.runs.index import (
    FINISHED_STATES,
    INDEX_PREFIX,
    index_entries,
    index_prefix,
    run_id_of_entry,
)
from decube.jobs.runs.revisions import REVISIONS_PREFIX, split_revision
from decube.jobs.runs.storage import FINISHED_RUNS, RUNS
from decube.jobs.runs.transactions import RunWrite, in_batches, operations_of
from decube.store.pages import read_ranges
from decube.store.types import (
    Compare,
    CompareOperator,
    CompareTarget,
    Delete,
    KeyRange,
    Put,
    RangeRequest,
    Txn,
    has_revision,
    is_absent,
)

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Iterable, Sequence

    from decube.jobs.runs.storage import RunStorage
    from decube.store.protocol import Store
    from decube.store.types import KeyValue, RangeResult

_PAGE_SIZE: Final = 40
"""Small enough to keep requests responsive, also if each run has a long command."""
_FINISHED: Final = FINISHED_RUNS.prefix()
_log = structlog.get_logger("decube.jobs")


class _IndexedRun(NamedTuple):
    """The entries that a stored run needs, and its smaller value if its command can be shared."""

    entries: list[bytes]
    rewrite: tuple[Put, ...] = ()
    revisions: tuple[Put, ...] = ()


async def is_index_complete(store: Store) -> bool:
    """Return whether the index has the entries of all runs, and no others."""
    prefixes = (
        *(RUNS.prefix(), _FINISHED, index_prefix("job"), index_prefix("state")),
        *(index_prefix("state", state) for state in FINISHED_STATES),
    )
    unfinished, finished, by_job, by_state, *states = await _first_keys(store, prefixes)
    if (by_job.count, by_state.count) != (unfinished.count + finished.count, finished.count):
        return False
    # The counts also match if an older release has added as many runs as have expired.
    return all(
        _FINISHED + run_id_of_entry(state.kvs[0].key) >= finished.kvs[0].key
        for state in states
        if state.kvs
    )


async def _first_keys(store: Store, prefixes: Iterable[bytes]) -> list[RangeResult]:
    """Read the first key and the number of keys with each prefix."""
    requests = [
        RangeRequest(range=KeyRange.prefix(prefix), limit=1, keys_only=True) for prefix in prefixes
    ]
    return await read_ranges(store, requests)


class RunIndexer:
    """The leader's maintenance of the index of runs and of job revisions."""

    def __init__(self, storage: RunStorage, is_leader: Callable[[], bool]) -> None:
        self._storage = storage
        self._store = storage.store
        self._is_leader = is_leader

    async def maintain(self) -> None:
        """Repair the index if it is incomplete, and then delete unused job revisions."""
        # An incomplete index could lack the only run that uses a revision.
        if await is_index_complete(self._store) or await self._repair():
            async for revisions in self._pages(REVISIONS_PREFIX, keys_only=True):
                await self._delete_unused_revisions(revisions)

    async def _repair(self) -> bool:
        """Add missing entries and delete stale ones; return whether the index is complete then."""
        _log.info("indexing the runs of jobs")
        # Finished runs come last, so a run that finishes in the meantime is not missed.
        for kind in (RUNS, FINISHED_RUNS):
            async for rows in self._pages(kind.prefix()):
                await self._add_missing_entries(rows)
        if await is_index_complete(self._store):
            return True
        async for entries in self._pages(INDEX_PREFIX):
            await self._delete_stale_entries(entries)
        return await is_index_complete(self._store)

    async def _pages(
        self, prefix: bytes, *, keys_only: bool = False
    ) -> AsyncIterator[Sequence[KeyValue]]:
        """Yield the rows with a prefix in pages, while this server is the leader."""
        keys = KeyRange.prefix(prefix)
        while self._is_leader():
            request = RangeRequest(range=keys, limit=_PAGE_SIZE, keys_only=keys_only)
            page = await self._store.range(request)
            if page.kvs:
                yield page.kvs
            if not page.more or not page.kvs:
                return
            keys = KeyRange(page.kvs[-1].key + b"\0", keys.end)

    def _plan_row(self, row: KeyValue, *, may_rewrite: bool) -> _IndexedRun:
        is_finished = row.key.startswith(_FINISHED)
        run = self._storage.decode_or_report(row)
        if run is None:
            # Under an empty job and state, so that the counts match.
            name = row.key.removeprefix(_FINISHED if is_finished else RUNS.prefix())
            by_job, by_state = index_prefix("job", "") + name, index_prefix("state", "") + name
            return _IndexedRun([by_job, by_state] if is_finished else [by_job])
        # An unfinished run is left to the dispatcher, which changes it.
        if may_rewrite and is_finished and not run.spec.revision:
            stored, revision = split_revision(run)
            if revision is not None:
                rewrite = Put(row.key, self._storage.codec.encode_change(row, run, stored))
                return _IndexedRun(index_entries(stored, is_finished=True), (rewrite,), (revision,))
        return _IndexedRun(index_entries(run, is_finished=is_finished))

    async def _add_missing_entries(self, rows: Sequence[KeyValue]) -> None:
        plans = [self._plan_row(row, may_rewrite=True) for row in rows]
        reads = [RangeRequest(range=KeyRange(key)) for plan in plans for key in plan.entries]
        present = {row.key for read in await read_ranges(self._store, reads) for row in read.kvs}
        writes = []
        for row, plan in zip(rows, plans, strict=True):
            puts = (*plan.rewrite, *(Put(key, b"") for key in plan.entries if key not in present))
            if puts:
                txn = Txn(compares=(has_revision(row.key, row.mod_revision),), success=puts)
                writes.append(RunWrite(txn, plan.revisions))
        for batch in in_batches(writes, lambda write: write):
            await self._store.txn(Txn(success=operations_of(batch)))

    async def _delete_stale_entries(self, entries: Sequence[KeyValue]) -> None:
        names = [run_id_of_entry(entry.key) for entry in entries]
        deletions = []
        for entry, name, row in zip(entries, names, await self._storage.rows(names), strict=True):
            if row is None:
                compares = [is_absent(kind.prefix() + name) for kind in (RUNS, FINISHED_RUNS)]
            elif entry.key.startswith(index_prefix("revision")):
                continue  # also if the run is unreadable for now
            elif entry.key in self._plan_row(row, may_rewrite=False).entries:
                continue
            else:
                compares = [has_revision(row.key, row.mod_revision)]
            deletions.append(Txn(compares=tuple(compares), success=(Delete(KeyRange(entry.key)),)))
        if deletions:
            await self._store.txn(Txn(success=tuple(deletions)))

    async def _delete_unused_revisions(self, revisions: Sequence[KeyValue]) -> None:
        prefixes = [
            index_prefix("revision") + row.key.removeprefix(REVISIONS_PREFIX) + b"/"
            for row in revisions
        ]
        users = await _first_keys(self._store, prefixes)
        deletions = tuple(
            # A run that is queued right now either prevents this, or stores the revision again.
            Txn(compares=(_has_no_keys(prefix),), success=(Delete(KeyRange(row.key)),))
            for row, prefix, runs in zip(revisions, prefixes, users, strict=True)
            if not runs.count
        )
        if deletions:
            await self._store.txn(Txn(success=deletions))


def _has_no_keys(prefix: bytes) -> Compare:
    return Compare(KeyRange.prefix(prefix), CompareTarget.MOD_REVISION, CompareOperator.EQUAL, 0)
