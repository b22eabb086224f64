"""Dispatch costs no more than the runs that it concerns, however many others there are."""

from __future__ import annotations

import asyncio
from collections import Counter
from typing import TYPE_CHECKING

import pytest
from tests.support.cost import calls_on_loop
from tests.support.jobs.executors import FakeExecutor, catch_up, dispatching
from tests.support.jobs.queued_runs import queue, queue_each
from tests.support.store.backends import embedded

from decube.jobs.definitions.service import DefinitionService
from decube.jobs.runs.dispatch.fair_queue import FairQueue, QueuePosition, RunConstraints
from decube.jobs.runs.dispatch.long_poll import LongPoll, LongPolls
from decube.jobs.runs.storage import RunStorage, RunUpdate
from decube.jobs.runs.transactions import BATCH_MAX
from decube.jobs.runs.types import Run, RunSpec
from decube.jobs.types import JobSpec, Task
from decube.objects.codec import UnreadableRows

if TYPE_CHECKING:
    from collections.abc import Callable


@pytest.mark.parametrize(
    "limits_of", [lambda _: {"job/a": 1000}, lambda number: {f"job/{number}": 1}]
)
async def test_a_poll_is_linear_in_its_runs(limits_of: Callable[[int], dict[str, int]]) -> None:
    """Each run searched all slots of its limit, and all lanes."""

    async def calls(count: int) -> int:
        async with embedded() as store:
            # The caches stop before the count, which would include their events only sometimes.
            async with dispatching(store) as dispatcher:
                executor = await FakeExecutor.connect(dispatcher, capacity=count)
                specs = [RunSpec(job="a", limits=limits_of(number)) for number in range(count)]
                await queue_each(store, specs)
                await catch_up(store, dispatcher)

            async def poll() -> None:
                assert len((await executor.work(count, wait_s=20)).assignments) == count

            return await calls_on_loop(poll)

    assert await calls(100) < 6 * await calls(20)


@pytest.mark.parametrize("labels", [{}, {"gpu": "yes"}])
async def test_a_poll_ignores_how_many_users_wait_for_the_same(labels: dict[str, str]) -> None:
    """Each poll visited every user who waited for a missing executor or a full limit."""
    runs, constraints = FairQueue(), RunConstraints((("gpu", "yes"),), (("job/a", 1),))
    for number in range(500):
        runs.add(str(number), QueuePosition(constraints, 50, f"u{number}"))

    async def poll() -> None:
        assert not list(runs.take(labels, 1, lambda _: False))

    assert await calls_on_loop(poll) < 100


async def test_a_run_looks_only_at_the_idle_executors_with_its_labels() -> None:
    """Each waiting lane was compared with each idle executor, whenever a poll ended."""
    polls = LongPolls()
    idle = [LongPoll({"os": "linux", "id": str(number)}, "", free=1) for number in range(500)]
    for poll in idle:
        polls.mark_idle(poll)

    async def wake() -> None:
        polls.wake((("os", "linux"), ("gpu", "yes")))
        polls.wake((("os", "linux"), ("id", "499")))

    assert await calls_on_loop(wake) < 100
    assert [poll for poll in idle if poll.woken.is_set()] == idle[-1:]


async def test_similar_runs_share_the_search_for_an_executor() -> None:
    """A list compared each pending run with each executor."""
    async with embedded() as store, dispatching(store) as dispatcher:
        for number in range(30):
            await FakeExecutor.connect(dispatcher, f"e{number}")
        (run_id,) = await queue(store, task=Task(requires={"gpu": "yes"}))
        await dispatcher.sessions.cache.wait_until((await store.status()).revision)
        run = await RunStorage(store, UnreadableRows()).get(run_id)

        async def explain() -> None:
            assert "gpu=yes" in dispatcher.with_pending_reason(run).status.reason

        await explain()
        assert await calls_on_loop(explain) < 100


async def test_a_large_update_prepares_one_batch_at_a_time() -> None:
    """Nothing else ran while the reports on 10,000 runs were applied."""
    async with embedded() as store:
        storage, events = RunStorage(store, UnreadableRows()), []
        storage.on_change = lambda _old, _new: events.append("stored")

        def apply(run: Run) -> Run:
            events.append("applied")
            return Run(run.metadata, RunSpec(job="b"))

        run_ids = await queue(store, BATCH_MAX + 1)
        await storage.update_all([(RunUpdate(run_id, apply), None) for run_id in run_ids])
        assert events.index("stored") == BATCH_MAX


@pytest.mark.parametrize("labels", [{}, {"gpu": "yes"}])
async def test_an_idle_poll_ignores_how_many_jobs_wait(labels: dict[str, str]) -> None:
    """Each poll checked the labels and limits of every waiting job that has `max_running`."""
    task = Task(requires={"gpu": "yes"})
    specs = [RunSpec(job="a", task=task, limits={f"job/{number}": 1}) for number in range(100)]
    async with embedded() as store:
        async with dispatching(store) as dispatcher:
            await queue_each(store, specs * 2)
            await catch_up(store, dispatcher)
        runs = dispatcher.queue
        runs.mark_idle(LongPoll(labels, "other", free=1))
        claims = runs.take(LongPoll(labels, "", free=200), 200)

        async def poll() -> None:
            assert not runs.take(LongPoll(labels, "", free=1), 1)
            runs.wake_for_queued_runs()

        assert await calls_on_loop(poll) < 100
        for claim in claims:
            runs.release(claim)
        assert len(runs.take(LongPoll(task.requires, "", free=200), 200)) == 100


async def test_a_start_queues_runs_in_batches_and_polls_wait_for_the_last() -> None:
    """Nothing else ran while all pending runs were queued."""
    async with embedded() as store:
        await queue(store, 2000)
        (urgent,) = await queue(store, priority=90)
        async with dispatching(store) as dispatcher, asyncio.timeout(20):
            runs = dispatcher.queue
            while not runs:  # noqa: ASYNC110 - looks at each iteration of the loop
                await asyncio.sleep(0)
            assert len(runs) < 2000
            await runs.wait_until_requeued()
            assert runs.take(LongPoll({}, "", free=1), 1)[0].run_id == urgent


async def test_the_queue_forgets_free_limits_deleted_jobs_and_idle_sessions() -> None:
    """Their names stayed in its counters, those of sessions on all servers but the leader."""
    async with embedded() as store, dispatching(store) as dispatcher:
        await DefinitionService(store, UnreadableRows()).create("a", JobSpec(command=("a",)), {})
        for job in ("a", "deleted", "active"):
            executor = await FakeExecutor.connect(dispatcher, job)
            await queue(store, job=job, limits={f"job/{job}": 1})
            (assignment,) = (await executor.work(wait_s=20)).assignments
            if job != "active":
                await executor.report(assignment, "SUCCEEDED", 0)
        await catch_up(store, dispatcher)
        streak = dispatcher.queue._short_streaks["a"]
        dispatcher.forget()
        assert list(dispatcher.queue._taken) == ["job/active"]
        assert list(dispatcher.queue._sessions) == [executor.session]
        assert dispatcher.queue._short_streaks == Counter(a=streak)
