"""Verifies that the caches of tokens and roles are not stale.

Twice a second, one read-only transaction shows that no key of a cache was written after the cache's
revision, and that as many keys are left as the cache knows. On a standby, the primary serves it,
also before each request of a user: so the state of the primary decides.

A server that lost the store does not see revoked tokens and bindings. It uses its last state for a
limited time and then rejects. If the store responds, but the caches do not receive its changes, the
server stops using them at once: the copy of a standby can be old, and a watch can be silent. The
changes may also just be late on a busy machine, so for a few seconds requests wait for them.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

import structlog

from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.clock import SystemClock
from decube.kit.errors import Closed, DecubeError, Unavailable
from decube.kit.net.unix_sockets import OWNER_SOCKET
from decube.kit.tasks import wait_at_most, wait_for_any
from decube.objects.cache_comparison import compare_with_store
from decube.store.types import KeyRange, RangeRequest, Revision

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.kit.clock import Clock
    from decube.objects.cache import Cache
    from decube.store.protocol import Store

INTERVAL_S: Final = 0.5
_CATCH_UP_S_MAX: Final = 0.3
"""The time in which a change has to arrive. With the interval, it is less than a second."""
_LATE_S_MAX: Final = 3.0
"""For this time after the caches have fallen behind, requests wait instead of being rejected."""
_EARLY_S_MAX: Final = 0.05
"""How early a timer may fire."""
_RESPONSE_S_MAX: Final = 1.0
"""How long requests wait for an unresponsive primary."""
_LOST_STORE_HINT: Final = (
    "`decube health` shows the state of the store. The server's owner needs no token, also to "
    f"promote a standby: add `--address unix:DATA_DIR/{OWNER_SOCKET}`"
)
_RETRIES: Final = BackoffPolicy(initial_s=0.1, max_s=INTERVAL_S)
_SYSTEM_CLOCK: Final = SystemClock()
_log = structlog.get_logger("decube.access")


class FreshnessChecker:
    """Compares caches with the store, periodically and on request.

    `check` is for each request. `compare` comes before it on a standby, and while `is_behind`.
    """

    def __init__(
        self,
        store: Store,
        caches: Sequence[Cache[Any]],
        staleness_s_max: float,
        clock: Clock = _SYSTEM_CLOCK,
    ) -> None:
        self._store = store
        self._caches = caches
        self._staleness_s_max = staleness_s_max
        self._clock = clock
        self._valid_until_s = float("-inf")
        self._is_current = asyncio.Event()
        self._is_current.set()
        self._behind_since_s = 0.0
        self._last = Revision(0)
        self._is_quiet = False
        self._is_confirmed = asyncio.Event()
        self._is_responsive = False
        self._requested = asyncio.Event()
        self._next: asyncio.Future[None] | None = None

    @property
    def is_behind(self) -> bool:
        """Whether the store had changes that the caches lacked, at the last comparison."""
        return not self._is_current.is_set()

    async def compare(self) -> None:
        """Wait for a new comparison of the caches with the store, and for changes that are late.

        If the store does not respond, the last result stands.
        """
        if self._is_responsive:
            await self._request_comparison()
        if self.is_behind:
            left_s = self._behind_since_s + _LATE_S_MAX - self._clock.monotonic_s()
            await wait_at_most(self._is_current.wait(), max(left_s, 0))

    async def _request_comparison(self) -> None:
        """Wait for a comparison that begins after this call. Concurrent calls share it."""
        if self._next is None:
            self._next = asyncio.get_running_loop().create_future()
        self._requested.set()
        try:
            async with asyncio.timeout(_RESPONSE_S_MAX):
                await asyncio.shield(self._next)
        except TimeoutError:
            self._is_responsive = False

    def check(self) -> None:
        """Raise `Unavailable` if the caches are stale, or were not confirmed in time."""
        if self.is_behind:
            raise Unavailable(
                "this server cannot check permissions, because its copy of tokens and roles is old",
                hint="`decube replication status` and `decube health` show why",
            )
        if self._clock.monotonic_s() <= self._valid_until_s:
            return
        if not self._is_confirmed.is_set():
            raise Unavailable(
                "this server does not know the permissions of users yet", hint=_LOST_STORE_HINT
            )
        raise Unavailable(
            "this server cannot check permissions, because it lost the store more than "
            f"{self._staleness_s_max:g} s ago",
            hint=_LOST_STORE_HINT,
        )

    async def wait_until_confirmed(self) -> None:
        """Wait until the caches were confirmed to be current for the first time."""
        await self._is_confirmed.wait()

    async def run(self) -> None:
        """Compare the caches with the store periodically, until cancelled or the store closes."""
        for cache in self._caches:
            await cache.wait_until_loaded()
        backoff = Backoff(_RETRIES, clock=self._clock)
        while True:
            self._requested.clear()
            waiting, self._next = self._next, None
            try:
                await self._confirm_caches_current()
            except Closed:
                return
            except DecubeError as error:
                _log.debug("the state of access control is not confirmed", error=error.message)
                self._is_responsive = False
            else:
                self._is_responsive = True
            finally:
                if waiting is not None:
                    waiting.set_result(None)
            if self.is_behind or not self._is_responsive:
                await backoff.pause()
            else:
                backoff.reset()
                await self._wait_for_next_comparison()

    async def _confirm_caches_current(self) -> None:
        """Compare the caches with the store once, and keep the result for `check`."""
        started_s = self._clock.monotonic_s()
        is_current = await self._caches_catch_up()
        if is_current == self.is_behind:
            _log.warning("the copy of tokens and roles changed", is_current=is_current)
        if is_current:
            self._valid_until_s = started_s + self._staleness_s_max
            self._is_current.set()
            self._is_confirmed.set()
        elif not self.is_behind:
            self._behind_since_s = self._clock.monotonic_s()
            self._is_current.clear()

    async def _wait_for_next_comparison(self) -> None:
        """Wait until the caches are due to be compared with the store, or a request asks.

        All instances of a server are due at the same instant, so that it wakes up only once.
        """
        remaining_s = INTERVAL_S - self._clock.monotonic_s() % INTERVAL_S
        if remaining_s < _EARLY_S_MAX:
            remaining_s += INTERVAL_S
        await wait_for_any(self._clock.sleep(remaining_s), self._requested.wait())

    async def _caches_catch_up(self) -> bool:
        """Return whether the caches are current, or catch up within a short time."""
        is_current, revision = await self._compare_with_store()
        if is_current:
            return True
        with suppress(TimeoutError):
            async with asyncio.timeout(_CATCH_UP_S_MAX):
                for cache in self._caches:
                    await cache.wait_until(revision)
                return True
        # A busy etcd reports the progress of idle caches late. The others may have new writes.
        lagging = [cache for cache in self._caches if cache.revision < revision]
        return not lagging or (await compare_with_store(self._store, lagging))[0]

    async def _compare_with_store(self) -> tuple[bool, Revision]:
        """Return whether the caches have all changes, and the revision of the store."""
        if self._is_quiet and (await self._read_store_revision()) == self._last:
            return True, self._last
        is_current, revision = await compare_with_store(self._store, self._caches)
        # Without writes, a small read shows the next time that this result is still right.
        self._is_quiet = is_current and revision == self._last
        self._last = revision
        return is_current, revision

    async def _read_store_revision(self) -> Revision:
        """Return the store's revision, with a cheap read inside the cached key range."""
        key = KeyRange(self._caches[0].keys.key)
        return (await self._store.range(RangeRequest(range=key, count_only=True))).revision
