"""What users do with schedules, and what happens while an earlier run is unfinished."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.unit.jobs.schedules.conftest import ADA, BOB

from decube.jobs.schedules.service import ScheduleChange
from decube.jobs.schedules.types import due_time
from decube.kit.errors import AlreadyExists, Conflict, Invalid, NotFound

if TYPE_CHECKING:
    from tests.unit.jobs.schedules.conftest import Scene

    from decube.jobs.schedules.types import Overlap

HOURLY = ScheduleChange(job="backup", cron="@hourly")


async def pass_hours(scene: Scene, count: int) -> None:
    """Start what is due after each hour, as the timer does."""
    for _ in range(count):
        await scene.clock.advance(3600)
        schedule, now = await scene.schedules.get("hourly"), scene.clock.now()
        time = due_time(schedule, now)
        assert time == now
        await scene.launcher.launch_due(schedule, time, now)


@pytest.mark.parametrize(
    ("overlap", "queued", "cancelled", "reason"),
    [
        ("skip", ["13:00"], [], "run run-1 is unfinished"),
        ("queue", ["13:00", "14:00"], [], "run run-2 waits already"),
        ("replace", ["13:00", "14:00", "15:00"], ["run-1", "run-2"], ""),
        ("allow", ["13:00", "14:00", "15:00"], [], ""),
    ],
)
async def test_the_overlap_policy_decides_while_a_run_is_unfinished(
    scene: Scene, overlap: Overlap, queued: list[str], cancelled: list[str], reason: str
) -> None:
    change = ScheduleChange(job="backup", cron="@hourly", overlap=overlap)
    await scene.schedules.create("hourly", change, ADA)
    await pass_hours(scene, 3)
    assert scene.runs.times == queued
    assert scene.runs.cancelled == cancelled
    assert (await scene.schedules.get("hourly")).status.last_reason == reason
    assert all(run.is_alone == (overlap in ("queue", "replace")) for run in scene.runs.queued)
    scene.runs.ended = {run.id for run in scene.runs.queued}
    await pass_hours(scene, 1)
    assert scene.runs.times == [*queued, "16:00"]


async def test_each_change_authorizes_its_job_once(scene: Scene) -> None:
    await scene.schedules.create("hourly", HOURLY, ADA)
    assert scene.runs.authorized == ["backup"]
    await scene.schedules.update("hourly", HOURLY, BOB)
    assert scene.runs.authorized == ["backup", "backup"]


async def test_a_run_that_a_user_starts_counts_for_the_overlap(scene: Scene) -> None:
    await scene.schedules.create("hourly", HOURLY, ADA)
    run_id = await scene.schedules.trigger("hourly", BOB)
    assert (scene.runs.users, scene.runs.queued[0].scheduled_at) == ([BOB], "")
    with pytest.raises(Conflict, match=f"starts no run now: run {run_id} is unfinished"):
        await scene.schedules.trigger("hourly", BOB)
    await pass_hours(scene, 1)
    assert len(scene.runs.queued) == 1
    scene.runs.ended.add(run_id)
    await pass_hours(scene, 1)
    assert len(scene.runs.queued) == 2


async def test_of_two_runs_that_start_in_the_same_moment_one_is_rejected(scene: Scene) -> None:
    await scene.schedules.create("hourly", HOURLY, ADA)

    async def trigger_first() -> None:
        scene.runs.before_queueing = None
        await scene.schedules.trigger("hourly", BOB)

    scene.runs.before_queueing = trigger_first
    with pytest.raises(Conflict):
        await scene.schedules.trigger("hourly", ADA)
    assert scene.runs.users == [BOB]


async def test_a_replaced_run_is_cancelled_only_by_the_server_that_starts_the_next(
    scene: Scene,
) -> None:
    """A slower server must not cancel the run that a faster one has just started."""
    change = ScheduleChange(job="backup", cron="@hourly", overlap="replace")
    await scene.schedules.create("hourly", change, ADA)
    await pass_hours(scene, 1)
    old = await scene.schedules.get("hourly")
    await pass_hours(scene, 1)
    with pytest.raises(Conflict):
        await scene.launcher.launch_due(old, scene.clock.now(), scene.clock.now())
    assert scene.runs.cancelled == ["run-1"]


async def test_a_change_keeps_other_fields_and_gives_the_schedule_to_its_user(scene: Scene) -> None:
    await scene.schedules.create("hourly", HOURLY, ADA)
    await scene.clock.advance(7200)
    change = ScheduleChange(at="2026-02-01T08:00", time_zone="Europe/Berlin")
    changed = await scene.schedules.update("hourly", change, BOB)
    spec = changed.spec
    assert (spec.job, spec.cron, spec.at) == ("backup", "", "2026-02-01T07:00:00Z")
    assert spec.owner == BOB
    assert due_time(changed, scene.clock.now()) is None, "the old times are not caught up"
    back = await scene.schedules.update("hourly", ScheduleChange(cron="@daily"), BOB)
    assert (back.spec.cron, back.spec.at) == ("@daily", "")


@pytest.mark.parametrize(
    ("change", "error", "message"),
    [
        (ScheduleChange(cron="@daily"), Invalid, "job is required"),
        (ScheduleChange(job="backup"), Invalid, "either cron or at"),
        (
            ScheduleChange(job="backup", cron="@daily", at="2027-01-01"),
            Invalid,
            "either cron or at",
        ),
        (ScheduleChange(job="backup", cron="x"), Invalid, "does not have the 5"),
        (ScheduleChange(job="backup", at="2025-01-01"), Invalid, "is in the past"),
        (ScheduleChange(job="backup", at="soon"), Invalid, "is not a date and time"),
        (ScheduleChange(job="backup", cron="@daily", time_zone="Berlin"), Invalid, "Europe/Berlin"),
        (ScheduleChange(job="backup", cron="@daily", catch_up_seconds=5), Invalid, "not between"),
        (ScheduleChange(job="other", cron="@daily"), NotFound, "job other not found"),
    ],
)
async def test_a_schedule_that_could_never_run_is_rejected(
    scene: Scene, change: ScheduleChange, error: type[Exception], message: str
) -> None:
    with pytest.raises(error, match=message):
        await scene.schedules.create("wrong", change, ADA)
    with pytest.raises(NotFound):
        await scene.schedules.get("wrong")


async def test_a_name_is_used_once_and_free_after_deletion(scene: Scene) -> None:
    await scene.schedules.create("hourly", HOURLY, ADA)
    with pytest.raises(AlreadyExists):
        await scene.schedules.create("hourly", HOURLY, ADA)
    assert await scene.schedules.delete("hourly")
    assert not await scene.schedules.delete("hourly")
    await scene.schedules.create("hourly", HOURLY, ADA)
    assert [item.metadata.name for item in (await scene.schedules.list()).items] == ["hourly"]
