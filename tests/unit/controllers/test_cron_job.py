"""CronJobs create one Job for each time."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest
from tests.support.orchestrator.controllers import Json, snapshot_of

from decube.controllers.cron_job import SCHEDULED_TIMESTAMP, CronJobController
from decube.controllers.runtime.plan import CreateStep, DeleteStep, ReconcilePlan, UpdateStep
from decube.kube.metadata import new_controller_reference
from decube.registry.strategies.batch.schedules import CronJobSchedule

NOW = datetime(2026, 1, 1, 10, 2, 30, tzinfo=UTC)
MINUTE = int(NOW.timestamp()) // 60


def cron_job(**spec: object) -> Json:
    template = {"metadata": {"labels": {"a": "b"}}, "spec": {"template": {"spec": {}}}}
    metadata = {"name": "c", "namespace": "default", "uid": "c"}
    return {
        "apiVersion": "batch/v1",
        "kind": "CronJob",
        "metadata": {**metadata, "creationTimestamp": "2026-01-01T09:00:00Z"},
        "spec": {"schedule": "* * * * *", "jobTemplate": template, **spec},
    }


def job(owner: Json, minute: int, end: str = "") -> Json:
    name = f"c-{MINUTE + minute}"
    time = datetime.fromtimestamp((MINUTE + minute) * 60, UTC).isoformat()
    moment = {"lastTransitionTime": "2026-01-01T10:01:00Z", "status": "True"}
    return {
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": {
            "name": name,
            "namespace": "default",
            "uid": name,
            "annotations": {SCHEDULED_TIMESTAMP: time},
            "ownerReferences": [new_controller_reference(owner)],
        },
        "spec": {},
        "status": {"conditions": [{"type": end, **moment}] if end else []},
    }


def plan(item: Json, *jobs: Json) -> ReconcilePlan:
    """Return the plan after the status is up to date."""
    snapshot = snapshot_of(NOW, item, *jobs)
    found = CronJobController().plan(item, snapshot)
    if found.steps and isinstance(found.steps[0], UpdateStep):
        found = CronJobController().plan(found.steps[0].mutate(item), snapshot)
    return found


def names(found: ReconcilePlan, kind: type[CreateStep | DeleteStep]) -> list[str]:
    steps = [step for step in found.steps if isinstance(step, kind)]
    return [
        step.obj["metadata"]["name"] if isinstance(step, CreateStep) else step.name
        for step in steps
    ]  # type: ignore[index]


def test_only_the_latest_missed_time_is_made_up_for() -> None:
    found = plan(cron_job())
    (created,) = (step.obj for step in found.steps if isinstance(step, CreateStep))
    assert created["metadata"]["name"] == f"c-{MINUTE}"
    assert created["metadata"]["annotations"] == {SCHEDULED_TIMESTAMP: "2026-01-01T10:02:00Z"}
    assert found.requeue_after_s == 30


def test_a_time_has_one_job() -> None:
    item = cron_job()
    assert not plan(item, job(item, 0)).steps


@pytest.mark.parametrize(
    ("policy", "created", "removed"), [("Allow", 1, 0), ("Forbid", 0, 0), ("Replace", 1, 1)]
)
def test_a_job_that_still_runs(policy: str, created: int, removed: int) -> None:
    item = cron_job(concurrencyPolicy=policy)
    found = plan(item, job(item, -1))
    assert (len(names(found, CreateStep)), len(names(found, DeleteStep))) == (created, removed)


def test_a_job_does_not_start_after_its_deadline() -> None:
    assert names(plan(cron_job(startingDeadlineSeconds=40)), CreateStep)
    assert names(plan(cron_job(startingDeadlineSeconds=2**63 - 1)), CreateStep)
    assert not plan(cron_job(startingDeadlineSeconds=20)).steps


def test_the_history_is_limited() -> None:
    item = cron_job(successfulJobsHistoryLimit=1, failedJobsHistoryLimit=0, suspend=True)
    jobs = job(item, -3, "Complete"), job(item, -2, "Complete"), job(item, -1, "Failed")
    assert names(plan(item, *jobs), DeleteStep) == [f"c-{MINUTE - 3}", f"c-{MINUTE - 1}"]


def test_times_are_those_of_the_time_zone() -> None:
    item = cron_job(schedule="30 15 * * *", timeZone="Asia/Kolkata")
    (created,) = (step.obj for step in plan(item).steps if isinstance(step, CreateStep))
    assert created["metadata"]["annotations"] == {SCHEDULED_TIMESTAMP: "2026-01-01T15:30:00+05:30"}


@pytest.mark.parametrize("day", ["2027-04-04", "2027-10-03"])
def test_a_half_hour_clock_change_loses_no_jobs(day: str) -> None:
    """The Jobs from 9:00 to 9:20 were skipped on these days."""
    zone = "Australia/Lord_Howe"
    midnight = datetime.fromisoformat(day).replace(tzinfo=ZoneInfo(zone))
    start, nine = midnight.astimezone(UTC), midnight.replace(hour=9).astimezone(UTC)
    schedule = CronJobSchedule("*/10 9 * * *", zone)
    assert schedule.next_schedule_time(start, start) == nine
    assert schedule.most_recent_schedule_time(start, nine + timedelta(minutes=5)) == nine


def test_the_end_of_an_active_job_is_an_event() -> None:
    item = cron_job()
    finished, deleted, running = job(item, -2, "Failed"), job(item, -1), job(item, 0)
    item["status"] = {"active": [active["metadata"] for active in (finished, deleted, running)]}
    events = CronJobController().plan(item, snapshot_of(NOW, item, finished, running)).events
    assert [(event.reason, event.message) for event in events] == [
        ("SawCompletedJob", f"Saw completed job: c-{MINUTE - 2}, condition: Failed"),
        ("MissingJob", f"Active job went missing: c-{MINUTE - 1}"),
    ]


@pytest.mark.parametrize("change", [{"schedule": "30 9 * * *"}, {"timeZone": "Asia/Tokyo"}])
def test_a_changed_schedule_has_missed_no_times(change: Json) -> None:
    """Editing the schedule of a nightly Job started it at once."""
    controller, item = CronJobController(), cron_job(schedule="30 18 * * *")

    def created_count(now: datetime) -> int:
        return len(names(controller.plan(item, snapshot_of(now, item)), CreateStep))

    assert created_count(NOW) == 0
    item["spec"] |= change
    assert [created_count(NOW + timedelta(hours=hours)) for hours in (0, 1, 24)] == [0, 0, 1]


def test_events_explain_jobs_that_are_skipped_late_or_manual() -> None:
    """`kubectl describe` did not say why no Job started."""

    def reasons(item: Json, *jobs: Json) -> list[str]:
        return [event.reason for event in plan(item, *jobs).events]

    item = cron_job(concurrencyPolicy="Forbid")
    item["metadata"]["creationTimestamp"] = "2026-01-01T00:00:00Z"
    assert reasons(item, job(item, -1)) == ["JobAlreadyActive"]
    assert reasons(item, job(item, 0)) == reasons(item, job(item, -100, "Complete")) == []
    assert reasons(item, job(item, -101, "Complete")) == ["TooManyMissedTimes"]
    manual = job(item, 5)
    manual["metadata"]["annotations"] = {}
    assert reasons(cron_job(suspend=True), manual) == ["UnexpectedJob"]
    assert reasons(cron_job(schedule="59 23 31 2 *")) == ["InvalidSchedule"]


@pytest.mark.parametrize("annotation", ["manual", "2030-01-01T00:00:00Z"])
def test_a_job_with_a_copied_annotation_is_manual(annotation: str) -> None:
    """`Replace` deleted it, and a bad or future time in it stopped the CronJob."""
    item = cron_job(concurrencyPolicy="Replace")
    manual = job(item, -1)
    manual["metadata"] |= {"name": "rerun", "annotations": {SCHEDULED_TIMESTAMP: annotation}}
    found = plan(item, manual)
    assert (names(found, CreateStep), names(found, DeleteStep)) == ([f"c-{MINUTE}"], [])


def test_an_interval_counts_from_the_last_run() -> None:
    """It counted from a change of the schedule or from the deadline, so runs were late or lost."""
    due = datetime(2026, 1, 1, 11, 0, 1, tzinfo=UTC)
    for spec in ({}, {"startingDeadlineSeconds": 60}):
        controller, item = CronJobController(), cron_job(schedule="@every 9h", **spec)
        controller.plan(item, snapshot_of(NOW, item))
        item["spec"]["schedule"] = "@every 1h"
        assert not controller.plan(item, snapshot_of(NOW, item)).steps
        found = controller.plan(item, snapshot_of(due, item))
        assert names(found, CreateStep) == [f"c-{int(due.timestamp()) // 60}"]
