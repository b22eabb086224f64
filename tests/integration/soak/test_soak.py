"""The resources of a server do not grow during an hour of mixed load.

In the first quarter the server is restarted, by SIGTERM and by `kill -9` in turn. Then one process
runs for the other three quarters, with compactions and snapshots, and its resources are measured.
One more restart ends the run. `SOAK_MINUTES` sets another duration.
"""

from __future__ import annotations

import asyncio
import logging
import os
from dataclasses import dataclass
from typing import TYPE_CHECKING

import grpc
import httpx2
import pytest
from tests.support.pb.etcd import rpc_pb2_grpc
from tests.support.processes.growth import Resources, Series, resources
from tests.support.store.mixed_load import PREFIX, PREFIX_END, MixedLoad

from decube.pb.etcd import rpc_pb2

if TYPE_CHECKING:
    from tests.support.node import NodeProcess

LOG = logging.getLogger(__name__)
MINUTES = float(os.environ.get("SOAK_MINUTES", "60"))
SAMPLES = 400
KEPT_REVISIONS = 1_000
# With these settings old segments are removed during the run. By default this takes days.
SHORT_LOG = {"DECUBE_STORE_LOG_RETENTION_BYTES": "0", "DECUBE_SNAPSHOT_ENABLED": "false"}


@dataclass(frozen=True)
class Plan:
    """The duration of a run, and the intervals of its actions."""

    seconds: float
    pause_s: float
    restarts: int
    # The allocator keeps the memory that the threads of the first snapshots used.
    snapshots_first: int = 0

    @property
    def sample_s(self) -> float:
        return self.seconds / SAMPLES

    @property
    def restart_s(self) -> float:
        """The restarts, and a pause after the last one, fill the first quarter."""
        return self.seconds / 4 / (self.restarts + 1)

    @property
    def compact_s(self) -> float:
        return max(self.seconds / 120, 0.5)

    @property
    def snapshot_s(self) -> float:
        return max(self.seconds / 60, 1.0)


async def compact(node: NodeProcess, plan: Plan) -> None:
    """Compact all but the latest revisions, at regular intervals."""
    while True:
        await asyncio.sleep(plan.compact_s)
        async with grpc.aio.insecure_channel(node.etcd_address) as channel:
            kv = rpc_pb2_grpc.KVStub(channel)
            head = await kv.Range(rpc_pb2.RangeRequest(key=b"any"), wait_for_ready=True)
            revision = head.header.revision - KEPT_REVISIONS
            if revision > 0:
                await kv.Compact(rpc_pb2.CompactionRequest(revision=revision))


async def snapshot(node: NodeProcess, plan: Plan) -> None:
    """Create and delete snapshots at regular intervals."""
    while True:
        await asyncio.sleep(plan.snapshot_s)
        await snapshot_once(node)


async def snapshot_once(node: NodeProcess) -> None:
    """Create a snapshot and delete it."""
    base = f"http://{node.rest_address}/api/v1/snapshots"
    async with httpx2.AsyncClient(timeout=60.0) as client:
        created = (await client.post(base)).raise_for_status()
        name = created.json()["snapshot"]["id"]
        (await client.delete(f"{base}/{name}")).raise_for_status()


async def restart_repeatedly(node: NodeProcess, plan: Plan) -> None:
    """Restart the server during the first quarter, and create the first snapshots."""
    for number in range(plan.restarts):
        await asyncio.sleep(plan.restart_s)
        if number % 2:
            node.kill()
        else:
            assert await asyncio.to_thread(node.stop) == 0
        await asyncio.to_thread(node.ensure_started)
    await asyncio.sleep(plan.restart_s)
    for _ in range(plan.snapshots_first):
        await snapshot_once(node)


async def sample(node: NodeProcess, plan: Plan, series: Series) -> None:
    """Sample the last three quarters. Zeros stand for the first one, which is not evaluated."""
    series.samples += [Resources(0, 0, 0)] * (SAMPLES // 4)
    for _ in range(SAMPLES * 3 // 4):
        await asyncio.sleep(plan.sample_s)
        series.samples.append(resources(node.pid))


async def soak(node: NodeProcess, plan: Plan, *, tidy: bool = True) -> Series:
    """Run the load and all actions; return the samples."""
    node.environment = {**node.environment, **SHORT_LOG}
    node.ensure_started()
    load, series = MixedLoad(node, pause_s=plan.pause_s, tidy=tidy), Series()
    async with asyncio.TaskGroup() as tasks:
        loading = tasks.create_task(load.run())
        await restart_repeatedly(node, plan)
        load.interrupted.clear()
        actions = [tasks.create_task(action(node, plan)) for action in (compact, snapshot)]
        await sample(node, plan, series)
        for task in (loading, *actions):
            task.cancel()
    assert load.interrupted == [], "calls failed without a restart"
    assert load.steps > plan.seconds, "the load did not progress"
    return series


async def count(node: NodeProcess) -> int:
    async with grpc.aio.insecure_channel(node.etcd_address) as channel:
        everything = rpc_pb2.RangeRequest(key=PREFIX, range_end=PREFIX_END, count_only=True)
        response = await rpc_pb2_grpc.KVStub(channel).Range(everything, wait_for_ready=True)
    return int(response.count)


@pytest.mark.slow
@pytest.mark.timeout(MINUTES * 60 + 300)
async def test_memory_and_descriptors_do_not_grow_during_an_hour_of_load(node: NodeProcess) -> None:
    series = await soak(node, Plan(MINUTES * 60, pause_s=0.05, restarts=6, snapshots_first=100))
    keys = await count(node)
    node.kill()
    node.ensure_started()
    assert await count(node) == keys
    LOG.info("second quarter: %s; last: %s", series.quarter(1), series.quarter(3))
    assert series.excesses() == []


@pytest.mark.slow
@pytest.mark.timeout(600)
async def test_the_growth_caused_by_leaking_clients_is_detected(node: NodeProcess) -> None:
    series = await soak(node, Plan(60.0, pause_s=0.05, restarts=1), tidy=False)
    named = {excess.split(maxsplit=1)[0] for excess in series.excesses()}
    assert named == {"memory_bytes", "descriptors"}


@pytest.mark.slow
async def test_a_short_run_of_the_load_has_no_failed_call(node: NodeProcess) -> None:
    await soak(node, Plan(8.0, pause_s=0.05, restarts=2))
