"""A server that lost the store uses its last state for a limited time."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

import pytest
from tests.support.store.backends import embedded
from tests.support.waiting import WAIT_S_MAX, wait_until_asleep

from decube.access.freshness import FreshnessChecker
from decube.config.load import load
from decube.kit.clock import ManualClock
from decube.kit.errors import Unavailable
from decube.objects.cache import Cache
from decube.store.types import Delete, KeyRange, Put, Txn, TxnResult
from decube.store.wrappers import DelegatingStore

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable

    from decube.store.protocol import Store

KEYS = KeyRange.prefix(b"/tokens/")


class Reachable(DelegatingStore):
    """A store that can be unreachable. Its watches stay open and are silent."""

    is_reachable = True

    async def _call[Result](
        self,
        operation: str,  # noqa: ARG002
        call: Callable[[Store], Awaitable[Result]],
    ) -> Result:
        if not self.is_reachable:
            raise Unavailable("unreachable")
        return await call(self._store)


class Scene:
    """A cache of a store, and its freshness."""

    def __init__(self, own: Store, staleness_s_max: float) -> None:
        self.own = own
        self.store = Reachable(own)
        self.clock = ManualClock()
        self.cache = Cache(self.store, KEYS, view=lambda row: row.value)
        self.freshness = FreshnessChecker(self.store, [self.cache], staleness_s_max, self.clock)
        self.following = asyncio.create_task(self.cache.run())

    async def write(self, *writes: Put | Delete) -> None:
        await self.own.txn(Txn(success=writes))

    async def advance(self, duration_s: float) -> None:
        """Let time pass, with all confirmations that belong to it."""
        for _ in range(round(duration_s)):
            await self.clock.advance(1)
            await wait_until_asleep(self.clock)


@asynccontextmanager
async def scene(staleness_s_max: float = 60) -> AsyncIterator[Scene]:
    async with embedded() as store:
        # Before the cache is read, because time stands still while it is not confirmed.
        tokens = (Put(b"/tokens/a", b"1"), Put(b"/tokens/b", b"1"), Put(b"/x", b""))
        await store.txn(Txn(success=tokens))
        opened = Scene(store, staleness_s_max)
        running = asyncio.create_task(opened.freshness.run())
        await asyncio.wait_for(opened.freshness.wait_until_confirmed(), WAIT_S_MAX)
        await wait_until_asleep(opened.clock)
        yield opened
        running.cancel()
        opened.following.cancel()
        await asyncio.wait([running, opened.following])


async def test_a_server_that_lost_the_store_rejects_after_the_set_time() -> None:
    settings = load(environment={"DECUBE_ACCESS_MAX_STALENESS": "1m"}).settings
    async with scene(settings.access.max_staleness.seconds) as opened:
        await opened.advance(300)
        opened.freshness.check()
        opened.store.is_reachable = False
        await opened.advance(45)
        opened.freshness.check()
        await opened.advance(16)
        with pytest.raises(Unavailable, match="lost the store more than 60 s ago"):
            opened.freshness.check()
        opened.store.is_reachable = True
        await opened.advance(11)
        opened.freshness.check()


async def test_before_the_first_confirmation_the_state_is_unknown() -> None:
    async with embedded() as store:
        with pytest.raises(Unavailable, match="does not know"):
            FreshnessChecker(store, [], 60).check()


@pytest.mark.parametrize(
    "write",
    [Delete(KeyRange(b"/tokens/a")), Put(b"/tokens/a", b"2"), Put(b"/tokens/c", b"1")],
    ids=["delete", "update", "create"],
)
async def test_a_cache_that_misses_a_change_is_rejected_within_a_second(
    write: Put | Delete,
) -> None:
    """A revoked token stayed valid for minutes while a watch was silent or replication paused."""
    async with scene() as opened:
        opened.following.cancel()
        await asyncio.wait([opened.following])
        await opened.write(Put(b"/other", b""))
        await opened.advance(120)
        opened.freshness.check()
        await opened.write(write)
        await opened.advance(1)
        with pytest.raises(Unavailable, match="copy of tokens and roles is old"):
            opened.freshness.check()
        opened.following = asyncio.create_task(opened.cache.run())
        await opened.cache.wait_until((await opened.own.status()).revision)
        await opened.advance(1)
        opened.freshness.check()


async def test_an_idle_cache_stays_confirmed_after_compactions() -> None:
    """Its revision can be compacted before it learns a newer one from an old etcd."""
    async with scene() as opened:
        opened.following.cancel()
        await asyncio.wait([opened.following])
        for _ in range(5):
            await opened.write(Put(b"/other", b""))
            await opened.advance(11)
            await opened.own.compact((await opened.own.status()).revision)
            await opened.advance(11)
            opened.freshness.check()


async def test_a_request_learns_at_once_that_the_cache_is_old(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """On a standby, the state of the primary decides."""
    monkeypatch.setattr("decube.access.freshness._RESPONSE_S_MAX", WAIT_S_MAX)
    monkeypatch.setattr("decube.access.freshness._LATE_S_MAX", 0)
    async with scene() as opened:
        opened.following.cancel()
        await asyncio.wait([opened.following])
        await opened.write(Put(b"/tokens/c", b"1"))
        await asyncio.gather(*(opened.freshness.compare() for _ in range(100)))
        with pytest.raises(Unavailable, match="copy of tokens and roles is old"):
            opened.freshness.check()


async def test_requests_use_the_last_state_of_an_unreachable_store() -> None:
    async with scene() as opened:
        opened.store.is_reachable = False
        for _ in range(2):
            await opened.freshness.compare()
            opened.freshness.check()


async def test_constant_writes_do_not_make_a_current_cache_look_old() -> None:
    """Valid tokens were rejected while the last use of hundreds of them was recorded."""

    class Busy(DelegatingStore):
        async def txn(self, request: Txn) -> TxnResult:
            await self._store.txn(Txn(success=(Put(b"/tokens/a", b""),)))
            return await self._store.txn(request)

    async with scene() as opened, asyncio.TaskGroup() as tasks:
        without_progress = Cache(opened.own, KeyRange.prefix(b"/roles/"), view=lambda _: None)
        loading = tasks.create_task(without_progress.run())
        await without_progress.wait_until_loaded()
        loading.cancel()
        freshness = FreshnessChecker(Busy(opened.own), [opened.cache, without_progress], 60)
        running = tasks.create_task(freshness.run())
        await asyncio.wait_for(freshness.wait_until_confirmed(), WAIT_S_MAX)
        freshness.check()
        running.cancel()
