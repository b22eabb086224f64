"""Each scheduled time gets one run, whichever server leads."""

from __future__ import annotations

import asyncio
from datetime import UTC, datetime

import pytest
from tests.support.waiting import WAIT_S_MAX, wait_until_rejected
from tests.unit.jobs.schedules.conftest import ADA, Scene

from decube.access.users import User
from decube.jobs.definitions.secrets import KeyMissing
from decube.jobs.schedules.launcher import ScheduleLauncher
from decube.jobs.schedules.service import ScheduleChange
from decube.kit.clock import ManualClock
from decube.kit.errors import Denied, NotFound, Unavailable

HOURLY = ScheduleChange(job="backup", cron="@hourly", arguments={"to": "nas"}, overlap="allow")
EVERY_MINUTE = ScheduleChange(job="backup", cron="* * * * *", overlap="allow")


async def test_a_run_starts_at_each_time_and_belongs_to_the_schedule(scene: Scene) -> None:
    await scene.schedules.create("hourly", HOURLY, ADA)
    async with scene.timer():
        await scene.advance_to("12:59")
        assert scene.runs.queued == []
        await scene.advance_to("14:30")
        await scene.wait_for_runs(2)
    assert scene.runs.times == ["13:00", "14:00"]
    run = scene.runs.queued[-1]
    assert (run.schedule, run.arguments.plain) == ("hourly", {"to": "nas"})
    assert scene.runs.users == [ADA, ADA]
    status = (await scene.schedules.get("hourly")).status
    assert (status.last_time, status.last_run) == ("2026-01-01T14:00:00Z", run.id)


async def test_a_new_and_a_changed_schedule_wake_the_timer(scene: Scene) -> None:
    await scene.schedules.create("yearly", ScheduleChange(job="backup", cron="@yearly"), ADA)
    async with scene.timer():
        await scene.advance_to("12:30")
        await scene.schedules.create(
            "soon", ScheduleChange(job="backup", at="2026-01-01T13:00"), ADA
        )
        await scene.schedules.update("yearly", ScheduleChange(cron="5 13 * * *"), ADA)
        await scene.advance_to("13:00")
        await scene.wait_for_runs(1)
        await scene.advance_to("13:30")
        await scene.wait_for_runs(2)
    assert [run.schedule for run in scene.runs.queued] == ["soon", "yearly"]


async def test_after_an_outage_only_the_latest_time_runs(scene: Scene) -> None:
    await scene.schedules.create("often", EVERY_MINUTE, ADA)
    await scene.clock.advance(5 * 3600 + 30)
    async with scene.timer():
        await scene.wait_for_runs(1)
        await scene.advance_to("17:01")
        await scene.wait_for_runs(2)
    assert scene.runs.times == ["17:00", "17:01"]
    assert (await scene.schedules.get("often")).status.missed_count == 5 * 60 - 1


async def test_a_time_that_was_missed_for_too_long_has_no_run_and_a_reason(scene: Scene) -> None:
    nightly = ScheduleChange(job="backup", cron="0 13 * * *", catch_up_seconds=600)
    await scene.schedules.create("nightly", nightly, ADA)
    await scene.clock.advance(2 * 3600)
    async with scene.timer():
        await scene.advance_to("14:01")
    assert scene.runs.queued == []
    status = (await scene.schedules.get("nightly")).status
    assert status.last_time == "2026-01-01T13:00:00Z"
    assert "no server started it until 2026-01-01T14:00:00Z" in status.last_reason


async def test_two_servers_that_both_believe_to_lead_start_one_run(scene: Scene) -> None:
    for name in ("a", "b", "c"):
        await scene.schedules.create(name, HOURLY, ADA)
    async with scene.timer(), scene.timer():
        for hour in range(13, 19):
            await scene.advance_to(f"{hour}:00")
            await scene.wait_for_runs(3 * (hour - 12))
        await scene.advance_to("18:30")
    hours = [f"{hour}:00" for hour in range(13, 19) for _ in range(3)]
    assert sorted(scene.runs.times) == hours


async def test_a_run_whose_confirmation_was_lost_is_not_repeated_by_the_next_leader(
    scene: Scene,
) -> None:
    await scene.schedules.create("hourly", HOURLY, ADA)
    leader = "first"

    def lose_leadership_and_response() -> None:
        nonlocal leader
        leader = "second"
        scene.runs.after_queueing = lambda: None
        raise Unavailable("the connection was lost")

    scene.runs.after_queueing = lose_leadership_and_response
    async with scene.timer(lambda: leader == "first"), scene.timer(lambda: leader == "second"):
        await scene.advance_to("13:05")
        await scene.wait_for_runs(1)
        await scene.advance_to("14:30")
        await scene.wait_for_runs(2)
    assert scene.runs.times == ["13:00", "14:00"]


async def test_a_schedule_that_is_paused_at_the_last_moment_starts_nothing(scene: Scene) -> None:
    """Whether it is paused is a condition of the transaction, not only read before."""
    await scene.schedules.create("hourly", HOURLY, ADA)
    paused = asyncio.Event()

    async def pause() -> None:
        await scene.schedules.set_paused("hourly", ADA, paused=True)
        paused.set()

    scene.runs.before_queueing = pause
    async with scene.timer():
        await scene.advance_to("13:00")
        await asyncio.wait_for(paused.wait(), WAIT_S_MAX)
        scene.runs.before_queueing = None
        await scene.clock.advance(3 * 3600)
        assert scene.runs.queued == []
        await scene.schedules.set_paused("hourly", ADA, paused=False)
        await scene.advance_to("17:30")
        await scene.wait_for_runs(1)
    assert scene.runs.times == ["17:00"], "times of the pause are not caught up"


async def test_times_run_again_after_a_clock_was_wrong(scene: Scene) -> None:
    """Nothing ran until the time that a server had believed it was."""
    await scene.schedules.create("hourly", HOURLY, ADA)
    ahead = Scene(scene.store, ManualClock(datetime(2026, 1, 1, 17, 30, tzinfo=UTC)))
    async with ahead.timer():
        await ahead.wait_for_runs(1)
    async with scene.timer():
        await scene.advance_to("14:30")
        await scene.wait_for_runs(2)
    assert scene.runs.times == ["13:00", "14:00"]


async def test_a_change_at_a_server_whose_clock_is_behind_repeats_no_time(scene: Scene) -> None:
    """A time ran twice if its schedule was changed on another server a moment later."""
    await scene.schedules.create("hourly", HOURLY, ADA)
    ahead = Scene(scene.store, ManualClock(datetime(2026, 1, 1, 13, tzinfo=UTC)))
    async with ahead.timer():
        await ahead.wait_for_runs(1)
        await scene.clock.advance(59 * 60)
        await scene.schedules.update("hourly", ScheduleChange(overlap="allow"), ADA)
        await ahead.advance_to("14:30")
        await ahead.wait_for_runs(2)
    assert ahead.runs.times == ["13:00", "14:00"]


async def test_a_run_that_is_rejected_is_recorded_and_later_times_still_run(scene: Scene) -> None:
    await scene.schedules.create("hourly", HOURLY, ADA)
    scene.runs.rejection = NotFound("job backup not found")
    async with scene.timer():
        await scene.advance_to("13:30")
        status = (await scene.schedules.get("hourly")).status
        assert (status.last_run, status.last_reason) == ("", "job backup not found")
        scene.runs.rejection = None
        await scene.advance_to("14:30")
        await scene.wait_for_runs(1)
    assert scene.runs.times == ["14:00"]


async def test_a_time_is_missed_once_the_owner_has_lost_the_right(scene: Scene) -> None:
    """The schedule of a revoked user kept running."""

    async def revoked(_schedule: object) -> User:
        raise Denied("its owner was revoked")

    schedule, due = await scene.schedules.create("hourly", HOURLY, ADA), scene.clock.now()
    await ScheduleLauncher(scene.objects, scene.runs, revoked).launch_due(schedule, due, due)
    status = (await scene.schedules.get("hourly")).status
    assert (scene.runs.queued, status.last_missed_reason) == ([], "its owner was revoked")


async def test_the_requester_of_a_run_is_an_author_of_the_schedule_that_it_creates(
    scene: Scene,
) -> None:
    """That user could approve the schedule's runs."""
    facts = {"run": "1", "job": "setup", "requester": "rita"}
    extra = tuple((f"decube.io/{key}", (value,)) for key, value in facts.items())
    run = User(name="account", method="run-token", extra=extra)
    assert (await scene.schedules.create("hourly", HOURLY, run)).spec.authors == ("rita", "account")


async def test_times_are_missed_while_the_key_of_the_arguments_is_missing(scene: Scene) -> None:
    """Each time was retried until the next one took its place, and none was recorded."""
    schedule = await scene.schedules.create("hourly", HOURLY, ADA)
    scene.runs.rejection = KeyMissing("this server lacks the key")
    first, second = (datetime(2026, 1, 1, hour, tzinfo=UTC) for hour in (13, 14))
    with pytest.raises(KeyMissing):
        await scene.launcher.launch_due(schedule, first, first)
    await scene.launcher.launch_due(schedule, second, second)
    status = (await scene.schedules.get("hourly")).status
    assert (status.missed_count, status.last_missed_reason) == (2, "this server lacks the key")


async def test_a_date_runs_once_and_its_schedule_is_deleted_later(scene: Scene) -> None:
    once = ScheduleChange(job="backup", at="2026-01-01T15:00", time_zone="Europe/Berlin")
    await scene.schedules.create("once", once, ADA)
    async with scene.timer():
        await scene.advance_to("16:00")
        await scene.wait_for_runs(1)
        assert (await scene.schedules.get("once")).status.last_run == "run-1"
    await scene.clock.advance(8 * 24 * 3600)
    async with scene.timer():
        await wait_until_rejected(NotFound, lambda: scene.schedules.get("once"))
    assert scene.runs.times == ["14:00"]
