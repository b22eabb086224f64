"""Simulated jobs end as their variables say."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from decube.jobs.executor.runtimes.simulated import SimulatedJobRuntime
from decube.jobs.protocol import Assignment
from decube.jobs.types import Task
from decube.kit.boot_clock import seconds_since_boot

if TYPE_CHECKING:
    from pathlib import Path

    from decube.jobs.executor.supervisor.protocol import AttemptResult


class Events:
    def __init__(self) -> None:
        self.ends: asyncio.Queue[AttemptResult] = asyncio.Queue()
        self.starts: list[str] = []

    def started(self, so_far: AttemptResult, log: str) -> None:
        assert not log
        self.starts.append(so_far["id"])

    def logged(self, attempt: str, size: int) -> None:
        raise AssertionError((attempt, size))

    def ended(self, end: AttemptResult, log: str) -> None:
        assert not log
        self.ends.put_nowait(end)


def assignment(**environment: str) -> Assignment:
    return Assignment(run="1", attempt=2, job="a", task=Task(), environment=environment)


async def test_jobs_end_as_their_variables_say(tmp_path: Path) -> None:
    runtime, events = SimulatedJobRuntime(tmp_path), Events()
    await runtime.open(events)
    runtime.renew(seconds_since_boot() + 1000, seconds_since_boot() + 1000)
    runtime.start(assignment(SIMULATED_EXIT_CODE="3"))
    assert (events.ends.get_nowait()["exit_code"], events.starts) == (3, [])
    runtime.start(assignment(SIMULATED_SECONDS="0.01"))
    assert (events.ends.empty(), events.starts) == (True, ["1.2"])
    end = await events.ends.get()
    assert (end["cause"], end["exit_code"]) == ("exit", 0)
    runtime.start(assignment(SIMULATED_SECONDS="1000"))
    runtime.stop("1.2", "cancelled", 0.0)
    end = events.ends.get_nowait()
    assert (end["cause"], end["exit_code"]) == ("cancelled", 143)
