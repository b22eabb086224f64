"""Executors and servers that fail, and servers whose copy of the runs is old."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import pytest
from tests.support.jobs.executors import FakeExecutor, catch_up, dispatching, outdated
from tests.support.jobs.queued_runs import queue, queue_each

from decube.jobs.definitions.secrets import KeyMissing
from decube.jobs.protocol import AttemptId, Registration
from decube.jobs.runs.dispatch.long_poll import LongPoll
from decube.jobs.runs.storage import RunStorage
from decube.jobs.runs.types import Run, RunSpec, RunStatus
from decube.jobs.types import Task
from decube.kit.errors import Conflict, Unavailable
from decube.kit.tasks import cancel_and_wait
from decube.model.metadata import NOT_STORED
from decube.objects.codec import UnreadableRows
from decube.store.embedded import EmbeddedOptions, EmbeddedStore
from decube.store.types import Delete, KeyRange, Put, RangeRequest, Txn
from decube.store.wrappers import DelegatingStore

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.store.types import TxnResult


@pytest.fixture
async def store() -> AsyncIterator[EmbeddedStore]:
    store = await EmbeddedStore.open(EmbeddedOptions())
    yield store
    await store.close()


class BusyStore(DelegatingStore):
    """A store in which another client changes a run before each transaction."""

    run_id = ""

    async def txn(self, request: Txn) -> TxnResult:
        if self.run_id:
            key = f"/decube/runs/{self.run_id}".encode()
            (row,) = (await self._store.range(RangeRequest(range=KeyRange(key)))).kvs
            await self._store.txn(Txn(success=(Put(key, row.value),)))
        return await super().txn(request)


async def status_of(store: EmbeddedStore, run_id: str) -> RunStatus:
    return (await RunStorage(store, UnreadableRows()).get(run_id)).status


async def test_an_assignment_that_cannot_be_resent_holds_up_no_other(store: EmbeddedStore) -> None:
    """A server without the key of its secrets failed each poll of the executor."""
    (secret,) = await queue(store)

    async def without_key(run: Run) -> dict[str, str]:
        if run.metadata.name == secret:
            raise KeyMissing("this server lacks the key")
        return {}

    async with dispatching(store) as first, dispatching(store, lambda: without_key) as second:
        executor = await FakeExecutor.connect(first)
        await executor.work(wait_s=20)
        (other,) = await queue(store)
        await catch_up(store, second)
        work = await FakeExecutor(second, executor.name, executor.session).work(wait_s=20)
        assert [assignment.run for assignment in work.assignments] == [other]


async def test_a_session_that_is_over_gets_no_runs(store: EmbeddedStore) -> None:
    """A run was given to an executor that had gone while it waited, and counted as lost."""
    async with dispatching(store) as dispatcher:
        gone = await FakeExecutor.connect(dispatcher, "gone")
        waiting = asyncio.create_task(gone.work(wait_s=20))
        await asyncio.sleep(0)
        await dispatcher.sessions.end("gone", gone.session)
        (run_id,) = await queue(store, task=Task(command=("true",), on_lost="fail"))
        with pytest.raises(Conflict, match="the session of executor gone is over"):
            await waiting
        assert (await status_of(store, run_id)).attempt == 0
        other = await FakeExecutor.connect(dispatcher, "other")
        (assignment,) = (await other.work(wait_s=20)).assignments
        assert (assignment.run, assignment.attempt) == (run_id, 1)


async def test_a_shutdown_requeues_a_run_that_the_cache_does_not_know_yet(
    store: EmbeddedStore,
) -> None:
    """It stayed assigned to a session that had ended."""
    lagging = await outdated(store)
    async with dispatching(store) as dispatcher:
        executor = await FakeExecutor.connect(dispatcher)
        (run_id,) = await queue(store)
        await executor.work(wait_s=20)
    ending = asyncio.create_task(lagging.end(executor.name, executor.session))
    await asyncio.wait([ending], timeout=0.1)
    catching_up = asyncio.create_task(lagging.runs.run())
    await ending
    await cancel_and_wait(catching_up)
    assert (await status_of(store, run_id)).state == "PENDING"


async def test_runs_are_not_lost_while_their_executor_registers_again(
    store: EmbeddedStore,
) -> None:
    """They started elsewhere while they still ran, if a server failed during the registration."""
    async with dispatching(store) as dispatcher:
        executor = await FakeExecutor.connect(dispatcher)
        (run_id,) = await queue(store)
        (assignment,) = (await executor.work(wait_s=20)).assignments
        resumed = (AttemptId(run_id, assignment.attempt),)
        # What remains of a registration whose server was killed.
        await dispatcher.sessions.open("e1", Registration(instance="e1", resumed=resumed), 30)
        await catch_up(store, dispatcher)
        await dispatcher.handle_lost_executors()
        assert (await status_of(store, run_id)).state == "ASSIGNED"
        back = await FakeExecutor.connect(dispatcher, resumed=resumed)
        assert await back.report(assignment, "SUCCEEDED", 0) == "accepted"


async def test_a_finished_run_does_not_start_again_at_a_server_with_an_old_copy(
    store: EmbeddedStore,
) -> None:
    """An executor that changed servers got the assignment of a finished run again."""
    async with dispatching(store) as dispatcher:
        executor = await FakeExecutor.connect(dispatcher)
        await queue(store)
        (assignment,) = (await executor.work(wait_s=20)).assignments
        moved = FakeExecutor(await outdated(store), "e1", executor.session)
        assert await executor.report(assignment, "SUCCEEDED", 0) == "accepted"
        assert (await moved.work()).assignments == ()


async def test_a_full_executor_does_not_take_the_turn_of_others(store: EmbeddedStore) -> None:
    """A run waited for seconds, because only an executor without a free place was woken."""
    async with dispatching(store) as dispatcher:
        full = await FakeExecutor.connect(dispatcher, "full")
        free = await FakeExecutor.connect(dispatcher, "free")
        works = [
            asyncio.create_task(full.work(free=0, wait_s=10)),
            asyncio.create_task(free.work(wait_s=15)),
        ]
        await asyncio.sleep(0)
        await queue(store)
        done, left = await asyncio.wait(works, return_when=asyncio.FIRST_COMPLETED)
        assert done == {works[1]}
        for work in left:
            work.cancel()


async def test_a_run_does_not_wait_for_the_executor_that_took_another_one(
    store: EmbeddedStore,
) -> None:
    """It waited until one of the idle executors asked again."""
    async with dispatching(store) as dispatcher:
        special = {"gpu": "yes"}
        executors = [
            await FakeExecutor.connect(dispatcher, "special", labels=special),
            await FakeExecutor.connect(dispatcher, "plain"),
            await FakeExecutor.connect(dispatcher, "also-special", labels=special),
        ]
        works = [asyncio.create_task(executor.work(free=1, wait_s=40)) for executor in executors]
        await asyncio.sleep(0)
        # The special executor is woken for its run, and takes the more urgent one.
        task = Task(command=("true",), requires=special)
        await queue_each(store, [RunSpec(job="a", task=task), RunSpec(job="a", priority=90)])
        async with asyncio.timeout(10):
            assert [len((await works[index]).assignments) for index in (0, 2)] == [1, 1]
        works[1].cancel()


async def test_a_slot_that_another_server_took_does_not_hide_the_free_ones(
    store: EmbeddedStore,
) -> None:
    """This server tried the same slot again and again while others below the limit were free."""
    async with dispatching(store) as first, dispatching(store) as second:
        plain = await FakeExecutor.connect(first, "plain")
        special = await FakeExecutor.connect(second, "special", labels={"gpu": "yes"})
        task = Task(command=("true",), requires={"gpu": "yes"})
        await queue(store, task=task, limits={"job/a": 2})
        await queue(store, limits={"job/a": 2})
        await catch_up(store, second)
        (pick,) = second.queue.take(LongPoll({"gpu": "yes"}, "", 1), 1)
        assert len((await plain.work(wait_s=20)).assignments) == 1
        await catch_up(store, second)
        second.queue.release(pick)
        assert len((await special.work(wait_s=1)).assignments) == 1


async def test_a_run_waits_again_after_a_cancelled_request(store: EmbeddedStore) -> None:
    """It was missing in the queue of its server until that was restarted."""
    entered = asyncio.Event()

    async def environment(_: Run) -> dict[str, str]:
        if not entered.is_set():
            entered.set()
            await asyncio.Event().wait()
        return {}

    async with dispatching(store, lambda: environment) as dispatcher:
        executor = await FakeExecutor.connect(dispatcher)
        (run_id,) = await queue(store)
        asking = asyncio.create_task(executor.work(wait_s=20))
        await entered.wait()
        asking.cancel()
        await asyncio.gather(asking, return_exceptions=True)
        (assignment,) = (await executor.work(wait_s=1)).assignments
        assert assignment.run == run_id


async def test_an_executor_can_complete_the_log_of_a_finished_run_after_a_restart(
    store: EmbeddedStore,
) -> None:
    """It was told that the run belongs to others, and deleted the rest of the log."""
    async with dispatching(store) as dispatcher:
        executor = await FakeExecutor.connect(dispatcher)
        (run_id,) = await queue(store)
        (assignment,) = (await executor.work(wait_s=20)).assignments
        assert await executor.report(assignment, "SUCCEEDED", 0) == "accepted"
        registration = Registration(instance="e1", resumed=(AttemptId(run_id, 1),))
        session = await dispatcher.register("e1", registration)
        assert session.stop == ()
        back = FakeExecutor(dispatcher, "e1", session.session)
        assert await back.report(assignment, "SUCCEEDED", 0) == "accepted"
        assert await back.report(assignment, "FAILED", 1) == "stale"


async def test_a_slot_without_a_run_is_freed(store: EmbeddedStore) -> None:
    """After `etcdctl del` of a run, its slot stayed taken, and servers tried it all the time."""
    tries = 0

    async def environment(_: Run) -> dict[str, str]:
        nonlocal tries
        tries += 1
        return {}

    async with dispatching(store, lambda: environment) as dispatcher:
        executor = await FakeExecutor.connect(dispatcher)
        (deleted, waiting) = await queue(store, 2, limits={"job/a": 1})
        assert len((await executor.work(wait_s=20)).assignments) == 1
        await store.txn(Txn(success=(Delete(KeyRange(f"/decube/runs/{deleted}".encode())),)))
        tries = 0
        assert (await executor.work(wait_s=0.5)).assignments == ()
        assert 1 <= tries < 10
        await RunStorage(store, UnreadableRows()).free_slots()
        (assignment,) = (await executor.work(wait_s=20)).assignments
        assert assignment.run == waiting
        await RunStorage(store, UnreadableRows()).free_slots()
        assert (await status_of(store, waiting)).slots == ("job/a/0",)
        assert (await store.range(RangeRequest(range=KeyRange(b"/decube/run-slots/job/a/0")))).kvs


async def test_a_report_is_not_stale_because_the_run_is_busy(store: EmbeddedStore) -> None:
    """The executor stopped a job that was still its own."""
    busy = BusyStore(store)
    async with dispatching(busy) as dispatcher:
        executor = await FakeExecutor.connect(dispatcher)
        await queue(store)
        (assignment,) = (await executor.work(wait_s=20)).assignments
        busy.run_id = assignment.run
        with pytest.raises(Unavailable, match="changed by others"):
            await executor.report(assignment, "RUNNING")
        busy.run_id = ""
        assert await executor.report(assignment, "RUNNING") == "accepted"


async def test_an_executor_gets_runs_with_long_commands(store: EmbeddedStore) -> None:
    """Together they were larger than a transaction, and the executor got none."""
    async with dispatching(store) as dispatcher:
        executor = await FakeExecutor.connect(dispatcher)
        task = Task(command=("true", "x" * 30_000))
        await queue_each(store, [RunSpec(job="a", task=task)] * 30)
        await queue_each(store, [RunSpec(job="a", task=task)] * 30)
        await catch_up(store, dispatcher)
        assert len((await executor.work(wait_s=20)).assignments) == 60


async def test_an_executor_can_still_have_two_attempts_of_a_run(store: EmbeddedStore) -> None:
    """Its registration failed while the log of the first one was being uploaded."""
    async with dispatching(store) as dispatcher:
        executor = await FakeExecutor.connect(dispatcher)
        (run_id,) = await queue(store)
        (first,) = (await executor.work(wait_s=20)).assignments
        await executor.report(first, "PENDING")
        (second,) = (await executor.work(wait_s=20)).assignments
        assert (second.run, second.attempt) == (run_id, 2)
        resumed = tuple(AttemptId(run_id, attempt) for attempt in (2, 1))
        registration = Registration(instance="e1", capacity=9, resumed=resumed)
        session = await dispatcher.register("e1", registration)
        assert session.stop == (AttemptId(run_id, 1),)


async def test_a_run_starts_as_soon_as_its_secret_is_set(store: EmbeddedStore) -> None:
    """It started up to 30 seconds later."""
    values: dict[str, str] = {}

    async def environment(_: Run) -> dict[str, str]:
        if not values:
            raise Unavailable("the secret KEY has no value")
        return values

    async with dispatching(store, lambda: environment) as dispatcher:
        executor = await FakeExecutor.connect(dispatcher)
        before = dispatcher.runs.revision
        (run_id,) = await queue(store, job="report", secret_names=("KEY",))
        waiting = asyncio.create_task(executor.work(wait_s=15))
        async for changes in dispatcher.runs.watch(before):
            if any(change.after and change.after.view.status.is_blocked for change in changes):
                break
        values["KEY"] = "horse"
        await dispatcher.unblock("report")
        async with asyncio.timeout(10):
            (assignment,) = (await waiting).assignments
        assert (assignment.run, assignment.environment) == (run_id, values)
        assert not (await status_of(store, run_id)).is_blocked


async def test_a_run_that_has_just_finished_does_not_keep_its_schedule(
    store: EmbeddedStore,
) -> None:
    """A user got a 409 at once after the end, because the server's copy still had the run."""
    async with dispatching(store) as dispatcher:
        executor = await FakeExecutor.connect(dispatcher)
        (run_id,) = await queue(store, schedule="nightly")
        (assignment,) = (await executor.work(wait_s=20)).assignments
        late = await outdated(store)
        assert await late.unfinished("nightly", NOT_STORED) == [run_id]
        assert await executor.report(assignment, "SUCCEEDED", 0) == "accepted"
        assert await late.unfinished("nightly", NOT_STORED) == []
