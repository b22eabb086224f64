"""Work that takes the cluster long: large batches, and reads of history."""

from __future__ import annotations

import asyncio

from tests.support.store.backends import on_tikv, remote
from tests.support.store.tikv import TikvStandIn

from decube.store.types import Delete, KeyRange, Put, RangeRequest, Revision, Txn, WatchRequest

MANY = KeyRange.prefix(b"many/")
KEYS = 10_000
AT_ONCE = 100
WAIT_S = 30.0


async def test_a_large_batch_is_written_while_regions_change() -> None:
    """It locks its first key last, and needs several requests for each region."""
    with TikvStandIn() as cluster:
        async with on_tikv(cluster.address) as port, remote(port.address) as store:
            for first in range(0, KEYS, AT_ONCE):
                puts = (Put(b"many/%d" % key, b"") for key in range(first, first + AT_ONCE))
                revision = (await store.txn(Txn(success=tuple(puts)))).revision
            cluster.control(f"split {b'decube/kmany/5'.hex()}")
            cluster.control("lose Commit 2")
            assert (await store.txn(Txn(success=(Delete(MANY),)))).revision == revision + 1
            assert (await store.range(RangeRequest(range=MANY, count_only=True))).count == 0


async def test_a_watcher_gets_history_although_it_asks_for_progress_all_the_time() -> None:
    """Each request for progress interrupted the read, so kube-apiserver got no events."""
    with TikvStandIn() as cluster:
        async with on_tikv(cluster.address) as port, remote(port.address) as store:
            revision = (await store.txn(Txn(success=(Put(b"many/old", b""),)))).revision
        async with on_tikv(cluster.address) as port, remote(port.address) as store:
            cluster.control("delay Scan 100000 150")
            request = WatchRequest(range=MANY, start_revision=Revision(revision), progress=True)
            async with store.watch(request) as batches, asyncio.timeout(WAIT_S):
                arriving = asyncio.ensure_future(anext(batches))
                while not arriving.done():
                    batches.request_progress()
                    await asyncio.wait([arriving], timeout=0.02)
            assert [event.kv.key for event in arriving.result().events] == [b"many/old"]
