"""The process of etcd, as its manager sees it."""

from __future__ import annotations

import asyncio
import warnings
from pathlib import Path

import pytest
from tests.support.waiting import WAIT_S_MAX, wait_until

from decube.etcd_clusters.process.binary import EtcdBinary, Version
from decube.etcd_clusters.process.etcd_process import EtcdProcess

SLEEP = EtcdBinary(Path("/bin/sleep"), Version(3, 7))


async def test_several_tasks_wait_for_the_end(tmp_path: Path) -> None:
    """The end was reported to one task only, so each stop of a manager took 10 s."""
    process = EtcdProcess.start(SLEEP, ["1000"], tmp_path)
    cancelled = asyncio.create_task(process.wait())
    waiting = asyncio.create_task(process.wait())
    await asyncio.sleep(0)
    cancelled.cancel()
    async with asyncio.timeout(WAIT_S_MAX):
        await asyncio.gather(process.stop(), waiting)
    assert process.exit_description == "it was ended by SIGTERM"


async def test_a_program_that_ends_at_once_is_reported(tmp_path: Path) -> None:
    """The manager failed itself when etcd ended before it was looked at."""
    for _ in range(20):
        process = EtcdProcess.start(EtcdBinary(Path("/bin/false"), Version(3, 7)), [], tmp_path)
        async with asyncio.timeout(WAIT_S_MAX):
            await process.wait()
        assert process.exit_description == "it exited with 1"


async def test_an_etcd_without_a_leader_can_be_ended_soon(tmp_path: Path) -> None:
    """Ctrl-C took up to 10 s without a majority, because etcd waits for its last requests."""
    shell = EtcdBinary(Path("/bin/sh"), Version(3, 7))
    ready = tmp_path / "ready"
    script = f"trap '' TERM; touch {ready}; exec sleep 1000"
    process = EtcdProcess.start(shell, ["-c", script], tmp_path)
    wait_until(ready.exists, "it ignores the signal")
    await process.stop(within_s=0)
    assert process.exit_description == "it was ended by SIGKILL"


async def test_a_process_is_adopted_if_its_pid_file_was_not_written(tmp_path: Path) -> None:
    """After a kill of the manager at this point, the orphan kept the ports."""
    obstacle = tmp_path / "etcd.pid.partial"
    obstacle.mkdir()
    with warnings.catch_warnings(action="ignore"), pytest.raises(IsADirectoryError):
        EtcdProcess.start(SLEEP, ["30"], tmp_path)
    obstacle.rmdir()
    orphan = EtcdProcess.adopt(tmp_path)
    assert orphan is not None
    assert orphan.arguments == ("30",)
    await orphan.stop()
    assert EtcdProcess.adopt(tmp_path) is None
