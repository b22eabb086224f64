"""Servers that compete for the same runs keep their order."""

from tests.support.cache_lag import LaggingStore
from tests.support.jobs.executors import FakeExecutor, catch_up, dispatching
from tests.support.jobs.queued_runs import queue
from tests.support.store.backends import embedded


async def test_a_server_that_loses_a_slot_keeps_the_order_of_runs() -> None:
    """It tried the slot with one run after the other, and each went to the end of the queue."""
    async with embedded() as store:
        run_ids = await queue(store, 5, limits={"job/a": 1})
        async with dispatching(store) as fast, dispatching(LaggingStore(store, 0.05)) as slow:
            winner = await FakeExecutor.connect(fast, "e1")
            loser = await FakeExecutor.connect(slow, "e2")
            (first,) = (await winner.work(wait_s=10)).assignments
            for _ in range(3):
                assert not (await loser.work()).assignments
            await winner.report(first, "SUCCEEDED", 0)
            await catch_up(store, slow)
            (second,) = (await loser.work(wait_s=10)).assignments
            assert [first.run, second.run] == run_ids[:2]
