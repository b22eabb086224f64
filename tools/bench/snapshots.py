"""A snapshot of a million keys and its restore, compared with a plain write of the same bytes."""

from __future__ import annotations

import asyncio
import os
import time
from statistics import median
from typing import TYPE_CHECKING, Any, NamedTuple

import httpx2

from decube.store.remote import RemoteOptions, RemoteStore
from decube.store.types import Put, Txn
from tools.bench import processes
from tools.bench.figures import Bench, Section
from tools.bench.leases import MS, in_parallel, p99, put_latencies_s

if TYPE_CHECKING:
    from pathlib import Path

    from decube.store.protocol import Store

KEYS = 1_000_000
VALUE_BYTES = 512
PUTS_A_TXN = 100
ROUNDS = 3
PIECE_BYTES = 1 << 20
CALL_SECONDS_MAX = 600.0
QUIET_WINDOW_S = 10.0
SNAPSHOTS = "/api/v1/snapshots"


class SnapshotResult(NamedTuple):
    """One snapshot: its duration, its description, and the growth of peak memory."""

    seconds: float
    snapshot: dict[str, Any]
    growth_bytes: int


async def load(store: Store, begin: int, end: int) -> None:
    """Write keys with values that cannot be compressed."""
    values = os.urandom(VALUE_BYTES + PUTS_A_TXN)

    async def some(number: int) -> None:
        first = begin + number * PUTS_A_TXN
        puts = tuple(
            Put(b"bench/%012d" % (first + n), values[n : n + VALUE_BYTES])
            for n in range(PUTS_A_TXN)
        )
        await store.txn(Txn(success=puts))

    await in_parallel(-(-(end - begin) // PUTS_A_TXN), some)


def plain_write_s(directory: Path, size_bytes: int) -> float:
    """Write and sync the same number of bytes to a file on the same disk."""
    piece = os.urandom(PIECE_BYTES)
    path = directory / "plain"
    began_s = time.monotonic()
    with path.open("wb") as file:
        for _ in range(size_bytes // PIECE_BYTES + 1):
            file.write(piece)
        file.flush()
        os.fsync(file.fileno())
    took_s = time.monotonic() - began_s
    path.unlink()
    return took_s


async def create_snapshot(server: processes.Server, client: httpx2.AsyncClient) -> SnapshotResult:
    """Create a snapshot and measure it."""
    before = server.reset_peak_memory()
    began_s = time.monotonic()
    response = await client.post(SNAPSHOTS)
    response.raise_for_status()
    took_s = time.monotonic() - began_s
    return SnapshotResult(took_s, response.json()["snapshot"], server.peak_memory_bytes() - before)


async def delete_snapshot(client: httpx2.AsyncClient, result: SnapshotResult) -> None:
    """Delete a snapshot to free its space."""
    (await client.delete(f"{SNAPSHOTS}/{result.snapshot['id']}")).raise_for_status()


async def restore_s(client: httpx2.AsyncClient, result: SnapshotResult) -> float:
    """Restore a snapshot in place."""
    began_s = time.monotonic()
    (await client.post(f"{SNAPSHOTS}/{result.snapshot['id']}/restore")).raise_for_status()
    return time.monotonic() - began_s


async def put_p99_s(
    server: processes.Server, client: httpx2.AsyncClient, store: Store
) -> tuple[float, float]:
    """Measure the p99 of puts without a snapshot and during one."""
    quiet_end_s = time.monotonic() + QUIET_WINDOW_S
    quiet = await put_latencies_s(store, lambda: time.monotonic() > quiet_end_s)
    creation = asyncio.create_task(create_snapshot(server, client))
    during = await put_latencies_s(store, creation.done)
    await delete_snapshot(client, await creation)
    return p99(quiet), p99(during)


async def measured(server: processes.Server, directory: Path, keys: int) -> list[str]:
    """Measure one server; return the lines of the page."""
    options = RemoteOptions(endpoints=(server.address("etcd"),), request_timeout_s=60.0)
    base = f"http://{server.address('rest')}"
    store = await RemoteStore.connect(options)
    try:
        async with httpx2.AsyncClient(base_url=base, timeout=CALL_SECONDS_MAX) as client:
            await load(store, 0, keys // 10)
            small = await create_snapshot(server, client)
            await delete_snapshot(client, small)
            await load(store, keys // 10, keys)
            rounds = []
            for _ in range(ROUNDS):
                result = await create_snapshot(server, client)
                plain_s = await asyncio.to_thread(
                    plain_write_s, directory, result.snapshot["size_bytes"]
                )
                restored_s = await restore_s(client, result)
                rounds.append((plain_s, result.seconds, restored_s))
                await delete_snapshot(client, result)
            quiet, during = await put_p99_s(server, client, store)
    finally:
        await store.close()
    plain_s, took_s, restored_s = (median(times) for times in zip(*rounds, strict=True))
    to_plain = median(took / plain for plain, took, _ in rounds)
    to_creation = median(back / took for _, took, back in rounds)
    size_mb = result.snapshot["size_bytes"] / 1e6
    what = f"snapshot of {keys:,} keys of {VALUE_BYTES} B ({size_mb:.0f} MB), not compressed"
    disk = f"the same bytes written and synced: {plain_s:.2f} s; {to_plain:.2f}x"
    restore = f"its restore in place: {restored_s:.2f} s; {to_creation:.2f}x of its creation"
    unchanged = "without changes since the snapshot"
    memory = f"memory during the snapshot: {result.growth_bytes / 1e6:.0f} MB more than before; "
    memory += f"with a tenth of the keys {small.growth_bytes / 1e6:.0f} MB"
    puts = f"puts during a snapshot: p99 {during * MS:.1f} ms, without {quiet * MS:.1f} ms"
    return [
        f"- {what}: {took_s:.2f} s; {disk} (target: at most 2x)",
        f"- {restore} ({unchanged}; target: at most 1x)",
        f"- {memory} (target: no growth with the store)",
        f"- {puts}; {during / quiet:.1f}x (target: at most 3x)",
    ]


def measure(bench: Bench) -> Section:
    """Measure a server with an empty directory."""
    settings = {"DECUBE_SNAPSHOT_ENABLED": "false", "DECUBE_SNAPSHOT_COMPRESSION": "false"}
    with processes.decube(bench.directory / "decube", **settings) as server:
        return Section(
            "Snapshots",
            lines=asyncio.run(measured(server, bench.directory, bench.sized(KEYS))),
        )
