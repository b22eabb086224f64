"""Schedules, the queue of runs and executors together."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

import pytest
from tests.support.access.keyring import keyring_of
from tests.support.jobs.executors import FakeExecutor, dispatching
from tests.support.store.backends import embedded
from tests.unit.parts.jobs.schedules.conftest import ADA, Scene

from decube.access.users import User
from decube.kit.clock import SystemClock
from decube.kit.errors import Conflict, Denied
from decube.objects.codec import UnreadableRows
from decube.parts.jobs.definitions.catalog import JobCatalog
from decube.parts.jobs.definitions.secrets import SecretCipher, SecretService
from decube.parts.jobs.definitions.service import DefinitionService
from decube.parts.jobs.runs.outbox import OUTBOX_KEYS
from decube.parts.jobs.runs.service import RunService
from decube.parts.jobs.runs.storage import RunStorage
from decube.parts.jobs.schedules.launcher import ScheduleLauncher
from decube.parts.jobs.schedules.runs import QueueSubmitter
from decube.parts.jobs.schedules.service import ScheduleChange, ScheduleService
from decube.parts.jobs.types import EnvVars, JobSpec, Notification, Parameter
from decube.store.types import RangeRequest

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from decube.parts.jobs.runs.dispatch.dispatcher import Dispatcher
    from decube.parts.jobs.runs.types import Run


class Product(NamedTuple):
    scene: Scene
    schedules: ScheduleService
    rows: RunStorage
    dispatcher: Dispatcher


@pytest.fixture
async def product(tmp_path: Path) -> AsyncIterator[Product]:
    """Publish the job `backup` for the group ops, and connect everything as the server does."""
    unreadable = UnreadableRows()

    async def environment(_: Run) -> dict[str, str]:
        return {"PASSWORD": "hidden"}

    async with embedded() as store, dispatching(store, environment) as dispatcher:
        scene, rows = Scene(store), RunStorage(store, unreadable)
        jobs = DefinitionService(store, unreadable)
        parameters = (
            Parameter("to", default="nas"),
            Parameter("mode", default="full"),
            Parameter("PASSWORD", secret=True),
        )
        spec = JobSpec(
            command=("true",),
            env_vars=EnvVars(args=parameters),
            authorized_groups=("ops",),
            notify=(Notification("webhook", to="https://a.test"),),
        )
        await jobs.create("backup", spec, {})
        catalogue = JobCatalog(
            jobs, SecretService(store, SecretCipher(keyring_of(store, tmp_path)), unreadable)
        )
        runs = RunService(store, rows, catalogue, SystemClock())
        for_schedules = QueueSubmitter(runs, catalogue, dispatcher)
        launcher = ScheduleLauncher(scene.objects, for_schedules)
        schedules = ScheduleService(scene.objects, for_schedules, launcher, scene.clock)
        yield Product(scene, schedules, rows, dispatcher)


async def test_a_run_of_a_schedule_reaches_an_executor_and_its_end_the_outbox(
    product: Product,
) -> None:
    arguments = {"to": "nas", "PASSWORD": "hidden"}
    change = ScheduleChange(job="backup", cron="@daily", arguments=arguments)
    created = await product.schedules.create("nightly", change, ADA)
    assert created.spec.arguments.plain == {"to": "nas"}
    assert "hidden" not in str(created)
    run_id = await product.schedules.trigger("nightly", ADA)
    assert (await product.schedules.get("nightly")).status.last_run == run_id
    run = await product.rows.get(run_id)
    assert (run.spec.schedule, run.spec.user) == ("nightly", "ada")
    assert run.spec.arguments == {"mode": "full", "to": "nas"}
    assert run.spec.secret_names == ("PASSWORD",)
    with pytest.raises(Conflict, match=f"run {run_id} is unfinished"):
        await product.schedules.trigger("nightly", ADA)
    executor = await FakeExecutor.connect(product.dispatcher)
    (assignment,) = (await executor.work(wait_s=20)).assignments
    assert await executor.report(assignment, "SUCCEEDED", 0) == "accepted"
    outbox = await product.scene.store.range(RangeRequest(range=OUTBOX_KEYS))
    assert [row.key for row in outbox.kvs] == [f"/decube/notifications/{run_id}.0".encode()]
    await product.schedules.trigger("nightly", ADA)


async def test_with_the_overlap_queue_the_next_run_waits_for_the_first(product: Product) -> None:
    change = ScheduleChange(job="backup", cron="@daily", overlap="queue")
    await product.schedules.create("nightly", change, ADA)
    first, second = [await product.schedules.trigger("nightly", ADA) for _ in range(2)]
    with pytest.raises(Conflict, match=f"run {second} waits already"):
        await product.schedules.trigger("nightly", ADA)
    executor = await FakeExecutor.connect(product.dispatcher)
    (assignment,) = (await executor.work(wait_s=20)).assignments
    assert assignment.run == first
    assert (await executor.work()).assignments == ()
    assert await executor.report(assignment, "FAILED", 1) == "accepted"
    (assignment,) = (await executor.work(wait_s=20)).assignments
    assert assignment.run == second


async def test_with_the_overlap_replace_the_earlier_run_is_cancelled(product: Product) -> None:
    change = ScheduleChange(job="backup", cron="@daily", overlap="replace")
    await product.schedules.create("nightly", change, ADA)
    first, second = [await product.schedules.trigger("nightly", ADA) for _ in range(2)]
    assert (await product.rows.get(first)).status.state == "CANCELLED"
    assert (await product.rows.get(second)).status.state == "PENDING"


async def test_a_schedule_needs_a_user_who_may_run_the_job(product: Product) -> None:
    change = ScheduleChange(job="backup", cron="@daily")
    eve = User(name="eve", method="token")
    with pytest.raises(Denied):
        await product.schedules.create("nightly", change, eve)
    await product.schedules.create("nightly", change, ADA)
    with pytest.raises(Denied):
        await product.schedules.update("nightly", ScheduleChange(cron="@hourly"), eve)
    with pytest.raises(Denied):
        await product.schedules.trigger("nightly", eve)
