"""Requests wait for an announced transfer of etcd's leadership."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack

import pytest
from tests.support.store.backends import embedded, serving
from tests.support.waiting import WAIT_S_MAX

from decube.daemon.backends import cluster_store
from decube.etcd_clusters.etcd_api.shared_keys import LEADER_TRANSFER
from decube.kit.tasks import cancel_and_wait
from decube.store.remote import RemoteOptions
from decube.store.types import Delete, KeyRange, Put, Txn


@pytest.mark.parametrize("is_completed", [True, False])
async def test_a_write_waits_until_the_transfer_ends_or_is_overdue(
    monkeypatch: pytest.MonkeyPatch, *, is_completed: bool
) -> None:
    monkeypatch.setattr(cluster_store, "HOLD_S_MAX", 3600 if is_completed else 0.2)
    async with embedded() as etcd, serving(etcd) as address, AsyncExitStack() as stack:
        store = cluster_store.ClusterStore(RemoteOptions(endpoints=(address,)))
        stack.push_async_callback(store.close)
        stack.push_async_callback(cancel_and_wait, asyncio.create_task(store.follow_transfers()))
        async with asyncio.timeout(WAIT_S_MAX):
            while True:  # The watch may begin after the first announcements.
                await etcd.txn(Txn(success=(Put(LEADER_TRANSFER, b""),)))
                write = asyncio.create_task(store.txn(Txn(success=(Put(b"key", b""),))))
                await asyncio.wait([write], timeout=0.05)
                if not write.done():
                    break
            if is_completed:
                await etcd.txn(Txn(success=(Delete(KeyRange(LEADER_TRANSFER)),)))
            assert (await write).succeeded
