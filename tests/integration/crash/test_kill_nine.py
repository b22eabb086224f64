"""`kill -9` at any moment during load loses no acknowledged write.

Each round kills the server's process at a random moment while clients write, starts it again with
the same data, and compares this data with the acknowledged writes. All rounds use one data
directory, so that recovery is also tested with the files of earlier recoveries.
"""

from __future__ import annotations

import asyncio
import os
from typing import TYPE_CHECKING

import pytest
from tests.support.peers import peer
from tests.support.store.acknowledged_load import AcknowledgedLoad, Ledger, WatchMirror, read_all

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.node import NodeProcess

READY_SECONDS_MAX = 30.0
WRITES_BEFORE_KILL = 100
EXTRA_WRITES_MAX = 97


async def kill_under_load(node: NodeProcess, ledger: Ledger, mirror: WatchMirror) -> None:
    """Start the server, kill it at a random moment during load, and wait for the clients to end."""
    node.ensure_started()
    minimum = ledger.writes + WRITES_BEFORE_KILL
    async with asyncio.timeout(READY_SECONDS_MAX), asyncio.TaskGroup() as tasks:
        tasks.create_task(AcknowledgedLoad(ledger).run(node.etcd_address, node.starts))
        tasks.create_task(mirror.follow(node.etcd_address))
        await ledger.wait_until_written(minimum)
        # This number varies from run to run, so that the kill can hit any moment of a group commit.
        await ledger.wait_until_written(minimum + ledger.writes % EXTRA_WRITES_MAX)
        node.kill()


async def check_after_restart(node: NodeProcess, ledger: Ledger, mirror: WatchMirror) -> None:
    """Start the server again; compare its data, revision and watch with the ledger."""
    node.ensure_started()
    found, revision = await read_all(node.etcd_address)
    assert ledger.losses(found) == []
    assert revision >= ledger.revision, "an acknowledged revision was lost"
    async with asyncio.timeout(READY_SECONDS_MAX):
        await mirror.follow(node.etcd_address, until=ledger.revision)
    ledger.settle(found)


async def crash_rounds(node: NodeProcess, rounds: int) -> None:
    """Crash, restart and check repeatedly; then compare the watch with the whole history."""
    ledger, mirror = Ledger(), WatchMirror()
    for _ in range(rounds):
        await kill_under_load(node, ledger, mirror)
        await check_after_restart(node, ledger, mirror)
        node.kill()
    node.ensure_started()
    fresh = WatchMirror()
    async with asyncio.timeout(READY_SECONDS_MAX):
        await fresh.follow(node.etcd_address, until=ledger.revision)
    resumed, whole = mirror.seen_through(ledger.revision), fresh.seen_through(ledger.revision)
    assert resumed == whole, "a resumed watch lost, repeated or reordered an event"
    assert ledger.writes >= rounds * WRITES_BEFORE_KILL


@pytest.mark.timeout(400)
async def test_a_few_kills_lose_no_acknowledged_write(node: NodeProcess) -> None:
    await crash_rounds(node, rounds=6)


@pytest.mark.slow
@pytest.mark.timeout(4000)
async def test_three_hundred_kills_lose_no_acknowledged_write(node: NodeProcess) -> None:
    await crash_rounds(node, rounds=300)


async def test_a_kill_during_etcds_benchmark_loses_no_acknowledged_write(
    node: NodeProcess, tmp_path: Path
) -> None:
    node.ensure_started()
    ledger, mirror = Ledger(), WatchMirror()
    with (tmp_path / "benchmark.log").open("wb") as log:
        load = await asyncio.create_subprocess_exec(
            peer("benchmark"), f"--endpoints={node.etcd_address}", "--conns=10", "--clients=100",
            "put", "--total=10000000", "--val-size=256", "--key-space-size=100000",
            stdout=log, stderr=log, env={"PATH": os.environ["PATH"]},
        )  # fmt: skip
        try:
            await kill_under_load(node, ledger, mirror)
        finally:
            load.kill()
            await load.wait()
    await check_after_restart(node, ledger, mirror)
