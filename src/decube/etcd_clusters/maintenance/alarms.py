"""Resolves etcd's alarms.

NOSPACE: a database has reached its quota, and the cluster rejects writes, including that of the
lock. So the leader's machine acts alone: it compacts the history, defragments all members in turn,
and disarms the alarm once all have room. The quota limits the size of the file, not of the data. It
tries again after each deletion, but spends only a part of the time on it, because a member serves
nothing while it is defragmented. The fence of a migration is an alarm too, and stays.

CORRUPT: a member's data differs from the others'. That member's machine sets its data aside and
rejoins, if the others have quorum. The cluster rejects writes until then.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

import structlog

from decube.etcd_clusters.cluster_state import (
    fetch_cluster_state,
    paused_reason,
    reason_to_keep_data,
)
from decube.etcd_clusters.etcd_api.client import first_response
from decube.etcd_clusters.etcd_api.messages import NO_MEMBER
from decube.etcd_clusters.maintenance.defragmentation import needs_defragmentation
from decube.etcd_clusters.options import DefragmentationOptions
from decube.kit.errors import Invalid
from decube.store.quota import (
    FENCED,
    MIGRATION_FENCE,
    REVISIONS_KEPT,
    has_room,
    is_history_affordable,
)

if TYPE_CHECKING:
    from decube.etcd_clusters.cluster_state import ClusterState
    from decube.etcd_clusters.lifecycle import MemberLifecycle
    from decube.etcd_clusters.machine.context import ManagerContext

_PAUSE_PER_ATTEMPT: Final = 4
_RETURN_S: Final = 60.0
"""An alarm that returns this soon shows too little room: a put can rewrite megabytes of pages."""
# While writes are rejected, a little space is worth it. Every file has a few free pages.
_RECLAIMABLE: Final = DefragmentationOptions(free_share=0.02, size_bytes_min=0)
_log = structlog.get_logger("decube.cluster")


class AlarmHandler:
    """Resolves the NOSPACE and CORRUPT alarms of the cluster."""

    def __init__(self, context: ManagerContext, lifecycle: MemberLifecycle) -> None:
        self._context = context
        self._lifecycle = lifecycle
        self._attempted_revision = 0
        self._retry_s = 0.0
        self._disarmed_s, self._disarmed_bytes = -math.inf, 0

    async def maintain(self, state: ClusterState) -> str | None:
        """Resolve etcd's active alarms. Return why one remains, or None if there are none."""
        kinds = {alarm.alarm for alarm in state.alarms}
        if not kinds:
            return None
        if reason := paused_reason(state.shared):
            return f"the alarm {', '.join(sorted(kinds))} stays: {reason}"
        if "CORRUPT" in kinds:
            return await self._handle_corrupt_alarm(state)
        return await self._handle_nospace_alarm(state)

    async def _handle_nospace_alarm(self, state: ClusterState) -> str:
        if any(alarm.member_id == MIGRATION_FENCE.member_id for alarm in state.alarms):
            return FENCED
        # Without a member, a restart would cost the quorum, and only a compaction can help.
        if self._lifecycle.is_outdated and all(member.status for member in state.others):
            return await self._restart_with_new_settings(state)
        if not state.is_leader:
            return "the database is full: the machine of the leader makes room"
        if not self._has_room(state) and self._can_free_space(state):
            await self._make_room(state)
            state = await fetch_cluster_state(self._context)
        if not self._has_room(state):
            setting = self._context.options.quota_setting
            return f"the database is full: delete keys, or raise {setting}"
        await self._disarm(state, "NOSPACE")
        self._disarmed_s, self._disarmed_bytes = self._context.clock.monotonic_s(), _size_of(state)
        await self._context.events.record(
            "made room in the database", "the alarm NOSPACE has ended"
        )
        return ""

    async def _restart_with_new_settings(self, state: ClusterState) -> str:
        """Apply a higher quota to an adopted etcd. Without the lock, names decide the order."""
        own, peers = state.own_member.name, self._context.machines.alive()
        first = [peer.name for peer in peers if peer.needs_restart and peer.name < own]
        if first:
            return f"the restart with changed settings waits for {', '.join(sorted(first))}"
        await self._lifecycle.restart()
        return ""

    def _has_room(self, state: ClusterState) -> bool:
        """Return whether writes would fit. If they have just not, more must be free than then."""
        size_bytes = _size_of(state)
        has_returned = self._context.clock.monotonic_s() - self._disarmed_s < _RETURN_S
        if has_returned and size_bytes > (1 - _RECLAIMABLE.free_share) * self._disarmed_bytes:
            return False
        return has_room(size_bytes, self._context.options.member.tuning.quota_bytes)

    def _can_free_space(self, state: ClusterState) -> bool:
        """Return whether it is time for an attempt, and it has more to free than the last one."""
        status = state.own_member.status
        if status is None or self._context.clock.monotonic_s() < self._retry_s:
            return False
        return status.header.revision != self._attempted_revision or any(
            needs_defragmentation(member.status, _RECLAIMABLE) for member in state.members
        )

    async def _make_room(self, state: ClusterState) -> None:
        context, options = self._context, self._context.options
        started_s = context.clock.monotonic_s()
        revision = (await context.etcd.status(options.local_url)).header.revision
        for kept in (REVISIONS_KEPT, 0):
            if not await self._compact(max(1, revision - kept)) and kept:
                continue
            await self._defragment(state)
            status = await context.etcd.status(options.local_url)
            if is_history_affordable(status.db_size, options.member.tuning.quota_bytes):
                break
        now_s = context.clock.monotonic_s()
        self._attempted_revision = revision
        self._retry_s = now_s + _PAUSE_PER_ATTEMPT * (now_s - started_s)

    async def _compact(self, revision: int) -> bool:
        """Return False if the history was already compacted beyond the revision."""
        try:
            await self._context.etcd.compact(self._context.options.local_url, revision)
        except Invalid as error:
            _log.debug("nothing to compact", error=error.message)
            return False
        return True

    async def _defragment(self, state: ClusterState) -> None:
        context, url = self._context, self._context.options.local_url
        followers = [member.client_urls for member in state.others if member.status is not None]
        for urls in (*followers, (url,)):
            await first_response(urls, context.etcd.defragment)

    async def _disarm(self, state: ClusterState, kind: str) -> None:
        context, url = self._context, self._context.options.local_url
        for alarm in state.alarms:
            if alarm.alarm == kind and alarm.member_id != MIGRATION_FENCE.member_id:
                await context.etcd.disarm(url, alarm.member_id, alarm.alarm)

    async def _handle_corrupt_alarm(self, state: ClusterState) -> str:
        corrupt = {alarm.member_id for alarm in state.alarms if alarm.alarm == "CORRUPT"}
        names = ", ".join(member.name for member in state.members if member.id in corrupt)
        if len(corrupt) != 1 or NO_MEMBER in corrupt or not names:
            return "members have different data, and none is a majority: restore a backup"
        if state.own not in corrupt:
            return await self._disarm_corrupt_alarm(state, names)
        if reason := await reason_to_keep_data(self._context):
            return f"the data of {names} is corrupt, but stays: {reason}"
        await self._lifecycle.rejoin("corrupt")
        return ""

    async def _disarm_corrupt_alarm(self, state: ClusterState, names: str) -> str:
        """Disarm CORRUPT once the corrupt data is gone, because etcd adds no member before that."""
        is_gone = any(member.waits_without_data for member in state.members if member.name == names)
        if not is_gone or not state.is_leader:
            return f"the data of {names} is corrupt: its machine replaces it"
        await self._disarm(state, "CORRUPT")
        await self._context.events.record("replaced corrupt data", names)
        return ""


def _size_of(state: ClusterState) -> int:
    """Return the size of the largest database file."""
    return max((member.status.db_size for member in state.members if member.status), default=0)
