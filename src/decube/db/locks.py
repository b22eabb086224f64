"""Locks that a transaction can require.

A lock is a key that is attached to a lease, and deleted with it when its holder disappears. The
revision that created the key is the *token*: revisions never repeat, so a transaction that compares
it fails when the lock has been lost, even if the holder was paused and has not noticed.
"""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING, Final
from weakref import WeakValueDictionary

from decube.db.errors import LockLost, LockTimeout
from decube.db.schema import ABSENT
from decube.kit.clock import SystemClock
from decube.kit.errors import Compacted, DecubeError, Invalid, NotFound, Unavailable
from decube.store.types import (
    Compare,
    CompareOperator,
    CompareTarget,
    KeyRange,
    Put,
    RangeRequest,
    RangeResult,
    Revision,
    Txn,
    WatchRequest,
    is_absent,
)

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.kit.clock import Clock
    from decube.store.protocol import Store
    from decube.store.types import LeaseId

ROOT: Final = "/decube/locks/"
_NAME_MAX: Final = 200
_RENEWALS_PER_TTL: Final = 3
_REVOKE_S_MAX: Final = 2.0
_SYSTEM_CLOCK: Final = SystemClock()
_WAIT_QUEUES: Final = WeakValueDictionary[tuple["Store", bytes], asyncio.Lock]()
"""A client's waiters for a key queue here, so that a release wakes only the first of them."""


class Lock:
    """A lock that this program has taken.

    `token` is higher than those of all earlier holders. `is_lost` is set when the program notices
    that the lock is lost; only a transaction that requires the lock is certain.
    """

    name: str
    token: Revision
    is_lost: bool

    def __init__(self, namespace: str, name: str) -> None:
        if not 0 < len(name) <= _NAME_MAX:
            raise Invalid(f"the name of a lock has 1 to {_NAME_MAX} characters", field="name")
        self.name = name
        self.key = f"{ROOT}{namespace}/{name}".encode()
        self.token = ABSENT
        self.is_lost = False


def is_held(lock: Lock) -> Compare:
    """Return the compare that holds while a lock is still held."""
    return Compare(
        KeyRange(lock.key), CompareTarget.CREATE_REVISION, CompareOperator.EQUAL, lock.token
    )


async def _keep_alive(store: Store, lock: Lock, lease: LeaseId, ttl_s: float, clock: Clock) -> None:
    """Renew a lock's lease until it expires, then mark the lock as lost."""
    pause_s = ttl_s / _RENEWALS_PER_TTL
    renewed_s = clock.monotonic_s()
    with suppress(DecubeError):
        while clock.monotonic_s() < renewed_s + ttl_s:
            await clock.sleep(pause_s)
            sent_s = clock.monotonic_s()
            with suppress(Unavailable, TimeoutError):
                async with asyncio.timeout(pause_s):
                    await store.lease_keep_alive(lease)
                renewed_s = sent_s
    lock.is_lost = True


@asynccontextmanager
async def locked(
    store: Store,
    lock: Lock,
    timeout_s: float | None,
    ttl_s: int,
    clock: Clock = _SYSTEM_CLOCK,
) -> AsyncIterator[Lock]:
    """Hold a lock during a block. Raises `LockTimeout`."""
    deadline_s = None if timeout_s is None else asyncio.get_running_loop().time() + timeout_s
    while True:
        async with _renewed_lease(store, lock, ttl_s, clock) as lease:
            if await _acquire(store, lock, lease, deadline_s):
                yield lock
                return


@asynccontextmanager
async def _renewed_lease(
    store: Store, lock: Lock, ttl_s: int, clock: Clock
) -> AsyncIterator[LeaseId]:
    """Grant a lease for a lock, renew it during a block, and revoke it."""
    lease = (await store.lease_grant(ttl_s)).id
    lock.is_lost = False
    keep_alive = asyncio.create_task(
        _keep_alive(store, lock, lease, ttl_s, clock), name=f"decube lock {lock.name}"
    )
    try:
        yield lease
    finally:
        keep_alive.cancel()
        # If it cannot be revoked now, the lease ends by itself.
        with suppress(DecubeError, TimeoutError):
            async with asyncio.timeout(_REVOKE_S_MAX):
                await store.lease_revoke(lease)


async def _acquire(store: Store, lock: Lock, lease: LeaseId, deadline_s: float | None) -> bool:
    """Acquire a lock, waiting until its holder releases it.

    Return False if an outage or a restore during the wait has ended the lease or its renewals.
    """
    if await _try_acquire(store, lock, lease) is None:
        return not lock.is_lost
    queue = _WAIT_QUEUES.setdefault((store, lock.key), asyncio.Lock())
    try:
        async with asyncio.timeout_at(deadline_s), queue:
            while (held_since := await _try_acquire(store, lock, lease)) is not None:
                request = WatchRequest(
                    range=KeyRange(lock.key), start_revision=Revision(held_since + 1)
                )
                # After a compaction, the next try shows the present holder.
                with suppress(Compacted):
                    async with store.watch(request) as batches:
                        await anext(batches)
    except LockLost:
        return False
    except TimeoutError as error:
        raise LockTimeout(
            f"another client holds the lock {lock.name!r}: try again later"
        ) from error
    return not lock.is_lost


async def _try_acquire(store: Store, lock: Lock, lease: LeaseId) -> Revision | None:
    """Try to acquire a lock. Return None, or a revision at which another client holds it."""
    read = RangeRequest(range=KeyRange(lock.key))
    claim = Txn(
        compares=(is_absent(lock.key),), success=(Put(lock.key, b"", lease),), failure=(read,)
    )
    try:
        result = await store.txn(claim)
    except NotFound as error:
        raise LockLost(f"the lease of the lock {lock.name!r} ended too early: try again") from error
    if result.succeeded:
        lock.token = result.revision
        return None
    holder = next(
        (response.kvs for response in result.results if isinstance(response, RangeResult)), ()
    )
    if holder and holder[0].lease == lease:
        # The response to an earlier attempt was lost.
        lock.token = holder[0].create_revision
        return None
    return result.revision
