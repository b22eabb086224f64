"""Cron expressions, above all on the days when clocks change."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from itertools import islice, takewhile
from typing import TYPE_CHECKING

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from tests.support.effort import EFFORT

from decube.jobs.schedules.recurrence import cron_step_warnings, parse_cron, parse_date, parse_zone
from decube.kit.cron import MACROS
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from collections.abc import Container

BERLIN = "Europe/Berlin"
SPRING, AUTUMN = "2026-03-29", "2026-10-25"


def times_on(day: str, cron: str, zone: str = BERLIN) -> list[str]:
    """Return the times of a day, as the clocks there show them, with their offsets."""
    recurrence = parse_cron(cron, zone)
    start = parse_date(day, zone)
    end = parse_date(str(datetime.fromisoformat(day) + timedelta(days=1)), zone)
    before = start - timedelta(seconds=1)
    found = takewhile(lambda instant: instant < end, recurrence.after(before))
    return [f"{instant.astimezone(recurrence.zone):%H:%M%z}" for instant in found]


def test_a_daily_job_runs_once_on_each_day() -> None:
    assert times_on(SPRING, "30 2 * * *") == ["03:00+0200"], "02:30 does not exist"
    assert times_on(AUTUMN, "30 2 * * *") == ["02:30+0200"], "02:30 comes twice"
    for day in (SPRING, AUTUMN):
        assert len(times_on(day, "@daily")) == 1
        assert len(times_on(day, "0 12 * * *")) == 1


def test_two_times_in_one_gap_run_once() -> None:
    assert times_on(SPRING, "0 2,3 * * *") == ["03:00+0200"]
    assert times_on(SPRING, "0 2,4 * * *") == ["03:00+0200", "04:00+0200"]


def test_an_hourly_job_runs_in_each_real_hour() -> None:
    assert len(times_on(SPRING, "@hourly")) == 23
    assert len(times_on(AUTUMN, "@hourly")) == 25
    assert times_on(AUTUMN, "0 * * * *")[2:4] == ["02:00+0200", "02:00+0100"]


@pytest.mark.parametrize("day", ["2026-10-04", "2026-04-05"])
@pytest.mark.parametrize(
    ("cron", "minutes", "hours"),
    [
        ("* 2 * * *", range(60), {2}),
        ("*/20 2 * * *", {0, 20, 40}, {2}),
        ("*/20 9 * * *", {0, 20, 40}, {9}),
        ("40 * * * *", {40}, range(24)),
    ],
)
def test_clocks_can_change_by_half_an_hour(
    day: str, cron: str, minutes: Container[int], hours: Container[int]
) -> None:
    """The first half of each hour was missing for the rest of the day."""
    zone = "Australia/Lord_Howe"
    start = parse_date(day, zone)
    every = [(start + timedelta(minutes=n)).astimezone(parse_zone(zone)) for n in range(26 * 60)]
    matching = [
        local_time
        for local_time in every
        if local_time.minute in minutes and local_time.hour in hours
    ]
    expected = [
        f"{local_time:%H:%M%z}" for local_time in matching if f"{local_time:%Y-%m-%d}" == day
    ]
    assert times_on(day, cron, zone) == expected


def test_clocks_can_change_within_an_hour() -> None:
    """From 03:45 to 02:45 and back. The quarter of an hour after the change was missed."""
    zone = "Pacific/Chatham"
    assert times_on("2026-04-05", "*/15 2 * * *", zone)[3:] == ["02:45+1345", "02:45+1245"]
    assert times_on("2026-09-27", "*/15 3 * * *", zone) == ["03:45+1345"]


def test_a_day_can_lack_its_midnight() -> None:
    """It fired at 01:00 if the search came from an earlier day."""
    found = parse_cron("*/30 0 * * SUN", "America/Havana").after(datetime(2026, 3, 5, tzinfo=UTC))
    assert next(found) == datetime(2026, 3, 15, 4, tzinfo=UTC)


def test_a_start_in_the_repeated_hour_does_not_repeat_what_ran_in_the_first_one() -> None:
    second_0210 = datetime(2026, 10, 25, 1, 10, tzinfo=UTC)
    after = next(parse_cron("30 2 * * *", BERLIN).after(second_0210))
    assert after == datetime(2026, 10, 26, 1, 30, tzinfo=UTC)


@pytest.mark.parametrize(
    ("cron", "first"),
    [
        ("0 9 * * MON-FRI", "2026-01-01T09:00"),
        ("0 0 1 jan,jul *", "2026-07-01T00:00"),
        ("*/20 * * * *", "2026-01-01T00:20"),
        ("5/20 * * * *", "2026-01-01T00:05"),
        ("0 0 * * 7", "2026-01-04T00:00"),
        ("0 0 13 * 5", "2026-01-02T00:00"),
        ("  0   0 * * * ", "2026-01-02T00:00"),
        ("0 0 29 2 *", "2028-02-29T00:00"),
        ("@Weekly", "2026-01-04T00:00"),
    ],
)
def test_expressions_have_the_usual_meaning(cron: str, first: str) -> None:
    found = next(parse_cron(cron, "UTC").after(datetime(2026, 1, 1, tzinfo=UTC)))
    assert f"{found:%Y-%m-%dT%H:%M}" == first


@pytest.mark.parametrize(
    ("cron", "reason"),
    [
        ("", "does not have the 5 fields minute hour day-of-month month day-of-week"),
        ("0 0 * * * *", "does not have the 5 fields"),
        ("61 * * * *", "the minute '61' is wrong: use 0-59"),
        ("0 24 * * *", "the hour '24' is wrong: use 0-23"),
        ("0 0 * foo *", "the month 'foo' is wrong: use 1-12 or JAN-DEC"),
        ("0 0 * * mo", "the day-of-week 'mo' is wrong"),
        ("0 22-2 * * *", "the hour '22-2' is wrong: 22-2 runs backwards"),
        ("0 0 * * 8-1", "the day-of-week '8-1' is wrong"),
        ("0 0 * * SAT-SUN/0", "the day-of-week 'SAT-SUN/0' is wrong"),
        ("0 0 30 2 *", "'0 0 30 2 *' never comes"),
        ("@reboot", "'@reboot' is none of @yearly"),
        ("0 0 * * " + "1," * 200 + "1", "characters, at most 200"),
    ],
)
def test_a_wrong_expression_names_the_wrong_part(cron: str, reason: str) -> None:
    with pytest.raises(Invalid) as caught:
        parse_cron(cron, "UTC")
    assert reason in caught.value.message
    assert caught.value.field == "cron"


@pytest.mark.parametrize(
    ("zone", "hint"),
    [
        ("Berlin", "did you mean Europe/Berlin"),
        ("new york", "did you mean America/New_York"),
        ("CEST", "write it like Europe/Berlin"),
        ("../../etc/passwd", "write it like"),
        ("", "write it like"),
        ("Europe", "write it like"),
    ],
)
def test_an_unknown_time_zone_is_rejected_with_a_hint(zone: str, hint: str) -> None:
    with pytest.raises(Invalid, match=hint) as caught:
        parse_cron("@daily", zone)
    assert caught.value.field == "time_zone"


MOMENTS = st.datetimes(datetime(2026, 1, 1), datetime(2027, 1, 1)).map(  # noqa: DTZ001 - see map
    lambda instant: instant.replace(tzinfo=UTC)
)


@pytest.mark.effort
@settings(max_examples=50 * EFFORT, deadline=None)
@given(
    cron=st.sampled_from(["*/7 * * * *", "30 2 * * *", "0 */3 * * *", "15 1-3 * * 0", "@monthly"]),
    zone=st.sampled_from(["UTC", BERLIN, "America/New_York", "Australia/Lord_Howe"]),
    after=MOMENTS,
    hours=st.integers(0, 72),
)
def test_the_latest_time_is_the_last_one_of_the_period(
    cron: str, zone: str, after: datetime, hours: int
) -> None:
    until = after + timedelta(hours=hours)
    recurrence = parse_cron(cron, zone)
    every = list(takewhile(lambda instant: instant <= until, recurrence.after(after)))
    assert recurrence.latest(after, until) == (every[-1] if every else None)
    assert every == sorted(set(every))


def test_a_local_date_is_read_in_its_time_zone() -> None:
    assert parse_date("2026-07-01 08:00", BERLIN) == datetime(2026, 7, 1, 6, tzinfo=UTC)
    assert parse_date("2026-07-01T08:00:00Z", BERLIN) == datetime(2026, 7, 1, 8, tzinfo=UTC)
    assert parse_date(f"{AUTUMN}T02:30", BERLIN) == datetime(2026, 10, 25, 0, 30, tzinfo=UTC)
    with pytest.raises(Invalid, match="does not exist: the clocks of Europe/Berlin skip it"):
        parse_date(f"{SPRING}T02:30", BERLIN)
    for text in ("tomorrow", "", "2026-13-01"):
        with pytest.raises(Invalid, match="is not a date and time"):
            parse_date(text, BERLIN)
    for text in ("0001-01-01T00:00:00+05:00", "0001-01-01T00:00"):
        with pytest.raises(Invalid, match="out of range"):
            parse_date(text, BERLIN)


def test_every_short_form_has_times() -> None:
    for cron in MACROS:
        assert (
            len(list(islice(parse_cron(cron, BERLIN).after(datetime(2026, 1, 1, tzinfo=UTC)), 3)))
            == 3
        )


@pytest.mark.parametrize(
    ("cron", "same"),
    [
        ("0 0 * * SAT-SUN", "0 0 * * 6,0"),
        ("0 0 * * mon-sun", "0 0 * * *"),
        ("0 0 * * WED,5-1", "0 0 * * 0,1,3,5,6"),
        ("0 0 * * FRI-TUE/2", "0 0 * * 5,0,2"),
        ("0 0 1 NOV-FEB *", "0 0 1 1,2,11,12 *"),
    ],
)
def test_ranges_of_weekdays_and_months_wrap_around(cron: str, same: str) -> None:
    start = datetime(2026, 1, 1, tzinfo=UTC)
    found, expected = (
        list(islice(parse_cron(text, "UTC").after(start), 9)) for text in (cron, same)
    )
    assert found == expected


@pytest.mark.parametrize("cron", ["*/90 * * * *", "0 */36 * * *", "0 0 1,*/45 * *", "0 0 * * */14"])
def test_a_step_beyond_its_field_gets_a_warning(cron: str) -> None:
    """`*/90` ran every hour, silently."""
    (warning,) = cron_step_warnings(cron)
    assert "has a step above" in warning
    assert not cron_step_warnings("*/60 */24 * */12 */7")
