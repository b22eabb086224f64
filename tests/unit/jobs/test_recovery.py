"""The plan for runs, schedules and notifications after a rollback, and what dispatchers do then."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any

import msgspec
import pytest
from structlog.testing import capture_logs
from tests.support.jobs.executors import (
    FakeExecutor,
    catch_up,
    dispatching,
    no_environment,
    outdated,
)
from tests.support.jobs.queued_runs import queue
from tests.support.jobs.workflows import PlannedRun, step, workflow
from tests.support.store.backends import embedded

from decube.access.executor_labels import reservation_key
from decube.archives.location.directory import DirectoryLocation
from decube.daemon.recovery.planning import RowCollector, apply_plan, plan_recovery
from decube.jobs.artifacts.service import ArtifactService
from decube.jobs.artifacts.storage import FileStorage
from decube.jobs.executor.transfers.recent import BYTES_MAX, RecentArtifacts
from decube.jobs.protocol import Artifacts, AttemptId, Report
from decube.jobs.runs.states import awaits_decision, mark_in_doubt, replay_result
from decube.jobs.runs.storage import RunStorage
from decube.jobs.runs.types import Run, RunSpec
from decube.jobs.types import Notification, Retries, StoredFile, Task
from decube.kit.clock import SystemClock
from decube.kit.errors import Conflict
from decube.model.metadata import ObjectMeta
from decube.model.names import Name
from decube.model.recovery import RecoveryPlan, Rollback
from decube.objects.codec import UnreadableRows

if TYPE_CHECKING:
    from pathlib import Path

    from decube.store.protocol import Store

NOW = datetime(2026, 1, 31, 12, 30, tzinfo=UTC)
HOURLY = b"/decube/schedules/hourly"
NOTIFICATION = b"/decube/notifications/1851234567890123456.0"


def schedule(decided_until: str, **fields: object) -> bytes:
    spec = {"job": "a", "cron": "0 * * * *", "newer_field": 1, **fields}
    status = {"decided_until": f"2026-01-31T{decided_until}:00Z"}
    return msgspec.json.encode({"metadata": {"name": "hourly"}, "spec": spec, "status": status})


def plan_of(restored: dict[bytes, bytes], **facts: Any) -> RecoveryPlan:  # noqa: ANN401
    return plan_recovery(Rollback(restored=restored, now=NOW, **facts))


@pytest.mark.parametrize(
    ("facts", "decided_until", "outcome"),
    [
        ({}, "12:00", "skipped"),
        ({"later": {HOURLY: schedule("11:00")}}, "12:00", "skipped"),
        ({"later": {}, "is_complete": True}, "12:00", "continues skipped"),
        ({"later": {HOURLY: schedule("11:00")}, "is_complete": True}, "11:00", "continues"),
    ],
)
def test_a_schedule_runs_only_times_that_are_known_to_have_had_no_run(
    facts: dict[str, Any], decided_until: str, outcome: str
) -> None:
    """A restored schedule started the run of its latest time again."""
    plan = plan_of({HOURLY: schedule("09:00")}, **facts)
    stored = msgspec.json.decode(plan.writes[HOURLY] or b"")
    assert stored["status"]["decided_until"] == f"2026-01-31T{decided_until}:00Z"
    assert stored["spec"]["newer_field"] == 1
    assert [item.outcome for item in plan.consequences] == outcome.split()


def test_a_schedule_stays_paused() -> None:
    """The restore that was to undo the damage of a job started that job again."""
    plan = plan_of({HOURLY: schedule("09:00")}, later={HOURLY: schedule("09:00", paused=True)})
    assert msgspec.json.decode(plan.writes[HOURLY] or b"")["spec"]["paused"]
    assert "is paused until" in plan.consequences[0].message


def test_a_restore_reports_that_it_pauses_a_resumed_schedule() -> None:
    plan = plan_of({HOURLY: schedule("09:00", paused=True)}, later={HOURLY: schedule("09:00")})
    assert "is paused until" in plan.consequences[0].message


def test_the_result_of_a_recreated_run_says_that_it_may_be_one_step() -> None:
    """It looked like the success of a whole workflow."""
    run = Run(ObjectMeta(name=Name("1")), RunSpec(job="flow", is_recreated=True))
    report = Report(run="1", attempt=1, state="SUCCEEDED", exit_code=0)
    run = replay_result(
        mark_in_doubt(run, "restore"), report=report, executor="a", now=NOW, is_notified=True
    )
    assert run.status.state == "SUCCEEDED"
    assert "only one step" in run.status.reason


def test_notifications_are_sent_again_only_after_a_promotion() -> None:
    unsent = {NOTIFICATION: b"{}"}
    assert plan_of(unsent).writes[NOTIFICATION] is None
    assert plan_of(unsent, later={}, is_complete=True).writes[NOTIFICATION] is None
    assert plan_of(unsent, later=unsent, is_complete=True).writes[NOTIFICATION] == b"{}"
    assert NOTIFICATION not in plan_of(unsent, cause="promotion").writes


def test_a_restore_keeps_the_waiting_announcement_of_a_lost_run() -> None:
    """It was dropped as probably sent, so the run waited for a person who was never told."""
    key = NOTIFICATION + b"._lost-20260131122900"
    waiting = {key: b"{}"}
    for plan in (plan_of(waiting), plan_of({}, later=waiting)):
        assert (plan.writes[key], plan.consequences) == (b"{}", [])
    assert plan_of(waiting, later={}).writes[key] is None


def test_a_malformed_key_of_the_outbox_is_no_loss() -> None:
    """Any key that contained the prefix of a loss was kept."""
    key = b"/decube/notifications/1._lost-2"
    assert plan_of({key: b"{}"}).writes[key] is None


async def roll_back(store: Store) -> None:
    rows = await RowCollector().read_store(store)
    await apply_plan(plan_recovery(Rollback(restored=rows, now=SystemClock().now())), store.txn)


async def test_a_run_that_no_executor_knows_is_lost_and_not_retried() -> None:
    """With the default policy it was queued again, although it may have succeeded."""
    async with embedded() as store, dispatching(store) as dispatcher:
        (run_id,) = await queue(store)
        executor = await FakeExecutor.connect(dispatcher)
        await executor.work(wait_s=20)
        await roll_back(store)
        await catch_up(store, dispatcher)
        with pytest.raises(Conflict, match="register again"):
            await executor.work()
        rows = RunStorage(store, UnreadableRows())
        dispatcher.sessions.lease_s = 0
        with capture_logs() as logs:
            await dispatcher.handle_lost_executors()
        assert [(log["event"], log["runs"]) for log in logs] == [("an executor was lost", 1)]
        status = (await rows.get(run_id)).status
        assert (status.state, bool(status.finished_at)) == ("LOST", True)


async def test_a_run_is_not_lost_while_its_cache_lacks_the_rollback() -> None:
    """It was lost at once if the cache of sessions saw a promotion before that of runs."""
    async with embedded() as store, dispatching(store) as dispatcher:
        (run_id,) = await queue(store)
        await (await FakeExecutor.connect(dispatcher)).work(wait_s=20)
        lagging = await outdated(store)
        lagging.queue, lagging.sessions = dispatcher.queue, dispatcher.sessions
        await roll_back(store)
        await catch_up(store, dispatcher)
        with capture_logs() as logs:
            await lagging.handle_lost_executors()
        assert not logs, "the executor was logged as lost, although its run was kept"
        assert (await RunStorage(store, UnreadableRows()).get(run_id)).status.state == "ASSIGNED"


async def test_an_executor_has_time_to_return_and_its_run_counts_for_limits() -> None:
    async with embedded() as store, dispatching(store) as dispatcher:
        assigned = await queue(store)
        await (await FakeExecutor.connect(dispatcher)).work(wait_s=20)
        (queued,) = await queue(store, limits={"job/a": 1})
        await roll_back(store)
        await catch_up(store, dispatcher)
        await dispatcher.handle_lost_executors()

        resumed = (AttemptId(assigned[0], 1), AttemptId(queued, 2))
        executor = await FakeExecutor.connect(dispatcher, resumed=resumed)
        rows = RunStorage(store, UnreadableRows())
        for attempt in resumed:
            status = (await rows.get(attempt.run)).status
            assert (status.state, status.attempt) == ("RUNNING", attempt.attempt)
        await queue(store, limits={"job/a": 1})
        await catch_up(store, dispatcher)
        assert not (await executor.work()).assignments


async def test_a_remembered_result_is_neither_retried_nor_announced_again() -> None:
    async with embedded() as store, dispatching(store) as dispatcher:
        notify = (Notification("webhook", to="http://127.0.0.1/"),)
        failed, succeeded = await queue(store, 2, task=Task(retries=Retries(max=3)), notify=notify)
        await roll_back(store)
        results = (
            Report(run=failed, attempt=1, state="FAILED", exit_code=1),
            Report(run=succeeded, attempt=1, state="SUCCEEDED", exit_code=0),
        )
        await FakeExecutor.connect(dispatcher, results=results, resumed=(AttemptId(failed, 1),))
        rows = RunStorage(store, UnreadableRows())
        assert awaits_decision(await rows.get(failed))
        assert (await rows.get(succeeded)).status.state == "SUCCEEDED"
        left = await RowCollector().read_store(store)
        assert not [key for key in left if key.startswith(b"/decube/notifications/")]


def test_a_restore_in_place_keeps_the_queued_step_of_a_workflow_that_continues() -> None:
    flow = PlannedRun(workflow(step("a")))
    later = {
        f"/decube/runs/{run.metadata.name}".encode(): msgspec.json.encode(run)
        for run in (flow.run, flow.children["a"])
    }
    plan = plan_of({}, later=later, is_complete=True)
    assert [item.outcome for item in plan.consequences] == ["continues", "continues"]
    assert all(plan.writes[key] for key in later)


async def test_a_remembered_result_keeps_its_outputs_and_files(tmp_path: Path) -> None:
    async with embedded() as store, dispatching(store) as dispatcher:
        rows = RunStorage(store, UnreadableRows())
        files = FileStorage(DirectoryLocation(tmp_path), 100)
        service = ArtifactService(files, rows, no_environment)
        dispatcher.reconciler.restore_artifacts = service.restore
        valid, invalid = await queue(store, 2)
        await roll_back(store)
        recent, stored = RecentArtifacts(), (StoredFile("app.tar", "0" * 64, 1),)
        recent.add("forgotten", Artifacts(attempt=1, outputs={"A": "x" * (BYTES_MAX - 100)}))
        recent.add(valid, Artifacts(attempt=1, outputs={"VERSION": "1.2"}, files=stored))
        recent.add(invalid, Artifacts(attempt=1, outputs={"no name": ""}))
        assert list(recent.by_run()) == [valid, invalid]
        results = tuple(
            Report(run=run, attempt=1, state="SUCCEEDED", exit_code=0) for run in (valid, invalid)
        )
        await FakeExecutor.connect(dispatcher, results=results, artifacts=recent.by_run())
        statuses = [(await rows.get(run)).status for run in (valid, invalid)]
        assert [(status.state, status.outputs, status.files) for status in statuses] == [
            ("SUCCEEDED", {"VERSION": "1.2"}, stored),
            ("SUCCEEDED", {}, ()),
        ]


async def test_an_executor_cannot_claim_a_run_in_doubt_that_requires_other_labels() -> None:
    """Any executor could adopt it, download its inputs, and report its result."""
    async with embedded() as store, dispatching(store) as dispatcher:
        active, ended = await queue(store, 2, task=Task(requires={"env": "production"}))
        await roll_back(store)
        claims = {
            "resumed": (AttemptId(active, 1),),
            "results": (Report(run=ended, attempt=1, state="SUCCEEDED", exit_code=0),),
        }
        rows = RunStorage(store, UnreadableRows())
        for name, states in (("test", "PENDING PENDING"), ("production", "RUNNING SUCCEEDED")):
            await FakeExecutor.connect(dispatcher, name, labels={"env": name}, **claims)
            assert [(await rows.get(run)).status.state for run in (active, ended)] == states.split()


def test_a_label_that_was_granted_after_the_snapshot_stays_reserved() -> None:
    key = reservation_key("env", "production")
    assert plan_of({}, later={key: b"{}"}).writes[key] == b"{}"
