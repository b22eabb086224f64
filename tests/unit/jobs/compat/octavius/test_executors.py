"""What the server does for Octavius' executors, which know neither sessions nor timeouts."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import pytest
from tests.support.jobs.executors import catch_up, dispatching
from tests.support.store.backends import embedded

from decube.jobs.compat.octavius.executors import OctaviusExecutors, job_id_of, parse_job_id
from decube.jobs.protocol import Assignment, AttemptId
from decube.jobs.runs.ids import RunIdGenerator
from decube.jobs.runs.storage import RUNS, RunStorage
from decube.jobs.runs.types import Run, RunSpec
from decube.jobs.types import Task
from decube.kit.clock import ManualClock, SystemClock
from decube.kit.errors import Invalid
from decube.model.metadata import ObjectMeta
from decube.model.names import Name
from decube.objects.codec import UnreadableRows
from decube.store.types import Put, Txn

if TYPE_CHECKING:
    from decube.store.protocol import Store

EXECUTOR = Name("e1")


async def queued(store: Store) -> str:
    """Queue a run of an image."""
    run = Run(
        ObjectMeta(name=RunIdGenerator(SystemClock()).new()),
        RunSpec(job="a", task=Task(image_name="a", timeout_seconds=60)),
    )
    key = RUNS.key(run.metadata.namespace, run.metadata.name)
    value = RunStorage(store, UnreadableRows()).codec.encode(run)
    await store.txn(Txn(success=(Put(key, value),)))
    return run.metadata.name


async def test_a_run_without_an_end_is_over_after_its_timeout() -> None:
    """A restarted executor of Octavius reports nothing about its earlier jobs."""
    async with embedded() as store, dispatching(store) as dispatcher:
        run_id = await queued(store)
        rows = RunStorage(store, UnreadableRows())
        clock = ManualClock(SystemClock().now())
        executors = OctaviusExecutors(dispatcher, UnreadableRows(), clock)
        found: Assignment | None = None
        while found is None:
            await asyncio.sleep(0.05)
            found = await executors.next_run(EXECUTOR)
        assert found.run == run_id
        await catch_up(store, dispatcher)
        await executors.renew(EXECUTOR)
        assert (await rows.get(run_id)).status.state == "RUNNING"
        await clock.advance(61)
        await executors.renew(EXECUTOR)
        assert (await rows.get(run_id)).status.state == "TIMED_OUT"


async def test_a_session_that_is_over_is_replaced() -> None:
    async with embedded() as store, dispatching(store) as dispatcher:
        executors = OctaviusExecutors(dispatcher, UnreadableRows(), SystemClock())
        await executors.renew(EXECUTOR)
        await catch_up(store, dispatcher)
        ((executor, _),) = dispatcher.executors()
        await dispatcher.sessions.end(EXECUTOR, executor.status.session)
        await executors.renew(EXECUTOR)


@pytest.mark.parametrize("attempt", [1, 2, 31])
def test_an_id_of_octavius_has_the_attempt(attempt: int) -> None:
    run = Assignment(run="1" * 19, attempt=attempt, job="a", task=Task())
    assert parse_job_id(job_id_of(run)) == AttemptId("1" * 19, attempt)


@pytest.mark.parametrize("text", ["", "1", "x" * 19, "1" * 19 + "-", "1" * 19 + "-x", "-2"])
def test_other_ids_are_invalid(text: str) -> None:
    with pytest.raises(Invalid):
        parse_job_id(text)
