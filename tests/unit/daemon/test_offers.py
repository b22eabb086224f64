"""Of the servers of a restored etcd, the one with the newest snapshot corrects the data."""

from __future__ import annotations

import asyncio
from typing import override

import pytest
from tests.support.store.backends import embedded

from decube.daemon.recovery.offers import SnapshotOffers
from decube.kit.clock import ManualClock, SystemClock
from decube.kit.errors import Conflict
from decube.model.recovery import TIMELINE_KEY
from decube.store.types import Put, Txn, is_absent

UNCORRECTED = is_absent(TIMELINE_KEY)


class SkippingClock(ManualClock):
    """Advances only by the time that its user sleeps, so that the store's speed does not count."""

    @override
    async def sleep(self, duration_s: float) -> None:
        await self.advance(duration_s)


async def test_the_first_server_waits_for_one_with_a_newer_snapshot() -> None:
    async with embedded() as store:

        async def correct(revision: int) -> None:
            await SnapshotOffers(store, 3, SystemClock()).wait_for_turn(1, revision, UNCORRECTED)
            await store.txn(Txn(success=(Put(TIMELINE_KEY, b"{}"),)))

        outcomes = await asyncio.gather(*map(correct, (0, 9, 10)), return_exceptions=True)
    assert [isinstance(outcome, Conflict) for outcome in outcomes] == [True, True, False]
    assert outcomes[-1] is None


@pytest.mark.parametrize("server_count", [0, 3])
async def test_the_wait_for_absent_servers_ends(server_count: int) -> None:
    clock = SkippingClock()
    async with embedded() as store:
        await SnapshotOffers(store, server_count, clock).wait_for_turn(1, 0, UNCORRECTED)
    assert round(clock.monotonic_s()) == 10


@pytest.mark.parametrize(("has_read", "wait_s"), [(False, 60), (True, 0)])
async def test_a_server_that_reads_its_snapshot_is_awaited(*, has_read: bool, wait_s: int) -> None:
    """After 10 s, a server without a snapshot overtook the one with a large snapshot."""
    clock = SkippingClock()
    async with embedded() as store:
        fast, slow = SnapshotOffers(store, 2, clock), SnapshotOffers(store, 1, clock)
        await slow.announce(1)
        if has_read:
            await slow.wait_for_turn(1, 5, UNCORRECTED)
        await fast.wait_for_turn(1, 9, UNCORRECTED)
    assert round(clock.monotonic_s()) == wait_s


async def test_a_server_that_dies_while_it_reads_does_not_cancel_the_best_offer() -> None:
    """All others gave up at once, so the first won, which had no snapshot to read."""
    async with embedded() as store:

        async def wait_s(revision: int) -> int:
            clock = SkippingClock()
            await SnapshotOffers(store, 3, clock).wait_for_turn(1, revision, UNCORRECTED)
            return round(clock.monotonic_s())

        await SnapshotOffers(store, 3, ManualClock()).announce(1)
        assert (await wait_s(9), await wait_s(0)) == (60, 120)
