"""The search for stuck runs."""

from tests.support.cost import longest_stall
from tests.support.jobs.executors import catch_up, dispatching
from tests.support.jobs.queued_runs import queue
from tests.support.store.backends import embedded

from decube.jobs.problems import find_candidates


async def test_other_tasks_run_during_the_search() -> None:
    """It blocked the server while it visited all pending runs."""
    async with embedded() as store:
        async with dispatching(store) as dispatcher:
            await queue(store, 2000)
            await catch_up(store, dispatcher)
        assert await longest_stall(lambda: find_candidates(dispatcher.runs)) < 0.7
