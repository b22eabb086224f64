"""Uploads of logs to a server that responds late."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from decube.parts.jobs.executor.attempts import LocalAttempt
from decube.parts.jobs.executor.uploads import LogUploader

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.parts.jobs.protocol import LogAppend, LogOutcome

LOGS = 40


class SilentServer:
    """Takes requests and does not respond: the logs are not saved yet."""

    async def append_logs(self, appends: Sequence[LogAppend]) -> list[LogOutcome]:
        await asyncio.Event().wait()
        raise AssertionError(appends)


async def test_results_do_not_wait_until_earlier_logs_are_saved() -> None:
    """Results were reported in bursts, once a second."""
    reported: asyncio.Queue[LocalAttempt] = asyncio.Queue()
    uploads = LogUploader(SilentServer(), reported.put_nowait, reported.put_nowait)  # type: ignore[arg-type]
    running = asyncio.create_task(uploads.run())
    for number in range(LOGS):
        attempt = LocalAttempt(f"{number}.1")
        attempt.result = {
            "id": f"{number}.1",
            "cause": "exit",
            "exit_code": 0,
            "reason": "",
            "started_at": "",
            "finished_at": "",
            "log_bytes": 0,
            "keep": False,
        }
        uploads.changed(attempt)
        await asyncio.sleep(0.005)
    for _ in range(LOGS):
        await asyncio.wait_for(reported.get(), 20)
    running.cancel()
