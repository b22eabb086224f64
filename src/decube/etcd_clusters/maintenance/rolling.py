"""Helpers for rolling operations, which disrupt one member at a time under the cluster lock.

The lock is held through another member, because the local one stops or blocks during the step.
"""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING, Final

from decube.etcd_clusters.etcd_api.messages import NO_MEMBER
from decube.etcd_clusters.etcd_api.shared_keys import SharedKeys, cluster_lock
from decube.kit.errors import DecubeError, Unavailable

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine

    from decube.etcd_clusters.machine.context import ManagerContext

_POLL_S: Final = 0.2
# The number of Raft entries by which a caught-up member may trail while clients write.
_LAG_MAX: Final = 1000


async def run_under_lock(
    context: ManagerContext, purpose: str, step: Callable[[], Coroutine[None, None, None]]
) -> None:
    """Run a maintenance step under the cluster lock.

    Raises `Conflict` if another manager holds the lock. A step that has begun runs to completion
    even if the lock is lost.
    """
    others = context.machines.running_urls(context.state_file.current.cluster_id)
    keys = SharedKeys(context.etcd, others[0]) if others else context.keys
    work: asyncio.Task[None] | None = None
    try:
        async with cluster_lock(keys, context.options.member.name, purpose):
            work = asyncio.create_task(step(), name=purpose)
            await asyncio.shield(work)
    except Unavailable:
        if work is None:
            raise
        await work
    finally:
        if work is not None and not work.done():
            work.cancel()
            await asyncio.wait({work})


async def wait_until_in_sync(context: ManagerContext, within_s: float) -> None:
    """Wait until the local member has a leader and has caught up with the other members.

    Raises `Unavailable` with the last reason after `within_s`.
    """
    clock = context.clock
    deadline_s = clock.monotonic_s() + within_s
    while True:
        reason = await _describe_replication_lag(context)
        if not reason:
            return
        if clock.monotonic_s() >= deadline_s:
            raise Unavailable(f"etcd does not work after {within_s:.0f} s: {reason}")
        await clock.sleep(_POLL_S)


async def _describe_replication_lag(context: ManagerContext) -> str:
    """Return why the local member has not caught up, "" if it has."""
    try:
        own = await context.etcd.status(context.options.local_url)
    except DecubeError as error:
        return error.message
    if own.leader == NO_MEMBER:
        return "it has no leader"
    applied = 0
    for url in context.machines.running_urls(own.header.cluster_id):
        with contextlib.suppress(DecubeError):
            applied = max(applied, (await context.etcd.status(url)).raft_applied_index)
    lag = applied - own.raft_applied_index
    return f"it lacks {lag} entries" if lag > _LAG_MAX else ""
