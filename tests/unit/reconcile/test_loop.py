from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.waiting import WAIT_S_MAX, wait_until_asleep

from decube.kit.backoff import BackoffPolicy
from decube.kit.clock import ManualClock
from decube.kit.errors import Closed, Unavailable
from decube.reconcile.loop import ReconcileLoop

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

RETRIES = BackoffPolicy(initial_s=1.0, max_s=4.0, jitter=0.0)


class Reconciler:
    """Counts the calls for each key. The first calls fail with the given errors."""

    def __init__(self, *failures: BaseException) -> None:
        self.failures = list(failures)
        self.calls: list[str] = []
        self.running = 0
        self.running_most = 0
        self.may_continue = asyncio.Event()
        self.may_continue.set()

    async def reconcile(self, key: str) -> float | None:
        self.calls.append(key)
        self.running += 1
        self.running_most = max(self.running_most, self.running)
        await self.may_continue.wait()
        self.running -= 1
        if self.failures:
            raise self.failures.pop(0)
        return None

    async def wait_for_calls(self, count: int) -> None:
        async with asyncio.timeout(WAIT_S_MAX):
            while len(self.calls) < count:  # noqa: ASYNC110 - in the test's own loop
                await asyncio.sleep(0)


@asynccontextmanager
async def running(controller: ReconcileLoop[Any]) -> AsyncIterator[asyncio.Task[None]]:
    task = asyncio.create_task(controller.run())
    yield task
    task.cancel()
    await asyncio.wait([task])


@pytest.mark.parametrize(
    "failure", [Unavailable("the store is unavailable"), ValueError("a defect")]
)
async def test_a_failed_key_is_tried_again_later_without_blocking_others(
    failure: Exception,
) -> None:
    reconciler, clock = Reconciler(failure, failure), ManualClock()
    controller = ReconcileLoop("test", reconciler.reconcile, retries=RETRIES, clock=clock)
    async with running(controller):
        controller.add("a")
        await reconciler.wait_for_calls(1)
        controller.add("b")
        await reconciler.wait_for_calls(2)
        await wait_until_asleep(clock)
        await clock.advance(RETRIES.initial_s)
        await reconciler.wait_for_calls(4)
    assert sorted(reconciler.calls) == ["a", "a", "b", "b"]


async def test_a_key_is_reconciled_again_after_the_returned_delay() -> None:
    clock = ManualClock()
    times: list[float] = []

    async def record_time(_: str) -> float:
        times.append(clock.monotonic_s())
        return 10.0

    controller = ReconcileLoop("test", record_time, clock=clock)
    controller.add("a")
    async with running(controller):
        async with asyncio.timeout(WAIT_S_MAX):
            while len(times) < 3:
                await wait_until_asleep(clock)
                await clock.advance(1)
    assert times == [0, 10, 20]


async def test_two_workers_never_have_the_same_key() -> None:
    reconciler = Reconciler()
    reconciler.may_continue.clear()
    controller = ReconcileLoop("test", reconciler.reconcile, workers=3, clock=ManualClock())
    async with running(controller):
        for key in ("a", "b"):
            controller.add(key)
        await reconciler.wait_for_calls(2)
        for key in ("a", "b"):
            controller.add(key)
        assert reconciler.running_most == 2
        reconciler.may_continue.set()
        await reconciler.wait_for_calls(4)
    assert reconciler.running_most == 2


async def test_only_busy_workers_have_a_task() -> None:
    reconciler, tasks_before = Reconciler(), len(asyncio.all_tasks())
    reconciler.may_continue.clear()
    controller = ReconcileLoop("test", reconciler.reconcile, workers=3, clock=ManualClock())
    async with running(controller):
        await asyncio.sleep(0)
        assert len(asyncio.all_tasks()) == tasks_before + 1
        for key in "abcde":
            controller.add(key)
        await reconciler.wait_for_calls(3)
        assert controller.queue.depth() == 2
        reconciler.may_continue.set()
        await reconciler.wait_for_calls(5)
    assert reconciler.running_most == 3


@pytest.mark.parametrize("workers", [1, 3])
async def test_a_closed_store_ends_the_loop(workers: int) -> None:
    """With several workers, those without a key waited forever."""
    reconciler = Reconciler(Closed("the store is closed"))
    controller = ReconcileLoop("test", reconciler.reconcile, workers=workers, clock=ManualClock())
    controller.add("a")
    async with running(controller) as task:
        await asyncio.wait_for(task, WAIT_S_MAX)


async def test_other_tasks_run_between_keys_that_need_no_wait() -> None:
    """A function that only read a cache blocked the event loop until the queue was empty."""
    calls: list[int] = []

    async def reconcile(key: int) -> None:
        calls.append(key)

    controller = ReconcileLoop("test", reconcile, clock=ManualClock())
    for key in range(1_000):
        controller.add(key)
    async with running(controller):
        while not calls:  # noqa: ASYNC110 - in the test's own loop
            await asyncio.sleep(0)
        assert len(calls) < 10


async def test_a_cancelled_call_within_a_reconciliation_is_a_failure() -> None:
    """It ended the worker without a message, and its key was forgotten."""
    reconciler, clock = Reconciler(asyncio.CancelledError()), ManualClock()
    controller = ReconcileLoop("test", reconciler.reconcile, retries=RETRIES, clock=clock)
    controller.add("a")
    async with running(controller):
        await wait_until_asleep(clock)
        await clock.advance(RETRIES.initial_s)
        await reconciler.wait_for_calls(2)
