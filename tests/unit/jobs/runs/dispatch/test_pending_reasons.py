"""Waiting runs say what they wait for."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.jobs.executors import FakeExecutor, catch_up, dispatching
from tests.support.jobs.queued_runs import queue
from tests.support.store.backends import embedded

from decube.jobs.runs.storage import RunStorage
from decube.jobs.types import Retries, Task
from decube.objects.codec import UnreadableRows

if TYPE_CHECKING:
    from decube.jobs.runs.dispatch.dispatcher import Dispatcher
    from decube.store.protocol import Store


async def reason_of(store: Store, dispatcher: Dispatcher, run_id: str) -> str:
    await catch_up(store, dispatcher)
    run = await RunStorage(store, UnreadableRows()).get(run_id)
    return dispatcher.with_pending_reason(run).status.reason


@pytest.mark.parametrize(
    ("limit", "reason"),
    [
        ("job/a", "job a has its max_running of 1 already"),
        ("label/db=x/y", "jobs with the label db=x/y have their max_running_by_label of 1 already"),
        ("schedule/nightly", "an earlier run of schedule nightly is unfinished"),
    ],
)
async def test_a_run_names_the_limit_that_holds_it(limit: str, reason: str) -> None:
    """It was PENDING without a reason."""
    async with embedded() as store, dispatching(store) as dispatcher:
        executor = await FakeExecutor.connect(dispatcher)
        first, second = await queue(store, 2, limits={limit: 1})
        (assignment,) = (await executor.work(wait_s=20)).assignments
        assert assignment.run == first
        assert await reason_of(store, dispatcher, second) == reason
        await executor.report(assignment, "SUCCEEDED", 0)
        assert await reason_of(store, dispatcher, second) == ""


async def test_a_run_says_when_it_tries_again() -> None:
    """A run that waited after a failure had no reason."""
    async with embedded() as store, dispatching(store) as dispatcher:
        executor = await FakeExecutor.connect(dispatcher)
        (run_id,) = await queue(store, task=Task(retries=Retries(max=1, delay_seconds=100)))
        (assignment,) = (await executor.work(wait_s=20)).assignments
        await executor.report(assignment, "FAILED", 1)
        assert (await reason_of(store, dispatcher, run_id)).startswith("it tries again at 20")


async def test_after_a_loss_a_run_says_that_no_executor_is_connected() -> None:
    """It said only that its earlier executor was lost, as if another one had it soon."""
    async with embedded() as store, dispatching(store) as dispatcher:
        executor = await FakeExecutor.connect(dispatcher)
        (run_id,) = await queue(store)
        await executor.work(wait_s=20)
        assert await reason_of(store, dispatcher, run_id) == ""
        await dispatcher.end("e1", executor.session)
        assert "no executor is connected" in await reason_of(store, dispatcher, run_id)
        await FakeExecutor.connect(dispatcher, "e2")
        assert await reason_of(store, dispatcher, run_id) == "executor e1 was stopped"
