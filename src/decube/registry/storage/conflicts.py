"""Repeats a write that lost its compare-and-swap, like the loop of `GuaranteedUpdate`.

Of N concurrent writes of one object only one wins, so immediate retries take quadratic time. The
losers therefore take turns. A first attempt never waits, or a client's `resourceVersion` would
always be outdated. The turns only save work: the compare-and-swap still decides.
"""

from __future__ import annotations

import asyncio
from collections import deque
from contextlib import ExitStack, asynccontextmanager
from typing import TYPE_CHECKING, Final, Protocol, TypeVar

from decube.kube.errors import StatusError, conflict, not_found
from decube.registry.storage.rows import read_possibly_unreadable_object
from decube.store.types import KeyValue

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable

    from decube.kit.clock import Clock
    from decube.kube.kinds import ResourceKind
    from decube.store.protocol import Store

_ResultT = TypeVar("_ResultT")
_ResultT_co = TypeVar("_ResultT_co", covariant=True)

RETRY_S_MAX: Final = 30.0
_TURN_S_MAX: Final = 0.25
"""Then the next write starts: this one may wait for a webhook, which can write the same object."""
_UNCHANGED_ATTEMPTS_MAX: Final = 8
"""If the object has not changed, another condition failed, such as that a pod CIDR is free."""


class WriteAttempt(Protocol[_ResultT_co]):
    """One attempt to update or delete an object by compare-and-swap on its stored version."""

    def __call__(
        self, row: KeyValue, /, *, is_retry: bool
    ) -> Awaitable[_ResultT_co | KeyValue | None]:
        """Return the result. On a conflict, return the current object, or None if it is gone."""
        ...


class ConflictRetrier:
    """Retries the updates and deletions of a `Registry`, one at a time for each object."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._queues: dict[bytes, deque[asyncio.Event]] = {}
        """By storage key. The first write of a queue has the turn."""

    async def write_with_retry_on_conflict(
        self, store: Store, kind: ResourceKind, row: KeyValue, attempt: WriteAttempt[_ResultT]
    ) -> _ResultT:
        """Call `attempt` with `row`; on conflict retry with the latest. Raises `StatusError`."""
        outcome = await attempt(row, is_retry=False)
        if isinstance(outcome, KeyValue):
            outcome = await self._retry_after_conflict(store, kind, outcome, attempt)
        if outcome is None:
            raise not_found(kind, kind.parse_key(row.key)[1])
        return outcome

    async def _retry_after_conflict(
        self, store: Store, kind: ResourceKind, row: KeyValue, attempt: WriteAttempt[_ResultT]
    ) -> _ResultT | None:
        namespace, name = kind.parse_key(row.key)
        deadline_s = self._clock.monotonic_s() + RETRY_S_MAX
        must_wait, unchanged_count = row.key in self._queues, 0
        # The wait is limited, because the writes ahead have earlier deadlines.
        async with self._serialize_retries_per_key(row.key):
            if must_wait:
                row = await read_possibly_unreadable_object(store, kind, namespace, name)
            while self._clock.monotonic_s() < deadline_s:
                outcome = await attempt(row, is_retry=True)
                if not isinstance(outcome, KeyValue):
                    return outcome
                unchanged_count += outcome.mod_revision == row.mod_revision
                if unchanged_count >= _UNCHANGED_ATTEMPTS_MAX:
                    raise conflict(kind, name)
                row = outcome
        message = f'other requests kept changing {kind.group_resource} "{name}": try again'
        raise StatusError("Timeout", message)

    @asynccontextmanager
    async def _serialize_retries_per_key(self, key: bytes) -> AsyncIterator[None]:
        queue, turn = self._queues.setdefault(key, deque()), asyncio.Event()

        def leave_queue() -> None:
            if turn in queue:
                queue.remove(turn)
                if queue:
                    queue[0].set()
                else:
                    del self._queues[key]

        queue.append(turn)
        queue[0].set()
        with ExitStack() as cleanup:
            cleanup.callback(leave_queue)
            await turn.wait()
            expiry = asyncio.get_running_loop().call_later(_TURN_S_MAX, leave_queue)
            cleanup.callback(expiry.cancel)
            yield
