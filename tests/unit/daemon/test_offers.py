"""Of the servers of a restored etcd, the one with the newest snapshot corrects the data."""

from __future__ import annotations

import asyncio

import pytest
from tests.support.store.backends import embedded

from decube.daemon.recovery.offers import SnapshotOffers
from decube.kit.clock import ManualClock, SystemClock
from decube.kit.errors import Conflict
from decube.model.recovery import TIMELINE_KEY
from decube.store.types import Put, Txn, is_absent

UNCORRECTED = is_absent(TIMELINE_KEY)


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
    clock = ManualClock()
    started_s = clock.monotonic_s()
    async with embedded() as store:
        offers = SnapshotOffers(store, server_count, clock)
        turn = asyncio.create_task(offers.wait_for_turn(1, 0, UNCORRECTED))
        while not turn.done():
            await clock.advance(0.2)
        await turn
    assert clock.monotonic_s() - started_s >= 10
