"""The leader's runner, with a kind of operation whose steps the test controls."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, override

import pytest
from msgspec.structs import replace
from tests.support.store.backends import embedded

from decube.applications.deployments.leader import DeploymentSteps
from decube.kit.clock import ManualClock
from decube.kit.errors import Conflict, NotFound, Unavailable
from decube.kit.tasks import cancel_and_wait
from decube.operations.records import OperationRecords
from decube.operations.runner import HISTORY_MAX, OperationRunner
from decube.operations.steps import OperationSteps, RunningOperation, Transfer
from decube.operations.types import ATTEMPTS_MAX, Operation
from decube.store.table import Table
from decube.store.types import Put, Txn

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

_WAIT_S_MAX = 20.0


class Sweep(Operation, frozen=True, kw_only=True, tag=True):
    failure: str = ""


SWEEPS = Table(b"/sweeps/", Sweep, "sweeps")


class SweepSteps(OperationSteps[Sweep]):
    def __init__(self) -> None:
        self.started = asyncio.Queue[RunningOperation[Sweep]]()
        self.stopped = asyncio.Queue[str]()
        self.may_end = defaultdict[str, asyncio.Event](asyncio.Event)

    @override
    async def run(self, running: RunningOperation[Sweep]) -> Sweep:
        await running.save(step="sweeping", done_items=1, total_items=2)
        self.started.put_nowait(running)
        try:
            await self.may_end[running.record.id].wait()
        finally:
            self.stopped.put_nowait(running.record.id)
        if running.record.failure:
            raise Unavailable(running.record.failure)
        return replace(running.record, phase="Succeeded")


class Cluster:
    def __init__(self, records: OperationRecords[Sweep], clock: ManualClock) -> None:
        self.records, self.clock = records, clock

    @asynccontextmanager
    async def term(self, kind: type[SweepSteps] = SweepSteps) -> AsyncIterator[SweepSteps]:
        steps = kind()
        task = asyncio.create_task(OperationRunner(self.records, steps).run())
        try:
            async with asyncio.timeout(_WAIT_S_MAX):
                yield steps
            assert not task.done()
        finally:
            await cancel_and_wait(task)

    async def request(self, namespace: str = "shop", failure: str = "") -> Sweep:
        await self.clock.advance(0.001)
        sweep = Sweep(**self.records.new_fields("alice", namespace), failure=failure)
        await self.records.create(sweep)
        return sweep

    async def read(self, sweep: Sweep) -> Sweep:
        current = await self.records.get(sweep.namespace, sweep.id)
        assert current is not None
        return current

    async def wait_until(self, sweep: Sweep, holds: Callable[[Sweep], object]) -> Sweep:
        while not holds(current := await self.read(sweep)):
            await self.records.wait_for_change(current, _WAIT_S_MAX)
        return current

    async def result(self, sweep: Sweep) -> Sweep:
        return await self.wait_until(sweep, lambda current: not current.is_active)


@pytest.fixture
async def cluster() -> AsyncIterator[Cluster]:
    async with embedded() as store:
        clock = ManualClock()
        yield Cluster(OperationRecords(store, clock, SWEEPS), clock)


@pytest.mark.parametrize("namespace", ["shop", ""])
async def test_an_operation_shows_progress_and_succeeds(cluster: Cluster, namespace: str) -> None:
    async with cluster.term() as steps:
        sweep = await cluster.request(namespace)
        await steps.started.get()
        (status,) = await cluster.records.statuses(namespace, sweep.id)
        assert (status.kind, status.user, status.phase) == ("sweep", "alice", "Running")
        assert (status.step, status.done, status.total) == ("sweeping", 1, 2)
        steps.may_end[sweep.id].set()
        ended = await cluster.result(sweep)
    assert (ended.phase, ended.finished_at) == ("Succeeded", cluster.clock.now())


async def test_an_error_of_a_step_is_the_result(cluster: Cluster) -> None:
    async with cluster.term() as steps:
        sweep = await cluster.request(failure="the broom is gone")
        steps.may_end[sweep.id].set()
        ended = await cluster.result(sweep)
    assert (ended.phase, ended.errors) == ("Failed", ("the broom is gone",))


class RolloutSteps(SweepSteps):
    running_max = 4
    has_room = DeploymentSteps.has_room  # type: ignore[assignment]

    @override
    def locks(self, operation: Sweep) -> set[str]:
        return {operation.id}


async def test_each_namespace_keeps_a_share_of_the_deployments(cluster: Cluster) -> None:
    """Ten teams took all slots of the leader."""
    for namespace in "aaaabbbbccccddddee":
        await cluster.request(namespace)
    async with cluster.term(RolloutSteps) as steps:
        started = [(await steps.started.get()).record.namespace for _ in range(6)]
        await cluster.request("late")
        assert (await steps.started.get()).record.namespace == "late"
    assert sorted(started) == list("aabcde")


async def test_operations_of_one_namespace_wait_for_each_other(cluster: Cluster) -> None:
    first, second, other = [await cluster.request(name) for name in ("shop", "shop", "blog")]
    async with cluster.term() as steps:
        started = {(await steps.started.get()).record.id for _ in range(2)}
        assert started == {first.id, other.id}
        assert (await cluster.read(second)).phase == "Pending"
        steps.may_end[first.id].set()
        assert (await steps.started.get()).record.id == second.id


async def test_a_cancellation_stops_the_steps_and_names_its_user(cluster: Cluster) -> None:
    async with cluster.term() as steps:
        sweep = await cluster.request()
        await steps.started.get()
        cancelled = await cluster.records.cancel(sweep, "bob")
        assert await steps.stopped.get() == sweep.id
    assert await cluster.read(sweep) == cancelled
    # Servers of 0.7.0 take a row with any other phase for damaged.
    assert cancelled.phase == "Failed"
    assert (cancelled.status().phase, cancelled.errors) == ("Cancelled", ("bob has cancelled it",))
    with pytest.raises(Conflict, match="already ended"):
        await cluster.records.cancel(sweep, "bob")


async def test_each_new_leader_resumes_up_to_a_limit(cluster: Cluster) -> None:
    sweep = await cluster.request()
    for attempt in range(1, ATTEMPTS_MAX + 1):
        async with cluster.term() as steps:
            assert (await steps.started.get()).record.attempts == attempt
    async with cluster.term() as steps:
        ended = await cluster.result(sweep)
    assert (ended.phase, ended.errors) == ("Failed", ("it was interrupted: start it again",))
    assert steps.started.empty()


async def test_a_deposed_leader_stores_nothing(cluster: Cluster) -> None:
    sweep = await cluster.request()
    async with cluster.term() as deposed:
        earlier = await deposed.started.get()
        async with cluster.term() as steps:
            await steps.started.get()
            with pytest.raises(NotFound):
                await earlier.save(step="too late")
            assert (await cluster.read(sweep)).step == "sweeping"


async def test_a_row_from_an_old_snapshot_is_not_resumed(cluster: Cluster) -> None:
    sweep = await cluster.request()
    await cluster.clock.advance(3600)
    async with cluster.term() as steps:
        assert (await cluster.result(sweep)).phase == "Failed"
    assert steps.started.empty()


async def test_a_transfer_is_sampled_with_the_start_of_its_stall(cluster: Cluster) -> None:
    async with cluster.term() as steps:
        sweep = await cluster.request()
        running = await steps.started.get()
        running.measure = lambda: Transfer(5, 10, "the bucket does not respond")
        await cluster.clock.advance(2)
        stalled = await cluster.wait_until(sweep, lambda current: current.stall)
    assert (stalled.done_bytes, stalled.stalled_at) == (5, cluster.clock.now())


async def test_a_damaged_row_stops_only_its_own_operation_and_stays(cluster: Cluster) -> None:
    async with cluster.term() as steps:
        sweep = await cluster.request()
        await steps.started.get()
        row = SWEEPS.row(cluster.records.name_of(sweep))
        await cluster.records.store.txn(Txn(success=(Put(row.key, b"{"),)))
        following = await cluster.request()
        assert (await steps.started.get()).record.id == following.id
    assert await row.exists(cluster.records.store)


async def test_only_the_newest_ended_operations_stay_even_if_all_are_cancelled(
    cluster: Cluster,
) -> None:
    records = cluster.records
    elsewhere = await records.cancel(await cluster.request("blog"), "bob")
    history = [await records.cancel(await cluster.request(""), "bob") for _ in range(HISTORY_MAX)]
    async with cluster.term() as steps:
        latest = await cluster.request("")
        await steps.started.get()
        await records.cancel(latest, "bob")
        await records.wait_for_change(history[0], _WAIT_S_MAX)
    kept = {sweep.id for sweep in await records.operations()}
    assert kept == {sweep.id for sweep in (latest, *history[1:], elsewhere)}
