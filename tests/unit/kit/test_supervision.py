"""Background tasks are restarted after a failure."""

from __future__ import annotations

import asyncio

import pytest

from decube.kit.clock import ManualClock
from decube.kit.exit_codes import ExitCode, StartFailure
from decube.kit.supervision import run_supervised
from decube.serving.part import Task


async def test_a_task_that_fails_starts_again() -> None:
    """An unexpected error in one background task ended the whole server."""
    clock = ManualClock()
    errors: list[Exception] = [
        asyncio.InvalidStateError("RPC already finished."),
        ExceptionGroup("one of several", [ValueError("unexpected")]),
    ]
    runs = 0

    async def run() -> None:
        nonlocal runs
        runs += 1
        if errors:
            raise errors.pop()

    reports: list[str] = []
    supervised = run_supervised(Task("work", run), clock, on_failure=reports.append)
    running = asyncio.create_task(supervised)
    while not running.done():
        await clock.advance(60)
    await running
    assert (runs, len(reports)) == (3, 2)
    assert reports[0] == "the task work failed and restarts: ValueError('unexpected')"


async def test_a_start_failure_in_a_task_ends_the_server() -> None:
    async def run() -> None:
        raise StartFailure("the store is stopped", ExitCode.STORE_STOPPED, hint="restart it")

    with pytest.raises(StartFailure, match="the store is stopped"):
        await run_supervised(Task("alarms", run), ManualClock())


async def test_a_cancelled_task_is_not_started_again() -> None:
    started = asyncio.Event()

    async def run() -> None:
        started.set()
        await asyncio.Event().wait()

    running = asyncio.create_task(run_supervised(Task("work", run), ManualClock()))
    await started.wait()
    running.cancel()
    with pytest.raises(asyncio.CancelledError):
        await running
