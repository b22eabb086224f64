"""The lock of a cluster: one manager changes it at a time.

It is a key with a lease, renewed while the lock is held. If the lease cannot be renewed in time,
the work below the lock is cancelled: by the manager's clock, before etcd ends the lease.
"""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING, Final

from decube.kit.clock import SystemClock
from decube.kit.errors import Conflict, DecubeError, Unavailable
from decube.parts.etcd_clusters.members.keys import LOCK

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.kit.clock import Clock
    from decube.parts.etcd_clusters.members.keys import SharedKeys

TTL_S: Final = 10
_RENEWAL_S: Final = 2.5
_SAFE_S: Final = 8.0
_SYSTEM_CLOCK: Final = SystemClock()


@contextlib.asynccontextmanager
async def cluster_lock(
    keys: SharedKeys, holder: str, purpose: str, clock: Clock = _SYSTEM_CLOCK
) -> AsyncIterator[None]:
    """Hold the cluster lock during a block. Raises `Conflict` if another manager holds it.

    If the lock is lost, the block is cancelled and `Unavailable` is raised.
    """
    requested_s = clock.monotonic_s()
    lease = await keys.grant(TTL_S)
    deadline: asyncio.Timeout | None = None
    try:
        if not await keys.create(LOCK, f"{holder}: {purpose}".encode(), lease):
            response = await keys.get(LOCK)
            held = (
                response.kvs[0].value.decode(errors="replace")
                if response.kvs
                else "another manager"
            )
            raise Conflict(f"the cluster is being changed by {held}")
        async with asyncio.timeout(None) as deadline:
            renewing = asyncio.create_task(_renew(keys, lease, deadline, requested_s, clock))
            try:
                yield
            finally:
                renewing.cancel()
    except TimeoutError:
        if deadline is None or not deadline.expired():
            raise
        raise Unavailable(f"the lock of the cluster was lost during: {purpose}") from None
    finally:
        with contextlib.suppress(DecubeError):
            await keys.revoke(lease)


async def _renew(
    keys: SharedKeys, lease: int, deadline: asyncio.Timeout, renewed_s: float, clock: Clock
) -> None:
    """Keep the lock's lease alive, and extend the deadline of the block with each renewal."""
    loop = asyncio.get_running_loop()
    while True:
        deadline.reschedule(loop.time() + _SAFE_S - (clock.monotonic_s() - renewed_s))
        await clock.sleep(_RENEWAL_S)
        requested_s = clock.monotonic_s()
        try:
            if not await keys.renew(lease):
                deadline.reschedule(loop.time())
                return
        except Unavailable:
            continue
        renewed_s = requested_s
