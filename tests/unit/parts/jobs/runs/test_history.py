"""Lists of runs, the newest first."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.jobs.queued_runs import IDS
from tests.support.store.backends import embedded

from decube.model.metadata import ObjectMeta
from decube.objects.codec import Codec, UnreadableRows
from decube.parts.jobs.runs.history import RunHistory, RunQuery
from decube.parts.jobs.runs.storage import FINISHED_RUNS
from decube.parts.jobs.runs.transactions import BATCH_MAX
from decube.parts.jobs.runs.types import Run, RunSpec
from decube.store.types import Put, Txn
from decube.store.wrappers import DelegatingStore

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.store.types import RangeRequest, RangeResult

NUMBER = 2000


class CountingStore(DelegatingStore):
    """Counts the reads."""

    reads = 0

    async def range(self, request: RangeRequest) -> RangeResult:
        self.reads += 1
        return await super().range(request)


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
