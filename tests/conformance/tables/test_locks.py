"""Locks are held by one client, and a transaction can require one."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING

import pytest

from decube.db import Database, LockLost, LockTimeout, PrimaryKey, Table
from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from tests.support.store.backends import Scene

OpenClient = Callable[[], Database]


class Report(Table):
    name: PrimaryKey[str]


async def test_a_lock_is_held_by_one_client(client: OpenClient) -> None:
    holders: list[int] = []

    async def work(db: Database, number: int) -> None:
        async with db.lock("report", timeout=30):
            holders.append(number)
            await asyncio.sleep(0)
            assert holders[-1] == number

    await asyncio.gather(*(work(client(), number) for number in range(5)))
    assert sorted(holders) == list(range(5))


async def test_waiting_for_a_lock_has_a_limit(client: OpenClient) -> None:
    first, second = client(), client()
    async with first.lock("report"):
        for timeout in (0, 0.05):
            with pytest.raises(LockTimeout, match="'report'"):
                async with second.lock("report", timeout=timeout):
                    pass
        async with second.lock("another", timeout=0):
            pass
    async with second.lock("report", timeout=0) as lock:
        assert not lock.is_lost


async def test_a_lost_lock_fences_the_writes_of_its_holder(
    client: OpenClient, scene: Scene
) -> None:
    """The first holder is paused: its lease ends, and another client takes the lock."""
    first, second = client(), client()
    async with first.lock("report") as lock:
        async with first.transaction(lock=lock) as tx:
            await tx.insert(Report(name="held"))
        found = await scene.store.range(RangeRequest(range=KeyRange(lock.key)))
        await scene.store.lease_revoke(found.kvs[0].lease)
        async with second.lock("report", timeout=0) as newer:
            assert newer.token > lock.token
            with pytest.raises(LockLost, match="take it again"):
                await first.retry(lambda tx: tx.insert(Report(name="late")), lock=lock)
            with pytest.raises(LockLost):  # it succeeded, because it writes nothing
                await first.retry(lambda tx: tx.upsert(Report(name="held")), lock=lock)
    assert await second.get(Report, "late") is None


async def test_an_exception_releases_the_lock(client: OpenClient) -> None:
    with pytest.raises(ZeroDivisionError):
        async with client().lock("report"):
            raise ZeroDivisionError
    async with client().lock("report", timeout=0):
        pass
