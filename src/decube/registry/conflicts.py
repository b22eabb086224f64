"""The one retry policy of all writes, like the loop of `GuaranteedUpdate`.

A commit whose conditions fail is prepared and sent again, for up to 30 s. Errors of the store are
never retried: the write may have taken effect.

Of N concurrent writes of one object only one wins, so immediate retries take quadratic time. The
losers therefore take turns. A first attempt never waits, or a client's `resourceVersion` would
always be outdated. The turns only save work: the compare-and-swap still decides.

The scheduler and the recorders of Events write for all tenants, one batch after the other. Their
writes are best effort: they have eight attempts, and do not wait for a turn.
"""

from __future__ import annotations

import asyncio
from collections import deque
from contextlib import ExitStack, asynccontextmanager, nullcontext
from itertools import count
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol

from decube.kube.errors import StatusError, conflict, not_found
from decube.kube.kinds import SERVICES
from decube.kube.metadata import name_of
from decube.registry.storage.rows import read_row

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Sequence

    from decube.kit.clock import Clock
    from decube.registry.prepared import CommittedWrite, PreparedWrite
    from decube.store.protocol import Store
    from decube.store.types import KeyValue

RETRY_S_MAX: Final = 30.0
RETRIES_EXHAUSTED_REASONS: Final = ("Timeout", "ServiceUnavailable")
"""The errors after the last retry: others kept changing the object, or something that it needs."""
_BEST_EFFORT_RETRIES_MAX: Final = 7
_TURN_S_MAX: Final = 0.25
"""Then the next write starts: this one may wait for a webhook, which can write the same object."""


class FailedAttempt(NamedTuple):
    """A transaction whose conditions failed, with what the key of each write holds now."""

    rows: Sequence[KeyValue | None]


class WriteAttempt(Protocol):
    """One attempt to commit writes."""

    def __call__(
        self, writes: Sequence[PreparedWrite], /
    ) -> Awaitable[list[CommittedWrite] | FailedAttempt]:
        """Send one transaction."""
        ...


class ConflictRetrier:
    """Retries the commits of a `Registry`, one at a time for each object."""

    def __init__(self, store: Store, clock: Clock) -> None:
        self._store = store
        self._clock = clock
        self._queues: dict[bytes, deque[asyncio.Event]] = {}
        """By the storage key of a commit's first write. The first of a queue has the turn."""

    async def write_with_retry_on_conflict(
        self, writes: Sequence[PreparedWrite], attempt: WriteAttempt
    ) -> list[CommittedWrite]:
        """Call `attempt`; after a conflict, with writes prepared again. Raises `StatusError`."""
        outcome = await attempt(writes)
        if isinstance(outcome, FailedAttempt):
            return await self._retry_after_conflict(writes, outcome.rows, attempt)
        return outcome

    async def _retry_after_conflict(
        self,
        writes: Sequence[PreparedWrite],
        rows: Sequence[KeyValue | None],
        attempt: WriteAttempt,
    ) -> list[CommittedWrite]:
        _raise_if_no_retry_can_succeed(writes, rows)
        deadline_s = self._clock.monotonic_s() + RETRY_S_MAX
        key, is_best_effort = writes[0].key, writes[0].options.is_best_effort
        must_wait = key in self._queues and not is_best_effort
        # The wait is limited, because the writes ahead have earlier deadlines.
        async with nullcontext() if is_best_effort else self._serialize_retries_per_key(key):
            if must_wait:
                rows = [await read_row(self._store, write.key) for write in writes]
            for _ in range(_BEST_EFFORT_RETRIES_MAX) if is_best_effort else count():
                if self._clock.monotonic_s() >= deadline_s:
                    break
                _raise_if_no_retry_can_succeed(writes, rows)
                writes = [
                    await write.prepare_again(row) for write, row in zip(writes, rows, strict=True)
                ]
                outcome = await attempt(writes)
                if not isinstance(outcome, FailedAttempt):
                    return outcome
                rows = outcome.rows
        raise _retries_exhausted_error(writes, rows)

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


def _raise_if_no_retry_can_succeed(
    writes: Sequence[PreparedWrite], rows: Sequence[KeyValue | None]
) -> None:
    """Raise `StatusError` if an object is gone, or no longer in the version that a PUT names."""
    for write, row in zip(writes, rows, strict=True):
        if write.row is None:
            continue
        if row is None:
            raise not_found(write.kind, name_of(write.new))
        replaced = write.row.mod_revision
        if row.mod_revision != replaced and write.options.replaced_version == str(replaced):
            raise conflict(write.kind, name_of(write.new))


def _retries_exhausted_error(
    writes: Sequence[PreparedWrite], rows: Sequence[KeyValue | None]
) -> StatusError:
    """Return the error that names what made the last attempt fail."""
    kind = writes[0].kind
    for write, row in zip(writes, rows, strict=True):
        if write.row and (row is None or row.mod_revision != write.row.mod_revision):
            contended = f'{kind.group_resource} "{name_of(write.new)}"'
            return StatusError("Timeout", f"other requests kept changing {contended}: try again")
    contended = "free cluster IPs or node ports" if kind is SERVICES else "namespace or its quotas"
    message = f"other requests kept changing the {contended}: try again"
    return StatusError("ServiceUnavailable", message)
