"""Authentication on a store, with all its background work."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from tests.support.waiting import WAIT_S_MAX

from decube.access.authentication.authenticator import Authenticator
from decube.access.authentication.bearer_tokens.types import TOKENS
from decube.access.freshness import INTERVAL_S
from decube.access.guard import RequestCredentials
from decube.access.users import User
from decube.kit.clock import ManualClock
from decube.objects.codec import UnreadableRows
from decube.store.types import RangeRequest

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable

    from decube.access.authentication.bearer_tokens.service import BearerTokens
    from decube.access.authentication.issuers.configuration import AuthenticationConfiguration
    from decube.access.authentication.signed_tokens.keys import SigningKeys
    from decube.access.authentication.signed_tokens.service import SignedTokens
    from decube.kit.clock import Clock
    from decube.store.protocol import Store

ADDRESS = "192.0.2.1"
_RETRY_S = 0.1
_TASKS = 3  # the freshness, the signing keys and the last use


@dataclass
class Server:
    """The authentication of one server. `tasks` sleep when there is nothing to do."""

    store: Store
    authenticator: Authenticator
    clock: Any
    tasks: int

    @property
    def tokens(self) -> BearerTokens:
        return self.authenticator.tokens

    @property
    def signed(self) -> SignedTokens:
        return self.authenticator.signed

    @property
    def keys(self) -> SigningKeys:
        return self.authenticator.signed.keys

    async def user(
        self, token: str = "", *, certificate: bytes | None = None, address: str = ADDRESS
    ) -> User:
        """Authenticate a request."""
        authorization = f"Bearer {token}" if token else ""
        found = self.authenticator.authenticate(
            RequestCredentials(authorization, certificate, address)
        )
        return found if isinstance(found, User) else await found

    async def pass_time(self, duration_s: float) -> None:
        """Advance the manual clock, and let background work notice it."""
        for step_s in (duration_s, INTERVAL_S):
            await self.clock.advance(step_s)
            await self.settled()

    async def pass_time_for(self, request: Awaitable[User]) -> User:
        """Advance the manual clock until a request gets a response."""
        task = asyncio.ensure_future(request)
        while not task.done():
            await asyncio.wait([task], timeout=_RETRY_S)
            if not task.done():
                await self.clock.advance(1)
        return await task

    async def settled(self) -> None:
        """Return when background work that a manual clock woke has done its writes."""
        async with asyncio.timeout(WAIT_S_MAX):
            while self.clock.sleepers < self.tasks:  # noqa: ASYNC110 - a clock has no event
                await asyncio.sleep(0)
        now = await self.store.range(RangeRequest(range=TOKENS.scope()))
        for cache in self.authenticator.caches:
            await cache.wait_until(now.revision)


@asynccontextmanager
async def authenticating(
    store: Store,
    configuration: AuthenticationConfiguration | None = None,
    *,
    clock: Clock | None = None,
    staleness_s_max: float = 300.0,
) -> AsyncIterator[Server]:
    """Run authentication; yield when it has read the store."""
    clock = clock or ManualClock()
    authenticator = Authenticator(
        store, UnreadableRows(), configuration, staleness_s_max=staleness_s_max, clock=clock
    )
    work = asyncio.create_task(authenticator.run())
    try:
        await _wait_until_ready(authenticator, clock)
        issuers = 0 if configuration is None else len(configuration.jwt)
        yield Server(store, authenticator, clock, _TASKS + issuers)
    finally:
        work.cancel()
        with suppress(asyncio.CancelledError):
            await work


async def _wait_until_ready(authenticator: Authenticator, clock: Clock) -> None:
    """Wait, and let a manual clock pass for retries: tokens can change while they are compared."""
    ready = asyncio.create_task(authenticator.wait_until_ready())
    async with asyncio.timeout(WAIT_S_MAX):
        while not ready.done():
            await asyncio.wait([ready], timeout=_RETRY_S)
            if isinstance(clock, ManualClock):
                await clock.advance(0 if ready.done() else _RETRY_S)
