"""Only the executor of an attempt may write its log."""

from tests.support.jobs.executors import FakeExecutor, catch_up, dispatching
from tests.support.jobs.queued_runs import queue
from tests.support.store.round_trips import counting_round_trips

from decube.jobs.logs.run_lookup import StoredRunLookup
from decube.jobs.runs.storage import RunStorage
from decube.objects.codec import UnreadableRows


async def test_the_cache_confirms_an_executor_and_only_the_store_denies_one() -> None:
    """The first line of each log waited for a read of its run."""
    async with counting_round_trips() as store, dispatching(store) as dispatcher:
        (run_id,) = await queue(store)
        await (await FakeExecutor.connect(dispatcher, "e1")).work(wait_s=10)
        await catch_up(store, dispatcher)
        lookup = StoredRunLookup(RunStorage(store, UnreadableRows()), dispatcher.runs)
        for attempt, executor in ((1, "e2"), (2, "e1")):
            with store.at_most(1):
                assert await lookup.is_assigned(run_id, 1, "e1")
                assert not await lookup.is_assigned(run_id, attempt, executor)
