"""Requests wait for an announced transfer of etcd's leadership, and prefer the local member."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack

import pytest
from tests.support.network.tcp_proxy import TcpProxy
from tests.support.store.backends import embedded, serving
from tests.support.waiting import WAIT_S_MAX

from decube.daemon.backends import cluster_store
from decube.etcd_clusters.etcd_api.shared_keys import LEADER_TRANSFER
from decube.kit.clock import ManualClock
from decube.kit.tasks import cancel_and_wait
from decube.store.remote import RemoteOptions
from decube.store.types import Delete, KeyRange, Put, RangeRequest, Txn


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


async def test_calls_return_to_the_local_member_within_a_second(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(cluster_store, "_PROBE_TIMEOUT_S", WAIT_S_MAX)
    clock, probe = ManualClock(), RangeRequest(range=KeyRange(b"key"))
    async with (
        embedded() as etcd,
        serving(etcd) as address,
        TcpProxy(address) as local,
        TcpProxy(address) as other,
        AsyncExitStack() as stack,
        asyncio.timeout(WAIT_S_MAX),
    ):
        endpoints = (local.address, other.address)
        options = RemoteOptions(endpoints=endpoints, keep_alive_interval_s=3600)
        store = cluster_store.ClusterStore(options, clock)
        stack.push_async_callback(store.close)
        local.cut()
        await store.range(probe)
        returning = asyncio.create_task(store.prefer_local_member(probe))
        stack.push_async_callback(cancel_and_wait, returning)
        await asyncio.sleep(0)
        sleepers = clock.sleepers
        local.heal()
        await clock.advance(1.0)
        while clock.sleepers < sleepers:  # noqa: ASYNC110 - until the probe has ended
            await asyncio.sleep(0.01)
        other.hold()  # as after a loss of power
        assert (await store.txn(Txn(success=(Put(b"key", b""),)))).succeeded
