"""Runs reach executors once, also with several servers."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import pytest
from tests.support.effort import EFFORT
from tests.support.jobs.executors import FakeExecutor, catch_up, dispatching, reports_of
from tests.support.jobs.queued_runs import queue

from decube.jobs.protocol import AttemptId, Work
from decube.jobs.runs.states import cancel
from decube.jobs.runs.storage import RunStorage, RunUpdate
from decube.jobs.types import Task
from decube.kit.clock import SystemClock
from decube.kit.errors import AlreadyExists, Conflict
from decube.objects.codec import UnreadableRows
from decube.store.embedded import EmbeddedOptions, EmbeddedStore

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.jobs.runs.types import Run
    from decube.store.types import Txn

COMPETED_RUNS = 5000
"""For each unit of TEST_EFFORT: 100,000 in `make test-slow`."""


@pytest.fixture
async def store() -> AsyncIterator[EmbeddedStore]:
    store = await EmbeddedStore.open(EmbeddedOptions())
    yield store
    await store.close()


async def test_a_waiting_executor_gets_a_run_at_once(store: EmbeddedStore) -> None:
    async with dispatching(store) as dispatcher:
        executor = await FakeExecutor.connect(dispatcher)
        waiting = asyncio.create_task(executor.work(wait_s=20))
        await asyncio.sleep(0)
        (run_id,) = await queue(store)
        (assignment,) = (await waiting).assignments
        assert (assignment.run, assignment.attempt) == (run_id, 1)
        assert await executor.report(assignment, "RUNNING") == "accepted"
        assert await executor.report(assignment, "SUCCEEDED", 0) == "accepted"
        assert await executor.report(assignment, "SUCCEEDED", 0) == "accepted"
        assert await executor.report(assignment, "FAILED", 1) == "stale"
        run = await RunStorage(store, UnreadableRows()).get(run_id)
        assert (run.status.state, run.status.exit_code) == ("SUCCEEDED", 0)
        await dispatcher.runs.wait_until((await store.status()).revision)
        assert len(dispatcher.runs) == 0


async def test_idle_executors_share_the_runs(store: EmbeddedStore) -> None:
    """The first one got all that it had room for."""
    async with dispatching(store) as dispatcher:
        executors = [await FakeExecutor.connect(dispatcher, f"e{n}") for n in range(4)]
        works = [asyncio.create_task(executor.work(free=8, wait_s=20)) for executor in executors]
        await asyncio.sleep(0)
        await queue(store, 8)
        assert [len((await work).assignments) for work in works] == [2, 2, 2, 2]


async def test_one_short_run_does_not_pack_the_next_ones(store: EmbeddedStore) -> None:
    """After a quick failure, 40 long runs went to 4 of 300 executors."""
    async with dispatching(store) as dispatcher:
        executors = [await FakeExecutor.connect(dispatcher, f"e{n}") for n in range(4)]
        await queue(store)
        (failed,) = (await executors[0].work(wait_s=20)).assignments
        await executors[0].report(failed, "FAILED", 1)
        works = [asyncio.create_task(executor.work(free=8, wait_s=20)) for executor in executors]
        await asyncio.sleep(0)
        await queue(store, 4)
        assert [len((await work).assignments) for work in works] == [1, 1, 1, 1]


async def test_a_newer_request_ends_the_one_that_waits(store: EmbeddedStore) -> None:
    """A stopping executor had to wait for its last request, which could still get runs."""
    async with dispatching(store) as dispatcher:
        executor = await FakeExecutor.connect(dispatcher)
        waiting = asyncio.create_task(executor.work(wait_s=20))
        await asyncio.sleep(0)
        assert await executor.work(free=0) == Work()
        async with asyncio.timeout(10):
            assert await waiting == Work()
        (run_id,) = await queue(store)
        assert [assignment.run for assignment in (await executor.work(wait_s=20)).assignments] == [
            run_id
        ]


async def test_a_request_for_work_can_have_reports(store: EmbeddedStore) -> None:
    """Each batch of short jobs took two requests, which cost more than the runs."""
    async with dispatching(store) as dispatcher:
        executor = await FakeExecutor.connect(dispatcher)
        first, second = await queue(store, 2)
        (done,) = (await executor.work(free=1, wait_s=20)).assignments
        work = await executor.work(wait_s=20, reports=reports_of([done], "SUCCEEDED", 0))
        assert ([assignment.run for assignment in work.assignments], work.verdicts) == (
            [second],
            ("accepted",),
        )
        run = await RunStorage(store, UnreadableRows()).get(first)
        assert run.status.state == "SUCCEEDED"


async def test_a_stale_report_ends_the_wait_for_work(store: EmbeddedStore) -> None:
    async with dispatching(store) as dispatcher:
        executor = await FakeExecutor.connect(dispatcher)
        await queue(store)
        (done,) = (await executor.work(wait_s=20)).assignments
        assert await executor.report(done, "SUCCEEDED", 0) == "accepted"
        async with asyncio.timeout(10):
            work = await executor.work(wait_s=15, reports=reports_of([done], "FAILED", 1))
        assert work == Work(verdicts=("stale",))


@pytest.mark.effort
async def test_two_servers_assign_each_run_once(store: EmbeddedStore) -> None:
    """Octavius' controllers gave the same job to two executors."""
    ids = await queue(store, COMPETED_RUNS * EFFORT)
    pulled: list[str] = []
    async with dispatching(store) as first, dispatching(store) as second:
        executors = [
            await FakeExecutor.connect(server, f"e{n}")
            for n, server in enumerate((first, second) * 3)
        ]

        async def pull(executor: FakeExecutor) -> None:
            while len(pulled) < len(ids):
                assignments = (await executor.work(wait_s=0.1)).assignments
                pulled.extend(assignment.run for assignment in assignments)
                verdicts = await executor.report_all(assignments, "SUCCEEDED")
                assert set(verdicts) <= {"accepted"}

        await asyncio.gather(*map(pull, executors))
        assert sorted(pulled) == ids


async def test_a_limit_holds_for_two_servers(store: EmbeddedStore) -> None:
    ids = await queue(store, 20, limits={"job/a": 3})
    async with dispatching(store) as first, dispatching(store) as second:
        executors = [
            await FakeExecutor.connect(server, f"e{n}") for n, server in enumerate((first, second))
        ]
        done: set[str] = set()
        running: list[tuple[FakeExecutor, object]] = []
        while len(done) < len(ids):
            for found, executor in zip(
                await asyncio.gather(*(executor.work(wait_s=0.01) for executor in executors)),
                executors,
                strict=True,
            ):
                running += [(executor, assignment) for assignment in found.assignments]
                # Without a report, an assignment is sent again after 5 seconds.
                await executor.report_all(found.assignments, "RUNNING")
            assert len(running) <= 3
            if running:
                executor, assignment = running.pop()
                assert await executor.report(assignment, "SUCCEEDED", 0) == "accepted"  # type: ignore[arg-type]
                done.add(assignment.run)  # type: ignore[attr-defined]


async def test_the_runs_of_a_lost_executor_start_again_elsewhere(store: EmbeddedStore) -> None:
    async with dispatching(store) as dispatcher:
        first = await FakeExecutor.connect(dispatcher, "e1")
        await queue(store, task=Task(command=("true",), on_lost="retry"))
        (lost,) = (await first.work(wait_s=5)).assignments
        await catch_up(store, dispatcher)
        await dispatcher.handle_lost_executors()
        second = await FakeExecutor.connect(dispatcher, "e2")
        assert (await second.work()).assignments == ()
        await dispatcher.sessions.end("e1", first.session)
        await catch_up(store, dispatcher)
        await dispatcher.handle_lost_executors()
        (again,) = (await second.work(wait_s=5)).assignments
        assert (again.run, again.attempt) == (lost.run, 2)
        with pytest.raises(Conflict) as rejected:
            await first.report(lost, "SUCCEEDED", 0)
        assert rejected.value.details["reason"] == "session_over"


async def test_a_restarted_executor_keeps_what_still_runs(store: EmbeddedStore) -> None:
    async with dispatching(store) as dispatcher:
        executor = await FakeExecutor.connect(dispatcher)
        await queue(store, 2, task=Task(command=("true",), on_lost="retry"))
        kept, left = (await executor.work(wait_s=5)).assignments
        with pytest.raises(AlreadyExists):
            await FakeExecutor.connect(dispatcher, instance="another machine")
        resumed = (AttemptId(kept.run, 1), AttemptId(left.run, 7))
        back = await FakeExecutor.connect(dispatcher, resumed=resumed)
        assert await back.report(kept, "SUCCEEDED", 0) == "accepted"
        await catch_up(store, dispatcher)
        await dispatcher.handle_lost_executors()
        (again,) = (await back.work(wait_s=5)).assignments
        assert (again.run, again.attempt) == (left.run, 2)


async def test_an_executor_registers_while_its_previous_session_expires(
    store: EmbeddedStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with dispatching(store) as dispatcher:
        first = await FakeExecutor.connect(dispatcher)
        commit = store.txn

        async def expire_afterwards(txn: Txn) -> object:
            monkeypatch.undo()
            result = await commit(txn)
            await dispatcher.sessions.end(first.name, first.session)
            return result

        monkeypatch.setattr(store, "txn", expire_afterwards)
        back = await FakeExecutor.connect(dispatcher)
        assert store.txn == commit
        await queue(store)
        assert (await back.work(wait_s=5)).assignments


async def test_a_cancelled_run_is_stopped_at_once(store: EmbeddedStore) -> None:
    async with dispatching(store) as dispatcher:
        executor = await FakeExecutor.connect(dispatcher)
        (run_id,) = await queue(store)
        await executor.work(wait_s=5)
        waiting = asyncio.create_task(executor.work(wait_s=20))
        rows = RunStorage(store, UnreadableRows())
        await rows.update(RunUpdate(run_id, lambda run: cancel(run, "ada", SystemClock().now())))
        (stop,) = (await waiting).stop
        assert (stop.run, stop.reason) == (run_id, "cancelled")


async def test_only_executors_with_the_labels_get_a_run(store: EmbeddedStore) -> None:
    async with dispatching(store) as dispatcher:
        plain = await FakeExecutor.connect(dispatcher, "plain")
        special = await FakeExecutor.connect(dispatcher, "special", labels={"gpu": "yes"})
        works = [
            asyncio.create_task(executor.work(wait_s=wait))
            for executor, wait in ((plain, 0.3), (special, 20))
        ]
        await asyncio.sleep(0)
        await queue(store, task=Task(command=("true",), requires={"gpu": "yes"}))
        assert len((await works[1]).assignments) == 1
        assert (await works[0]).assignments == ()


async def test_a_run_that_is_cancelled_during_its_assignment_delays_no_other(
    store: EmbeddedStore,
) -> None:
    """The executor slept until the end of its poll, although the next run was waiting."""
    first, second = await queue(store, 2, limits={"job/a": 1})

    async def cancel_first(run: Run) -> dict[str, str]:
        if run.metadata.name == first:
            update = RunUpdate(first, lambda run: cancel(run, "ada", SystemClock().now()))
            await RunStorage(store, UnreadableRows()).update(update)
            await dispatcher.queue.wait_until_finished(first)
        return {}

    async with dispatching(store, lambda: cancel_first) as dispatcher, asyncio.timeout(5):
        executor = await FakeExecutor.connect(dispatcher)
        (assignment,) = (await executor.work(wait_s=20)).assignments
        assert assignment.run == second
