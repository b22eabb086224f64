"""A run can be cancelled in each state, and then takes no place below a limit."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, NamedTuple

import pytest
from tests.support.jobs.executors import FakeExecutor, catch_up, dispatching
from tests.support.jobs.queued_runs import queue

from decube.jobs.runs.states import cancel
from decube.jobs.runs.storage import RunStorage, RunUpdate
from decube.jobs.types import Retries, Task
from decube.kit.clock import SystemClock
from decube.objects.codec import UnreadableRows
from decube.store.embedded import EmbeddedOptions, EmbeddedStore
from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable

    from decube.jobs.protocol import Assignment
    from decube.jobs.runs.dispatch.dispatcher import Dispatcher
    from decube.jobs.runs.types import RunStatus

    Steps = Callable[["Scene"], Awaitable[None]]

SLOTS = KeyRange(b"/decube/run-slots/", b"/decube/run-slots0")
LIMIT = {"job/a": 1}


@pytest.fixture
async def store() -> AsyncIterator[EmbeddedStore]:
    store = await EmbeddedStore.open(EmbeddedOptions())
    yield store
    await store.close()


class Scene(NamedTuple):
    """A run that was assigned."""

    store: EmbeddedStore
    dispatcher: Dispatcher
    executor: FakeExecutor
    run: Assignment


async def nothing(_: Scene) -> None:
    """Leave the run as it is."""


async def start(scene: Scene) -> None:
    await scene.executor.report(scene.run, "RUNNING")


async def fail(scene: Scene) -> None:
    await scene.executor.report(scene.run, "FAILED", 1)


async def stop(scene: Scene) -> None:
    (order,) = (await scene.executor.work(free=0, wait_s=20)).stop
    assert (order.run, order.reason) == (scene.run.run, "cancelled")
    await scene.executor.report(scene.run, "CANCELLED")


async def lose(scene: Scene) -> None:
    dispatcher, executor = scene.dispatcher, scene.executor
    await dispatcher.sessions.end(executor.name, executor.session)
    await catch_up(scene.store, dispatcher)
    await dispatcher.handle_lost_executors()


@pytest.mark.parametrize(
    ("policy", "before", "state", "after"),
    [
        ("retry", nothing, "ASSIGNED", stop),
        ("retry", start, "RUNNING", stop),
        ("retry", start, "RUNNING", lose),
        ("fail", nothing, "ASSIGNED", lose),
        ("retry", fail, "PENDING", nothing),
        ("retry", lose, "PENDING", nothing),
        ("keep", lose, "LOST", nothing),
    ],
)
async def test_a_cancelled_run_ends_and_leaves_its_place(
    store: EmbeddedStore, policy: str, before: Steps, state: str, after: Steps
) -> None:
    rows = RunStorage(store, UnreadableRows())

    async def status() -> RunStatus:
        return (await rows.get(run.run)).status

    async with dispatching(store) as dispatcher:
        executor = await FakeExecutor.connect(dispatcher)
        retries = Retries(max=1, delay_seconds=1000)
        task = Task(command=("true",), on_lost=policy, retries=retries)  # type: ignore[arg-type]
        await queue(store, task=task, limits=LIMIT)
        (run,) = (await executor.work(wait_s=20)).assignments
        scene = Scene(store, dispatcher, executor, run)
        await before(scene)
        assert (await status()).state == state
        await rows.update(RunUpdate(run.run, lambda run: cancel(run, "ada", SystemClock().now())))
        await after(scene)
        assert (await status()).state == "CANCELLED"
        assert not (await store.range(RangeRequest(range=SLOTS))).kvs
        await queue(store, limits=LIMIT)
        other = await FakeExecutor.connect(dispatcher, "other")
        assert len((await other.work(wait_s=20)).assignments) == 1


async def test_a_cancelled_run_is_returned_with_its_new_version(store: EmbeddedStore) -> None:
    """The response had the `resource_version` from before the cancellation."""
    (run_id,) = await queue(store)
    storage = RunStorage(store, UnreadableRows())
    transition = partial(cancel, user="ada", now=SystemClock().now())
    returned = await storage.update(RunUpdate(run_id, transition))
    stored = await storage.get(run_id)
    assert returned.metadata.resource_version == stored.metadata.resource_version
