"""Schedules, the queue of runs and executors together."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

import pytest
from msgspec.structs import replace
from tests.support.access.keyring import keyring_of
from tests.support.cost import calls_on_loop
from tests.support.jobs.executors import FakeExecutor, dispatching
from tests.support.jobs.queued_runs import queue
from tests.support.store.round_trips import RoundTripCounter, counting_round_trips
from tests.unit.jobs.schedules.conftest import ADA, BOB, Scene

from decube.access.users import User
from decube.jobs.definitions.catalog import JobCatalog
from decube.jobs.definitions.secrets import SecretCipher, SecretService
from decube.jobs.definitions.service import DefinitionService
from decube.jobs.runs.history import RunHistory, RunQuery
from decube.jobs.runs.outbox import OUTBOX_KEYS
from decube.jobs.runs.service import RunService
from decube.jobs.runs.storage import RunStorage
from decube.jobs.schedules.launcher import ScheduleLauncher
from decube.jobs.schedules.runs import QueueSubmitter
from decube.jobs.schedules.service import ScheduleChange, ScheduleService
from decube.jobs.schedules.types import due_time
from decube.jobs.types import EnvVars, JobSpec, Notification, Parameter, SecretName, Step
from decube.kit.clock import SystemClock
from decube.kit.errors import Conflict, Denied, Invalid
from decube.objects.codec import UnreadableRows
from decube.store.types import RangeRequest

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from decube.jobs.runs.dispatch.dispatcher import Dispatcher
    from decube.jobs.runs.types import Run
    from decube.jobs.schedules.types import Overlap, ScheduleStatus


class Product(NamedTuple):
    scene: Scene
    schedules: ScheduleService
    rows: RunStorage
    dispatcher: Dispatcher
    launcher: ScheduleLauncher
    jobs: DefinitionService
    store: RoundTripCounter


@pytest.fixture
async def product(tmp_path: Path) -> AsyncIterator[Product]:
    """Publish the job `backup` for the group ops, and connect everything as the server does."""
    unreadable = UnreadableRows()

    async def environment(_: Run) -> dict[str, str]:
        return {"PASSWORD": "hidden"}

    async with (
        counting_round_trips() as store,
        dispatching(store, lambda: environment) as dispatcher,
    ):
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
        yield Product(scene, schedules, rows, dispatcher, launcher, jobs, store)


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


@pytest.mark.parametrize("pattern", ["", "other"])
async def test_a_move_to_another_job_reveals_no_secret(product: Product, pattern: str) -> None:
    """Its runs showed the secret argument, or the error about its value did."""
    variables = EnvVars(args=(Parameter("PASSWORD", pattern=pattern),))
    await product.jobs.create("open", JobSpec(command=("true",), env_vars=variables), {})
    change = ScheduleChange(job="backup", cron="@daily", arguments={"PASSWORD": "hidden"})
    await product.schedules.create("nightly", change, ADA)
    with pytest.raises(Invalid, match="PASSWORD is not secret in job open"):
        await product.schedules.update("nightly", ScheduleChange(job="open"), ADA)
    change = ScheduleChange(job="open", arguments={"PASSWORD": "other"})
    await product.schedules.update("nightly", change, ADA)


async def test_all_authors_of_a_schedule_are_requesters_of_its_workflow(product: Product) -> None:
    """After an update or a manual start by a colleague, the author could approve their own run."""
    await product.jobs.create("release", JobSpec(steps=(Step("a", command=("true",)),)), {})
    change = ScheduleChange(job="release", cron="@hourly", overlap="allow")
    await product.schedules.create("hourly", change, ADA)
    await product.schedules.update("hourly", ScheduleChange(catch_up_seconds=600), BOB)
    scheduled = (await product.rows.get((await launch_after(product)).last_run)).spec
    assert {scheduled.user, *scheduled.earlier_users} == {"ada", "bob"}
    run_id = await product.schedules.trigger("hourly", replace(BOB, name="carol"))
    manual = (await product.rows.get(run_id)).spec
    assert {manual.user, *manual.earlier_users} == {"ada", "bob", "carol"}


async def launch_after(product: Product, hours: float = 1) -> ScheduleStatus:
    """Let time pass, and handle the due time of the schedule `hourly`."""
    await product.scene.clock.advance(hours * 3600)
    schedule, now = await product.schedules.get("hourly"), product.scene.clock.now()
    time = due_time(schedule, now)
    assert time is not None
    await product.launcher.launch_due(schedule, time, now)
    return (await product.schedules.get("hourly")).status


async def notified_failures(product: Product) -> list[str]:
    """Return the reasons of the failed runs, each of which has a notification in the outbox."""
    store = product.scene.store
    runs = (await RunHistory(store, UnreadableRows()).list(RunQuery(state="FAILED"))).runs
    outbox = {row.key for row in (await store.range(RangeRequest(range=OUTBOX_KEYS))).kvs}
    assert {f"/decube/notifications/{run.metadata.name}.0".encode() for run in runs} <= outbox
    return [run.status.reason for run in reversed(runs)]


async def change_variables(product: Product, variables: EnvVars) -> list[str]:
    spec = replace((await product.jobs.get("backup")).spec, env_vars=variables)
    return list(await product.schedules.warnings_for(await product.jobs.update("backup", spec, {})))


async def test_a_new_required_parameter_gives_a_warning_and_failed_runs(product: Product) -> None:
    """The schedule stopped, and only the server's log said so."""
    await product.schedules.create("hourly", ScheduleChange(job="backup", cron="@hourly"), ADA)
    assert await change_variables(product, EnvVars(args=(Parameter("target"),))) == []
    assert await change_variables(product, EnvVars(args=(Parameter("target", required=True),))) == [
        "schedule hourly cannot start job backup: parameter target is required"
    ]
    status = await launch_after(product)
    assert (status.missed_count, status.skipped_count) == (1, 0)
    assert status.last_missed_time == "2026-01-01T13:00:00Z"
    assert await notified_failures(product) == [
        "schedule hourly missed 2026-01-01T13:00:00Z: parameter target is required"
    ]


@pytest.mark.parametrize("overlap", ["skip", "queue", "replace", "allow"])
async def test_times_are_missed_while_a_run_cannot_start(
    product: Product, overlap: Overlap
) -> None:
    change = ScheduleChange(job="backup", cron="@hourly", overlap=overlap)
    await product.schedules.create("hourly", change, ADA)
    (warning,) = await change_variables(product, EnvVars((SecretName("KEY"),)))
    assert "`decube jobs secrets set backup KEY`" in warning
    statuses = [await launch_after(product) for _ in range(3)]
    assert statuses[-1].missed_count == (1 if overlap == "queue" else 2)
    reasons = await notified_failures(product)
    assert len(reasons) == statuses[-1].missed_count
    assert "is still waiting: no executor is connected" in reasons[-1]


async def schedule_workflow(product: Product) -> None:
    """Schedule a workflow that runs `backup` through another workflow."""
    await product.jobs.create("inner", JobSpec(steps=(Step("save", job="backup"),)), {})
    await product.jobs.create("outer", JobSpec(steps=(Step("all", job="inner"),)), {})
    await product.schedules.create("hourly", ScheduleChange(job="outer", cron="@hourly"), ADA)


async def test_a_change_of_a_step_warns_about_its_scheduled_workflow(product: Product) -> None:
    await schedule_workflow(product)
    stored = await product.jobs.get("backup")
    variables = EnvVars(args=(Parameter("target", required=True),))
    dry_run = replace(stored, spec=replace(stored.spec, env_vars=variables))
    (warning,) = await product.schedules.warnings_for(dry_run)
    assert warning.startswith("schedule hourly cannot start job outer: ")
    assert "parameter target of job backup is required" in warning
    (warning,) = await change_variables(product, EnvVars((SecretName("KEY"),)))
    assert "`decube jobs secrets set backup KEY`" in warning
    other = await product.jobs.create("other", JobSpec(command=("true",)), {})
    assert await product.schedules.warnings_for(other) == []


async def test_a_secret_of_a_rollback_step_is_no_obstacle(product: Product) -> None:
    steps = (Step("a", command=("true",)), Step("undo", job="backup", when="failure"))
    await product.jobs.create("release", JobSpec(steps=steps), {})
    change = ScheduleChange(job="release", at="2026-01-01T13:00:00Z")
    await product.schedules.create("hourly", change, ADA)
    assert await change_variables(product, EnvVars((SecretName("KEY"),))) == []
    assert (await launch_after(product)).missed_count == 0


async def test_a_one_time_run_that_waits_for_a_secret_is_notified(product: Product) -> None:
    """Only a later time noticed a run that waits, and there was none."""
    change = ScheduleChange(job="backup", at="2026-01-01T13:00:00Z")
    await product.schedules.create("hourly", change, ADA)
    await change_variables(product, EnvVars((SecretName("KEY"),)))
    status = await launch_after(product)
    assert (await product.rows.get(status.last_run)).status.state == "PENDING"
    (reason,) = await notified_failures(product)
    assert reason.endswith("starts after `decube jobs secrets set backup KEY`")


async def test_a_time_that_overlaps_a_running_run_is_only_counted(product: Product) -> None:
    await product.schedules.create("hourly", ScheduleChange(job="backup", cron="@hourly"), ADA)
    await launch_after(product)
    assert (await (await FakeExecutor.connect(product.dispatcher)).work(wait_s=20)).assignments
    status = await launch_after(product)
    assert (status.missed_count, status.skipped_count, status.last_missed_time) == (0, 1, "")
    assert await notified_failures(product) == []


async def test_the_times_of_an_outage_are_one_failed_run(product: Product) -> None:
    await product.schedules.create("hourly", ScheduleChange(job="backup", cron="@hourly"), ADA)
    status = await launch_after(product, hours=5.5)
    assert (status.missed_count, bool(status.last_run)) == (4, True)
    (reason,) = await notified_failures(product)
    assert "missed 4 times from 2026-01-01T13:00:00Z on: no server started it" in reason


async def test_a_schedule_with_a_step_beyond_its_field_runs(product: Product) -> None:
    """It was rejected, so a pipeline that created it again failed."""
    await product.schedules.create("hourly", ScheduleChange(job="backup", cron="*/90 * * * *"), ADA)
    await product.schedules.update("hourly", ScheduleChange(overlap="queue"), ADA)
    assert (await launch_after(product)).last_run


async def test_the_reason_of_a_stalled_workflow_ignores_other_runs(product: Product) -> None:
    """Each due schedule of a workflow scanned all unfinished runs."""
    store, runs = product.scene.store, product.launcher._runs
    (workflow,) = await queue(store, is_workflow=True)
    (nested,) = await queue(store, is_workflow=True, parent=workflow)
    await queue(store, parent=nested)
    await queue(store, 500)
    await product.dispatcher.runs.wait_until((await store.status()).revision)
    assert "is still waiting" in await runs.stall_reason(workflow)
    # The dispatcher's timers can add calls to a try.
    assert min([await calls_on_loop(lambda: runs.stall_reason(workflow)) for _ in range(5)]) < 1000


async def test_an_argument_that_a_step_rejects_is_rejected_at_once(product: Product) -> None:
    """The schedule was created, and never started a run."""
    strict = EnvVars(args=(Parameter("stage", choices=("prod",)),))
    await product.jobs.create("inner", JobSpec(command=("true",), env_vars=strict), {})
    spec = JobSpec(steps=(Step("a", job="inner"),), env_vars=EnvVars(args=(Parameter("stage"),)))
    await product.jobs.create("outer", spec, {})
    change = ScheduleChange(job="outer", at="2026-01-01T13:00:00Z", arguments={"stage": "prd"})
    with pytest.raises(Invalid, match="step a: parameter stage of job inner"):
        await product.schedules.create("hourly", change, ADA)


async def test_the_jobs_of_schedules_are_checked_concurrently(product: Product) -> None:
    """With hundreds of schedules on etcd, publishing any job timed out."""
    for name in (f"flow-{number}" for number in range(50)):
        await product.jobs.create(name, JobSpec(steps=(Step("save", job="backup"),)), {})
        await product.schedules.create(name, ScheduleChange(job=name, cron="@daily"), ADA)
    with product.store.at_most(10):
        warnings = await change_variables(product, EnvVars((SecretName("KEY"),)))
    assert warnings[0].startswith("schedule flow-0 cannot start job flow-0: secret KEY")
