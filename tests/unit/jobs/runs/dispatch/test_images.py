"""A job with an image never runs on the bare machine, whichever release its executor has."""

from __future__ import annotations

from datetime import timedelta
from typing import TYPE_CHECKING

import msgspec
import pytest
from tests.support.jobs.executors import FakeExecutor, catch_up, dispatching
from tests.support.jobs.queued_runs import queue
from tests.support.jobs.workflows import step, workflow
from tests.support.store.backends import embedded

from decube.jobs.definitions.artifacts import validate_runtime
from decube.jobs.definitions.steps import task_of_step
from decube.jobs.runs.dispatch.matching import NO_IMAGES_REASON
from decube.jobs.runs.dispatch.queue import run_key
from decube.jobs.runs.dispatch.unsupported_images import fail_unsupported_images
from decube.jobs.runs.storage import RunStorage
from decube.jobs.types import Task
from decube.kit.clock import SystemClock
from decube.kit.errors import Invalid
from decube.objects.codec import UnreadableRows
from decube.store.types import KeyRange, Put, RangeRequest, Txn

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.jobs.runs.dispatch.dispatcher import Dispatcher
    from decube.store.protocol import Store

SHORT = Task(image_name="tools:1", command=("rm", "file"))
LONG = Task(image_name="tools:1", command=("rm", "x" * 1000))


@pytest.fixture
async def store() -> AsyncIterator[Store]:
    async with embedded() as opened:
        yield opened


async def status_after(
    store: Store, dispatcher: Dispatcher, run_id: str, minutes: int
) -> tuple[str, str]:
    storage = RunStorage(store, UnreadableRows())
    await catch_up(store, dispatcher)
    later = SystemClock().now() + timedelta(minutes=minutes)
    await fail_unsupported_images(dispatcher, storage, later)
    status = dispatcher.with_pending_reason(await storage.get(run_id)).status
    return status.state, status.reason


@pytest.mark.parametrize("task", [SHORT, LONG], ids=["short", "long"])
async def test_a_run_waits_for_an_executor_with_images_and_then_fails(
    store: Store, task: Task
) -> None:
    """Its command ran on the executor's machine, and deleted a file there."""
    (run_id,) = await queue(store, task=task)
    async with dispatching(store) as dispatcher:
        executor = await FakeExecutor.connect(dispatcher, labels={"runtime": "container"})
        await catch_up(store, dispatcher)
        assert (await executor.work()).assignments == ()
        assert await status_after(store, dispatcher, run_id, -10) == ("PENDING", NO_IMAGES_REASON)
        assert await status_after(store, dispatcher, run_id, 2) == ("FAILED", NO_IMAGES_REASON)


async def test_a_run_outwaits_the_outage_of_an_executor_with_images(store: Store) -> None:
    async with dispatching(store) as dispatcher:
        await FakeExecutor.connect(dispatcher, "bare")
        down = await FakeExecutor.connect(dispatcher, "images", runtime="container")
        await dispatcher.end(down.name, down.session)
        (run_id,) = await queue(store, task=SHORT)
        assert (await status_after(store, dispatcher, run_id, 2))[0] == "PENDING"
        back = await FakeExecutor.connect(dispatcher, "images", runtime="container")
        assert [given.run for given in (await back.work(wait_s=20)).assignments] == [run_id]


async def test_an_image_that_an_older_release_kept_only_in_the_revision_counts(
    store: Store,
) -> None:
    (run_id,) = await queue(store, task=LONG)
    (row,) = (await store.range(RangeRequest(range=KeyRange(run_key(run_id))))).kvs
    stored = msgspec.json.decode(row.value)
    del stored["spec"]["task"]["image_name"]
    await store.txn(Txn(success=(Put(row.key, msgspec.json.encode(stored)),)))
    async with dispatching(store) as dispatcher:
        executor = await FakeExecutor.connect(dispatcher)
        await catch_up(store, dispatcher)
        assert (await executor.work()).assignments == ()
        assert await status_after(store, dispatcher, run_id, -10) == ("FAILED", NO_IMAGES_REASON)


def test_the_runtime_process_excludes_an_image_and_inherits_none() -> None:
    on_machine = {"runtime": "process"}
    with pytest.raises(Invalid, match="cannot run on the runtime process"):
        validate_runtime(Task(image_name="tools:1", requires=on_machine), ())
    flow = workflow(step("a"), step("b", requires=on_machine), image_name="tools:1")
    assert [task_of_step(own, flow, {}).image_name for own in flow.steps] == ["tools:1", ""]
