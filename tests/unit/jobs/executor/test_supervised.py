"""The supervisor passes nothing of the executor's process on to jobs."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path
from typing import TYPE_CHECKING

from tests.support.waiting import WAIT_S_MAX

from decube.jobs.executor.runtimes.supervised import process_runtime
from decube.jobs.protocol import Assignment
from decube.jobs.types import Task
from decube.kit.boot_clock import seconds_since_boot

if TYPE_CHECKING:
    from decube.jobs.executor.supervisor.protocol import AttemptResult


class Events:
    def __init__(self) -> None:
        self.log: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()

    def started(self, _result: AttemptResult, _log: str) -> None:
        pass

    def logged(self, _attempt: str, _size: int) -> None:
        pass

    def ended(self, _result: AttemptResult, log: str) -> None:
        self.log.set_result(Path(log).read_bytes())


async def test_a_job_inherits_no_descriptor_of_the_executor(tmp_path: Path) -> None:
    """Jobs could use the files that the executor's parent had open, also as another user."""
    runtime, events = process_runtime(tmp_path, None), Events()
    private = os.open(tmp_path / "private", os.O_CREAT | os.O_WRONLY)
    try:
        os.set_inheritable(private, True)  # noqa: FBT003 - the signature of the library
        await runtime.open(events)
        runtime.renew(seconds_since_boot() + WAIT_S_MAX, seconds_since_boot() + WAIT_S_MAX)
        task = Task(command=("ls", "/proc/self/fd"))
        runtime.start(Assignment(run="1", attempt=1, job="list", task=task))
        log = await asyncio.wait_for(events.log, WAIT_S_MAX)
    finally:
        os.close(private)
        await runtime.close()
    assert log.split() == [b"0", b"1", b"2", b"3"]  # `ls` opens the last one
