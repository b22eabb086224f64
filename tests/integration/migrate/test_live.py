"""A store moves while a client writes, and nothing is lost."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import pytest
from tests.support.etcd.migration import LEASE, LEASE_TTL_S, Writer, contents, fill, migrate
from tests.support.node import QuickEtcd
from tests.support.store.backends import embedded, remote, serving
from tests.support.waiting import wait_until

from decube.kit.clock import ManualClock
from decube.kit.errors import Exhausted
from decube.kit.tasks import cancel_and_wait
from decube.store.migration.leases import LeaseMirror
from decube.store.types import KeyRange, Put, Txn, WatchRequest

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path


@pytest.mark.parametrize("compacts", [False, True])
async def test_a_store_moves_there_and_back_while_a_client_writes(
    fresh_etcd: Callable[[], str], *, compacts: bool
) -> None:
    etcd, another = fresh_etcd(), fresh_etcd()
    await fill(etcd)
    writer = Writer(await contents(etcd), compacts=compacts)
    async with embedded() as store, serving(store) as decube:
        for source, target in ((etcd, decube), (decube, another)):
            writing = asyncio.create_task(writer.write_until_rejected(source))
            await writer.has_written()
            observer = await migrate(source, target)
            await writing
            assert await contents(target) == writer.expected
            switched = observer.stages["switched"]
            assert switched["target_revision"] > switched["source_revision"]
            async with remote(target) as moved:
                assert (await moved.lease_status(LEASE)).granted_ttl_s == LEASE_TTL_S


async def test_watches_continue_at_the_target(fresh_etcd: Callable[[], str]) -> None:
    source = fresh_etcd()
    async with remote(source) as store:
        for n in range(50):
            last = (await store.txn(Txn(success=(Put(b"k", b"%d" % n),)))).revision
        async with embedded() as embedded_store, serving(embedded_store) as target:
            await migrate(source, target)
            with pytest.raises(Exhausted):
                await store.txn(Txn(success=(Put(b"k", b"late"),)))
            async with remote(target) as moved:
                await moved.txn(Txn(success=(Put(b"k", b"new"),)))
                request = WatchRequest(range=KeyRange(b"k"), start_revision=last + 1)
                async with moved.watch(request) as batches:
                    events = (await anext(batches)).events
    assert [event.kv.value for event in events] == [b"new"]


async def test_watches_continue_after_leases_end_at_the_source(
    fresh_etcd: Callable[[], str],
) -> None:
    """Their ends raised its revision above the target's, whose next events were missed."""
    source = fresh_etcd()
    async with (
        remote(source) as store,
        embedded() as embedded_store,
        serving(embedded_store) as target,
    ):
        leases = [(await store.lease_grant(LEASE_TTL_S)).id for _ in range(30)]
        puts = (Put(b"leased-%d" % lease, b"v", lease) for lease in leases)
        await store.txn(Txn(success=tuple(puts)))
        await migrate(source, target)
        seen = max([await store.lease_revoke(lease) for lease in leases])
        async with remote(target) as moved:
            assert (await moved.txn(Txn(success=(Put(b"k", b"new"),)))).revision > seen


@pytest.mark.parametrize("version", ["3.4", "3.5"])
async def test_older_versions_of_etcd_move_there_and_back(
    version: str, tmp_path: Path, fresh_etcd: Callable[[], str]
) -> None:
    with QuickEtcd(tmp_path, version=version) as older:
        older.ensure_started()
        newer, back = fresh_etcd(), tmp_path / "back"
        back.mkdir()
        await fill(older.etcd_address, 300)
        expected = await contents(older.etcd_address)
        await migrate(older.etcd_address, newer)
        with QuickEtcd(back, version=version) as another:
            another.ensure_started()
            await migrate(newer, another.etcd_address)
            assert await contents(another.etcd_address) == expected


async def test_a_short_lease_is_renewed_in_time_beside_a_long_one(
    fresh_etcd: Callable[[], str],
) -> None:
    """The next renewal was due in a third of the long TTL, so the migration kept starting over."""
    async with remote(fresh_etcd()) as source, remote(fresh_etcd()) as target:
        clock = ManualClock()
        mirror = LeaseMirror(source, target, clock, moves_all=True)
        await source.lease_grant(3600)
        await mirror.grant_all()
        renewing = asyncio.create_task(mirror.keep_alive())
        short = await source.lease_grant(30)
        await mirror.grant_all()
        await target.lease_revoke(short.id)  # Only a renewal notices this.
        try:
            await clock.advance(10)
            await asyncio.to_thread(wait_until, lambda: mirror.lost, "the short lease is renewed")
        finally:
            await cancel_and_wait(renewing)
