"""Lists of runs, the newest first, and the removal of old ones."""

from __future__ import annotations

from datetime import timedelta
from typing import TYPE_CHECKING

import pytest
from tests.support.jobs.executors import FakeExecutor, catch_up, dispatching
from tests.support.jobs.queued_runs import IDS, queue
from tests.support.store.backends import embedded

from decube.jobs.runs.history import RunHistory, RunQuery
from decube.jobs.runs.storage import FINISHED_RUNS
from decube.jobs.runs.transactions import BATCH_MAX
from decube.jobs.runs.types import Run, RunSpec, RunStatus
from decube.kit.clock import SystemClock
from decube.model.metadata import ObjectMeta
from decube.model.timestamps import rfc3339_micro
from decube.objects.codec import Codec, UnreadableRows
from decube.store.types import Put, RangeRequest, Txn
from decube.store.wrappers import DelegatingStore

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.store.types import RangeResult

NUMBER = 2000


class CountingStore(DelegatingStore):
    """Counts the reads, and the keys in their ranges, which etcd visits whatever the limit."""

    reads = 0
    keys_visited = 0

    async def range(self, request: RangeRequest) -> RangeResult:
        self.reads += 1
        result = await super().range(request)
        self.keys_visited += result.count
        return result


@pytest.fixture
async def store() -> AsyncIterator[CountingStore]:
    """Return a store with many finished runs, of which every 500th is of the job `rare`."""
    codec = Codec(FINISHED_RUNS, UnreadableRows())
    async with embedded() as opened:
        runs = [
            Run(ObjectMeta(name=IDS.new()), RunSpec(job="a" if number % 500 else "rare"))
            for number in range(NUMBER)
        ]
        puts = [
            Put(FINISHED_RUNS.key(run.metadata.namespace, run.metadata.name), codec.encode(run))
            for run in runs
        ]
        for start in range(0, NUMBER, BATCH_MAX):
            await opened.txn(Txn(success=tuple(puts[start : start + BATCH_MAX])))
        yield CountingStore(opened)


async def test_a_filtered_list_needs_few_reads(store: CountingStore) -> None:
    """It searched for the beginning of each page of a hundred runs, with 80 reads in all."""
    history = RunHistory(store, UnreadableRows())
    found = (await history.list(RunQuery(job="rare"))).runs
    names = [run.metadata.name for run in found]
    assert (len(names), names) == (4, sorted(names, reverse=True))
    assert store.reads <= 10


async def test_pages_of_a_filtered_list_have_each_run_once(store: CountingStore) -> None:
    history = RunHistory(store, UnreadableRows())
    names, before = [], ""
    while page := await history.list(RunQuery(job="a", limit=300, before=before)):
        names += [run.metadata.name for run in page.runs]
        if not (before := page.before):
            break
    assert len(names) == NUMBER - 4
    assert names == sorted(set(names), reverse=True)


async def test_removal_visits_each_run_a_few_times_and_keeps_those_that_finished_late(
    store: CountingStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each batch of 25 made etcd count all expired runs, and read the kept ones again."""
    monkeypatch.setattr("decube.jobs.runs.history._KEY_PAGE_SIZE", 710)
    history, codec = RunHistory(store, UnreadableRows()), Codec(FINISHED_RUNS, UnreadableRows())
    cutoff = SystemClock().now() + timedelta(days=1)
    late = (await history.list(RunQuery(job="rare"))).runs
    for run in late:
        key = FINISHED_RUNS.key(run.metadata.namespace, run.metadata.name)
        finished = Run(run.metadata, run.spec, RunStatus(finished_at=rfc3339_micro(cutoff)))
        await store.txn(Txn(success=(Put(key, codec.encode(finished)),)))
    store.keys_visited = 0
    await history.remove(cutoff, lambda: True)
    assert store.keys_visited <= 3 * NUMBER
    kept = (await history.list(RunQuery())).runs
    assert [run.metadata.name for run in kept] == [run.metadata.name for run in late]


async def test_removal_stops_when_the_leadership_ends(store: CountingStore) -> None:
    cutoff, is_leader = SystemClock().now() + timedelta(days=1), iter((True, False))
    await RunHistory(store, UnreadableRows()).remove(cutoff, lambda: next(is_leader))
    left = await store.range(RangeRequest(range=FINISHED_RUNS.scope(), count_only=True))
    assert left.count == NUMBER - 21


async def test_a_list_of_active_runs_does_not_read_the_queue() -> None:
    """The web page scanned the newest 10,000 pending runs, and showed none as running."""
    async with embedded() as opened, dispatching(opened) as dispatcher:
        run_ids, store = await queue(opened, 600), CountingStore(opened)
        history = RunHistory(store, UnreadableRows(), rows_in_state=dispatcher.rows_in_state)
        executor = await FakeExecutor.connect(dispatcher)
        await catch_up(opened, dispatcher)
        await executor.report_all((await executor.work(4, wait_s=10)).assignments[:3], "RUNNING")

        first = await history.list(RunQuery(state="RUNNING", limit=2))
        rest = await history.list(RunQuery(state="RUNNING", before=first.before))
        assert [run.metadata.name for run in first.runs + rest.runs] == run_ids[2::-1]
        assert store.keys_visited == 0
        assert len((await history.list(RunQuery(state="PENDING", limit=600))).runs) == 596
