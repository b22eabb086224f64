"""Problems of the store are logged once."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any

import pytest
from structlog.testing import capture_logs

from decube.daemon.maintenance.tasks.store_alarms import (
    FAILURE_REPORTED_S,
    POLL_INTERVAL_S,
    STOPPED_GRACE_S,
    monitor_store,
)
from decube.kit.clock import ManualClock
from decube.kit.errors import Closed
from decube.kit.exit_codes import ExitCode, StartFailure
from decube.kit.tasks import cancel_and_wait

if TYPE_CHECKING:
    from collections.abc import Callable, MutableMapping


async def entries_of(
    problems: Callable[[], tuple[str | None, str | None]], alarm: Callable[[], str] = str
) -> list[MutableMapping[str, Any]]:
    """Return the log's entries until the store is closed."""
    clock = ManualClock()
    with capture_logs() as entries:
        task = asyncio.create_task(monitor_store(problems, alarm, clock))
        await asyncio.sleep(0)
        await clock.advance(10 * POLL_INTERVAL_S)
        await task
    return entries


async def test_each_problem_is_logged_once() -> None:
    problems: list[tuple[str | None, str | None]] = [
        (None, None),
        (None, "no room"),
        (None, "no room"),
        ("the disk failed", "no room"),
        ("the disk failed", "another reason"),
    ]

    def check() -> tuple[str | None, str | None]:
        if not problems:
            raise Closed("the store is closed")
        return problems.pop(0)

    assert [(event["log_level"], event["reason"]) for event in await entries_of(check)] == [
        ("warning", "no room"),
        ("error", "the disk failed"),
        ("warning", "another reason"),
    ]


async def test_a_failed_maintenance_is_a_problem_for_a_while() -> None:
    """A full disk was only in the log until the store stopped writing."""
    clock, problems = ManualClock(), list[str]()
    task = asyncio.create_task(
        monitor_store(lambda: (None, "no room"), str, clock, problems.append)
    )
    await asyncio.sleep(0)
    await clock.advance(FAILURE_REPORTED_S - POLL_INTERVAL_S)
    assert all(problem.endswith("failed: no room") for problem in problems)
    await clock.advance(2 * POLL_INTERVAL_S)
    assert problems[0] != problems[-1] == ""
    await cancel_and_wait(task)


async def test_an_alarm_and_its_end_are_logged_once() -> None:
    alarms = ["", "NOSPACE", "NOSPACE", "", "NOSPACE"]

    def check() -> tuple[None, None]:
        if not alarms:
            raise Closed("the store is closed")
        return None, None

    events = await entries_of(check, lambda: alarms.pop(0))
    assert [(event["log_level"], event["alarm"]) for event in events] == [
        ("error", "NOSPACE"),
        ("info", "NOSPACE"),
        ("error", "NOSPACE"),
    ]


async def test_a_server_whose_store_stopped_writing_exits_after_a_grace_period() -> None:
    clock = ManualClock()
    task = asyncio.create_task(monitor_store(lambda: ("the disk failed", None), str, clock))
    await asyncio.sleep(0)
    await clock.advance(STOPPED_GRACE_S - POLL_INTERVAL_S)
    assert not task.done()
    await clock.advance(2 * POLL_INTERVAL_S)
    with pytest.raises(StartFailure, match="the disk failed") as ended:
        await task
    assert ended.value.exit_code == ExitCode.STORE_STOPPED
