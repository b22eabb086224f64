"""Job revisions and the index of runs, also with data that an older release has written."""

from __future__ import annotations

from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING

import msgspec
import pytest
from tests.support.jobs.executors import FakeExecutor, dispatching
from tests.support.jobs.queued_runs import IDS, queue
from tests.support.store.backends import embedded

from decube.daemon.recovery.planning import RowCollector, apply_plan, plan_recovery
from decube.jobs.runs.history import RunHistory, RunQuery
from decube.jobs.runs.index import INDEX_PREFIX
from decube.jobs.runs.indexer import RunIndexer, is_index_complete
from decube.jobs.runs.revisions import REVISIONS_PREFIX
from decube.jobs.runs.states import cancel, fail_pending
from decube.jobs.runs.storage import FINISHED_RUNS, RUNS, RunStorage, RunUpdate
from decube.jobs.runs.types import Run, RunSpec
from decube.jobs.types import Step, Task
from decube.kit.clock import SystemClock
from decube.model.metadata import ObjectMeta
from decube.model.recovery import Rollback
from decube.objects.codec import UnreadableRows
from decube.store.types import Delete, KeyRange, Put, RangeRequest, RangeResult, Txn
from decube.store.wrappers import DelegatingStore

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Sequence

    from decube.store.protocol import Store
    from decube.store.types import KeyValue, TxnResult

SCRIPT = "#" * 20_000
LONG = Task(image_name="tools:1", command=("sh", "-c", SCRIPT))
NOW = SystemClock().now()


@pytest.fixture
async def store() -> AsyncIterator[Store]:
    async with embedded() as opened:
        yield opened


async def rows(store: Store, prefix: bytes = b"/decube/") -> Sequence[KeyValue]:
    return (await store.range(RangeRequest(range=KeyRange.prefix(prefix)))).kvs


async def copies_of_script(store: Store) -> int:
    return sum(SCRIPT.encode() in row.value for row in await rows(store))


def storage_of(store: Store) -> RunStorage:
    return RunStorage(store, UnreadableRows())


async def maintain(store: Store) -> None:
    await RunIndexer(storage_of(store), lambda: True).maintain()


async def fail(store: Store, run_ids: Sequence[str]) -> None:
    transition = partial(fail_pending, reason="", now=NOW)
    await storage_of(store).update_all([(RunUpdate(run, transition), None) for run in run_ids])


async def listed(store: Store, **filters: str) -> list[str]:
    """Return the ids of all matching runs, oldest first, read in small pages."""
    history, found, before = RunHistory(store, UnreadableRows()), [], ""
    while True:
        page = await history.list(RunQuery(limit=70, before=before, **filters))
        found += [run.metadata.name for run in page.runs]
        if not (before := page.before):
            return found[::-1]


async def write_as_older_release(store: Store, *, is_finished: bool = True) -> str:
    run = Run(ObjectMeta(name=IDS.new()), RunSpec(job="a", task=LONG))
    kind, run = (FINISHED_RUNS, fail_pending(run, "", NOW)) if is_finished else (RUNS, run)
    key = kind.prefix() + run.metadata.name.encode()
    await store.txn(Txn(success=(Put(key, msgspec.json.encode(run)),)))
    return run.metadata.name


async def test_a_script_is_stored_once_and_reaches_the_executor(store: Store) -> None:
    """Each run had its own copy: 0.9 GB in 30 days at one run a minute."""
    run_ids = await queue(store, 120, task=LONG)
    async with dispatching(store) as dispatcher:
        executor = await FakeExecutor.connect(dispatcher, runtime="container")
        assignments = (await executor.work(wait_s=20)).assignments
        assert assignments
        assert all(assignment.task == LONG for assignment in assignments)
        await executor.report_all(assignments, "SUCCEEDED", 0)
    assert await copies_of_script(store) == 1
    assert (await storage_of(store).get(run_ids[0])).spec.task == LONG
    waiting = msgspec.json.decode((await rows(store, RUNS.prefix()))[0].value)
    assert "command" not in waiting["spec"].get("task", {})


async def test_steps_are_stored_once_and_children_share_their_command(store: Store) -> None:
    steps = (Step("build", command=LONG.command),)
    parents = await queue(store, 2, task=Task(), steps=steps, is_workflow=True)

    def start(run: Run) -> Run:
        assert run.spec.steps == steps
        return msgspec.structs.replace(run)

    def children(parent: str) -> tuple[Run, ...]:
        spec = RunSpec(job="a", task=LONG, parent=parent, is_inline=True)
        return tuple(Run(ObjectMeta(name=IDS.new()), spec) for _ in range(10))

    await storage_of(store).update_all(
        [(RunUpdate(parent, start, children(parent)), None) for parent in parents]
    )
    assert await copies_of_script(store) == 2
    assert await is_index_complete(store)
    assert await listed(store, job="a") == parents
    assert len(await listed(store, parent=parents[0])) == 10


async def test_a_revision_is_deleted_after_its_last_run(store: Store) -> None:
    first, last = await queue(store, 2, task=LONG)
    history = RunHistory(store, UnreadableRows())
    for run_id, copies in ((first, 1), (last, 0)):
        await fail(store, [run_id])
        await history.remove(NOW + timedelta(days=1), lambda: True)
        assert run_id not in await listed(store)
        await maintain(store)
        assert await copies_of_script(store) == copies
    assert not await rows(store)


async def test_a_run_with_a_damaged_revision_waits_and_can_be_cancelled(store: Store) -> None:
    (run_id,) = await queue(store, task=LONG)
    (revision,) = await rows(store, REVISIONS_PREFIX)
    await store.txn(Txn(success=(Put(revision.key, b'{"command": ["other"]}'),)))
    async with dispatching(store) as dispatcher:
        assert (
            await (await FakeExecutor.connect(dispatcher, runtime="container")).work()
        ).assignments == ()
    storage = storage_of(store)
    assert "is damaged: delete that key" in (await storage.get(run_id)).status.reason
    run = await storage.update(RunUpdate(run_id, partial(cancel, user="ada", now=NOW)))
    assert run.status.state == "CANCELLED"


class RunCountingStore(DelegatingStore):
    """Counts the values of runs that are read."""

    runs_read = 0

    async def range(self, request: RangeRequest) -> RangeResult:
        return self._count(await super().range(request))

    async def txn(self, txn: Txn) -> TxnResult:
        response = await super().txn(txn)
        for result in response.results:
            if isinstance(result, RangeResult):
                self._count(result)
        return response

    def _count(self, result: RangeResult) -> RangeResult:
        self.runs_read += sum(bool(row.value) for row in result.kvs)
        return result


async def test_a_list_by_job_or_state_reads_only_candidates(store: Store) -> None:
    """It read all runs of all jobs."""
    rare, common = await queue(store, 3, job="rare"), await queue(store, 700, job="a")
    await fail(store, [rare[0], *common[:400]])
    await storage_of(store).update(RunUpdate(common[400], partial(cancel, user="ada", now=NOW)))
    for filters, expected in (
        ({"job": "rare"}, rare),
        ({"job": "rare", "state": "FAILED"}, rare[:1]),
        ({"job": "rare", "state": "PENDING"}, rare[1:]),
        ({"state": "CANCELLED"}, [common[400]]),
        ({"job": "a", "state": "CANCELLED"}, [common[400]]),
        ({"job": "absent/a"}, []),
    ):
        counting = RunCountingStore(store)
        assert await listed(counting, **filters) == expected
        assert counting.runs_read <= 3, filters
    assert await listed(store, job="a") == common
    assert await listed(store, state="FAILED") == [rare[0], *common[:400]]
    assert await listed(store, state="PENDING") == [*rare[1:], *common[401:]]


async def test_runs_of_an_older_release_are_listed_at_once_and_converted_later(
    store: Store,
) -> None:
    finished = [await write_as_older_release(store) for _ in range(45)]
    waiting = await write_as_older_release(store, is_finished=False)
    await store.txn(Txn(success=(Put(FINISHED_RUNS.prefix() + b"1/a", b"damaged"),)))
    for is_complete, copies in ((False, 46), (True, 2)):
        assert await is_index_complete(store) == is_complete
        assert await copies_of_script(store) == copies
        assert await listed(store, job="a") == [*finished, waiting]
        assert await listed(store, state="FAILED") == finished
        assert (await storage_of(store).get(finished[0])).spec.task == LONG
        await maintain(store)


async def test_the_index_is_repaired_after_an_older_release_replaced_a_run(store: Store) -> None:
    """The numbers of runs and of entries are still equal then."""
    expired, kept = await queue(store, 2, task=LONG)
    await fail(store, [expired, kept])
    await store.txn(Txn(success=(Delete(KeyRange(FINISHED_RUNS.prefix() + expired.encode())),)))
    added = await write_as_older_release(store)
    assert await listed(store, job="a") == [kept, added]
    await maintain(store)
    assert await is_index_complete(store)
    assert not any(expired.encode() in row.key for row in await rows(store, INDEX_PREFIX))


async def test_a_run_that_continues_after_a_restore_keeps_its_revision(store: Store) -> None:
    (run_id,) = await queue(store, task=LONG)
    async with dispatching(store) as dispatcher:
        await (await FakeExecutor.connect(dispatcher, runtime="container")).work(wait_s=20)
    later = await RowCollector().read_store(store)
    plan = plan_recovery(Rollback(restored={}, later=later, is_complete=True, now=NOW))
    async with embedded() as restored:
        await apply_plan(plan, restored.txn)
        assert await is_index_complete(restored)
        await maintain(restored)
        assert (await storage_of(restored).get(run_id)).spec.task == LONG
