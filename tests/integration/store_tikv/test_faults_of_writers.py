"""Two servers on one TiKV cluster lose no acknowledged write while the one that writes has faults.

Clients of both servers write all the time. In each round the writer is killed, paused or cut off
from the cluster, regions change their leaders, or responses are lost. Then both servers have each
acknowledged write, and their watchers have seen all writes in the same order.
"""

from __future__ import annotations

import asyncio
from random import Random  # noqa: TID251 - seeded
from typing import TYPE_CHECKING, Final

import pytest
from tests.support.effort import EFFORT
from tests.support.etcd_clusters.checked_load import PREFIX, CheckedLoad, keys_at
from tests.support.store.backends import remote
from tests.support.store.tikv_servers import TikvServers
from tests.support.waiting import WAIT_S_MAX, wait_until

from decube.store.types import KeyRange, Revision, WatchRequest

if TYPE_CHECKING:
    from pathlib import Path

ROUNDS: Final = 5 * EFFORT
_WRITES_AFTER: Final = 10

Seen = list[tuple[int, str]]


@pytest.mark.effort
@pytest.mark.timeout(120 * EFFORT)
async def test_no_acknowledged_write_is_lost_or_reordered(tmp_path: Path) -> None:
    dice = Random(EFFORT)  # noqa: S311 - no secret
    with TikvServers(tmp_path, dice) as servers:
        histories: list[Seen] = [[] for _ in servers.nodes]
        watching = [
            asyncio.create_task(_watch(node.etcd_address, seen))
            for node, seen in zip(servers.nodes, histories, strict=True)
        ]
        revision, writes = 0, 0
        for number in range(ROUNDS):
            fault = servers.faults[number % len(servers.faults)]
            load = await asyncio.to_thread(_round, servers, number, revision)
            what = f"round {number}, {fault.__name__}"
            assert not load.ledger.violations, f"{what}: {load.ledger.violations[:10]}"
            revision, writes = load.ledger.revision, writes + len(load.ledger.written)
            async with asyncio.timeout(WAIT_S_MAX):
                while not all(seen and seen[-1][0] >= revision for seen in histories):
                    assert not any(task.done() for task in watching), what
                    await asyncio.sleep(0.05)
            _compare(histories, load, what)
        print(f"{ROUNDS} rounds, {writes} acknowledged writes")  # noqa: T201 - the evidence
        for task in watching:
            task.cancel()
        await asyncio.wait(watching)


def _round(servers: TikvServers, number: int, revision: int) -> CheckedLoad:
    """Write during a fault, and compare the keys of both servers with the acknowledged writes."""
    with CheckedLoad(lambda: servers.urls, name=f"{number}", seed=number, after=revision) as load:
        written = load.ledger.written
        wait_until(lambda: len(written) > _WRITES_AFTER, "writes are accepted")
        servers.faults[number % len(servers.faults)]()
        expected = len(written) + _WRITES_AFTER
        wait_until(lambda: len(written) > expected, "writes are accepted again")
    for url in servers.urls:
        load.ledger.check(keys_at(url, load.prefix), url)
    return load


async def _watch(address: str, seen: Seen) -> None:
    """Record all writes that a watcher of this server sees."""
    keys = KeyRange.prefix(PREFIX.encode())
    async with (
        remote(address) as store,
        store.watch(WatchRequest(range=keys, start_revision=Revision(1))) as batches,
    ):
        async for batch in batches:
            seen += [(event.kv.mod_revision, event.kv.key.decode()) for event in batch.events]


def _compare(histories: list[Seen], load: CheckedLoad, what: str) -> None:
    """Check that the watchers saw each acknowledged write once, in one order."""
    through = load.ledger.revision
    first, second = ([event for event in seen if event[0] <= through] for seen in histories)
    assert first == second, f"{what}: the watchers differ"
    assert first == sorted(set(first)), f"{what}: a watcher went back"
    missing = {(revision, key) for key, revision in load.ledger.written.items()} - set(first)
    assert not missing, f"{what}: no watcher saw {sorted(missing)[:5]}"
