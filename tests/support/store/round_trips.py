"""Counts the round trips for which an operation would wait with a remote store."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager, contextmanager
from typing import TYPE_CHECKING

from tests.support.store.backends import embedded

from decube.store.wrappers import DelegatingStore

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Iterator

    from decube.store.protocol import Store


class RoundTripCounter(DelegatingStore):
    """Counts calls that follow one another. Concurrent ones share a round trip."""

    _round_trips = 0

    async def _call[T](self, operation: str, call: Callable[[Store], Awaitable[T]]) -> T:  # noqa: ARG002
        position = self._round_trips + 1
        await asyncio.sleep(0)
        result = await call(self._store)
        self._round_trips = max(self._round_trips, position)
        return result

    @contextmanager
    def at_most(self, round_trips: int) -> Iterator[None]:
        """Assert that a block needs no more round trips."""
        before = self._round_trips
        yield
        assert 0 < (count := self._round_trips - before) <= round_trips, f"{count} round trips"


@asynccontextmanager
async def counting_round_trips() -> AsyncIterator[RoundTripCounter]:
    """Open an embedded store that counts them."""
    async with embedded() as store:
        yield RoundTripCounter(store)
