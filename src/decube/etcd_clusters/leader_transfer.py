"""Transfers Raft leadership without losing the servers' writes.

During a transfer, the leader silently drops the proposals that followers forward. Such a write
waits for its timeout, and cannot be repeated because its outcome is unknown. So the manager of a
server first puts the key `LEADER_TRANSFER`, and all servers hold new requests until it is deleted.
Nobody acknowledges that: a late server only risks the timeout.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import structlog

from decube.etcd_clusters.cluster_state import ClusterState, fetch_member_statuses
from decube.etcd_clusters.etcd_api.shared_keys import LEADER_TRANSFER, SharedKeys
from decube.kit.errors import DecubeError

if TYPE_CHECKING:
    from decube.etcd_clusters.cluster_state import MemberState
    from decube.etcd_clusters.etcd_api.messages import MemberId
    from decube.etcd_clusters.machine.context import ManagerContext

# For the servers to see the key, and for the writes that they have sent to reach the leader.
_DRAIN_S: Final = 0.1
# Longer than the wait for the status of a member that does not respond.
_BEFORE_STOP_S_MAX: Final = 3.0
_log = structlog.get_logger("decube.cluster")


async def move_leader(context: ManagerContext, leader_url: str, to: MemberId) -> None:
    """Transfer leadership to a member. Raises `DecubeError`; the servers then resume unasked."""
    if not context.options.announces_transfers:
        await context.etcd.move_leader(leader_url, to)
        return
    keys = SharedKeys(context.etcd, leader_url)
    with suppress(DecubeError):  # A full etcd rejects it.
        await keys.put(LEADER_TRANSFER, b"")
        await context.clock.sleep(_DRAIN_S)
    await context.etcd.move_leader(leader_url, to)
    with suppress(DecubeError):
        await keys.delete(LEADER_TRANSFER)


async def transfer_before_stop(context: ManagerContext) -> None:
    """Give up leadership, which a stopping etcd would otherwise transfer unannounced."""
    with suppress(DecubeError, TimeoutError):
        async with asyncio.timeout(_BEFORE_STOP_S_MAX):
            own = await context.etcd.status(context.options.local_url)
            if own.leader == own.header.member_id:
                members = await fetch_member_statuses(context)
                state = ClusterState(own=own.leader, leader=own.leader, members=members)
                await transfer_leadership(context, state)


async def transfer_leadership(context: ManagerContext, state: ClusterState) -> None:
    """If the local member is the leader, transfer leadership to the most up-to-date voter."""
    candidates = [
        member for member in state.others if member.status is not None and not member.is_learner
    ]
    if not state.is_leader or not candidates:
        return
    newest = max(candidates, key=_applied_index_sort_key)
    _log.info("hands the leadership over", to=newest.name)
    try:
        await move_leader(context, context.options.local_url, newest.id)
    except DecubeError as error:
        # The others elect a leader when this one stops, which only takes longer.
        _log.warning("cannot hand the leadership over", error=error.message)


def _applied_index_sort_key(member: MemberState) -> tuple[int, str]:
    return member.status.raft_applied_index if member.status else 0, member.name
