"""Leases of locks are renewed, and the history of an own store is removed."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import pytest
from tests.support.store.backends import embedded
from tests.support.waiting import WAIT_S_MAX, wait_until_asleep

from decube.db.database import HISTORY_S, compact_regularly
from decube.db.locks import Lock, locked
from decube.kit.clock import ManualClock
from decube.kit.errors import Compacted, Unavailable
from decube.store.types import KeyRange, Put, RangeRequest, Txn
from decube.store.wrappers import DelegatingStore

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.store.protocol import Store

TTL_S = 60


class RenewalsStore(DelegatingStore):
    """Reports each renewal."""

    def __init__(self, store: Store) -> None:
        super().__init__(store)
        self.renewals: asyncio.Queue[str] = asyncio.Queue()

    async def _call[T](self, operation: str, call: Callable[[Store], Awaitable[T]]) -> T:
        try:
            return await call(self._store)
        finally:
            if operation == "lease_keep_alive":
                self.renewals.put_nowait(operation)


async def test_a_lock_is_renewed_until_its_lease_ends() -> None:
    clock = ManualClock()
    async with embedded() as inner:
        store = RenewalsStore(inner)
        async with locked(store, Lock("default", "report"), None, TTL_S, clock) as lock:
            for _ in range(4):
                await wait_until_asleep(clock)
                await clock.advance(TTL_S / 3)
                async with asyncio.timeout(WAIT_S_MAX):
                    await store.renewals.get()
            assert not lock.is_lost
            for lease in await store.leases():
                await store.lease_revoke(lease)
            await wait_until_asleep(clock)
            await clock.advance(TTL_S / 3)
            async with asyncio.timeout(WAIT_S_MAX):
                while not lock.is_lost:  # noqa: ASYNC110 - the task has no event for it
                    await asyncio.sleep(0)


async def test_history_is_removed_after_a_while() -> None:
    clock = ManualClock()
    async with embedded() as store:
        compacting = asyncio.create_task(compact_regularly(store, clock))
        await wait_until_asleep(clock)
        first = (await store.txn(Txn(success=(Put(b"a", b"1"),)))).revision
        for _ in range(2):
            await store.txn(Txn(success=(Put(b"a", b"2"),)))
            await clock.advance(HISTORY_S)
            await wait_until_asleep(clock)
        with pytest.raises(Compacted):
            await store.range(RangeRequest(range=KeyRange(b"a"), revision=first))
        compacting.cancel()


@pytest.mark.parametrize("is_revoked", [True, False])
async def test_a_waiter_replaces_a_lease_that_it_has_lost(*, is_revoked: bool) -> None:
    """After an outage it failed, or took the lock with a lease that nothing renewed."""

    class NoRenewals(DelegatingStore):
        async def _call[T](self, operation: str, call: Callable[[Store], Awaitable[T]]) -> T:
            if operation == "lease_keep_alive":
                raise Unavailable("the server restarts")
            if operation == "txn":
                result = await call(self._store)
                has_tried.set()
                return result
            return await call(self._store)

    async def wait_for_lock() -> bool:
        async with locked(NoRenewals(store), Lock("default", "a"), None, TTL_S, clock) as lock:
            return lock.is_lost

    clock, has_tried = ManualClock(), asyncio.Event()
    async with embedded() as store, asyncio.timeout(WAIT_S_MAX):
        async with locked(store, Lock("default", "a"), None, TTL_S):
            held = set(await store.leases())
            waiter = asyncio.create_task(wait_for_lock())
            await has_tried.wait()
            await wait_until_asleep(clock)
            await clock.advance(2 * TTL_S)
            if is_revoked:
                await store.lease_revoke(*(set(await store.leases()) - held))
        assert not await waiter


async def test_a_release_wakes_one_waiter_of_a_client() -> None:
    class RecordingStore(DelegatingStore):
        async def _call[T](self, operation: str, call: Callable[[Store], Awaitable[T]]) -> T:
            operations.append(operation)
            return await call(self._store)

    async def take_turn() -> int:
        async with locked(store, Lock("default", "a"), None, TTL_S) as lock:
            return lock.token

    operations, waiters = list[str](), 100
    async with embedded() as inner, asyncio.timeout(WAIT_S_MAX):
        store = RecordingStore(inner)
        tokens = await asyncio.gather(*(take_turn() for _ in range(waiters)))
    assert len(set(tokens)) == waiters
    assert operations.count("txn") <= 3 * waiters
