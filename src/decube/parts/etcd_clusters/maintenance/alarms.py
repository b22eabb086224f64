"""Resolves etcd's alarms.

NOSPACE: a database has reached its quota, and the cluster rejects writes, including that of the
lock. So the leader's machine acts alone: it compacts the history, defragments all members in turn,
and disarms the alarm. If the alarm keeps returning, it backs off. Space that an operator frees
meanwhile is reclaimed at once, because the quota limits the size of the file, not of the data.

CORRUPT: a member's data differs from the others'. That member's machine sets its data aside and
rejoins, if the others have quorum. The cluster rejects writes until then.
"""

from __future__ import annotations

from datetime import timedelta
from typing import TYPE_CHECKING, Final

import structlog

from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.errors import Invalid
from decube.parts.etcd_clusters.cluster_state import paused_reason, reason_to_keep_data
from decube.parts.etcd_clusters.etcd_api.client import first_response
from decube.parts.etcd_clusters.etcd_api.messages import NO_MEMBER
from decube.parts.etcd_clusters.maintenance.defragmentation import needs_defragmentation
from decube.parts.etcd_clusters.options import DefragmentationOptions

if TYPE_CHECKING:
    from decube.parts.etcd_clusters.cluster_state import ClusterState
    from decube.parts.etcd_clusters.lifecycle import MemberLifecycle
    from decube.parts.etcd_clusters.machine.context import ManagerContext

# Kept so that briefly interrupted watches can resume, unless the database stays half full.
_REVISIONS_KEPT: Final = 1000
_USED_SHARE_MAX: Final = 0.5
_NOSPACE_BACKOFF: Final = BackoffPolicy(initial_s=60.0, max_s=3600.0, jitter=0.0)
_BACKOFF_RESET_S: Final = 3600.0
# While writes are rejected, a little space is worth it. Every file has a few free pages.
_RECLAIMABLE: Final = DefragmentationOptions(free_share=0.02, size_bytes_min=4 << 20)
_log = structlog.get_logger("decube.cluster")


class AlarmHandler:
    """Resolves the NOSPACE and CORRUPT alarms of the cluster."""

    def __init__(self, context: ManagerContext, lifecycle: MemberLifecycle) -> None:
        self._context = context
        self._lifecycle = lifecycle
        self._backoff = Backoff(_NOSPACE_BACKOFF, clock=context.clock)
        self._freed_s: float | None = None
        self._retry_s = 0.0
        self._retry_time = ""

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
        if not state.is_leader:
            return "the database is full: the machine of the leader makes room"
        clock = self._context.clock
        now_s = clock.monotonic_s()
        if now_s < self._retry_s:
            if any(needs_defragmentation(member.status, _RECLAIMABLE) for member in state.members):
                await self._defragment(state)
                await self._disarm_nospace_alarm(state)
                return ""
            return (
                "the database is full again: delete keys and compact, or raise "
                f"{self._context.options.quota_setting} (next try at {self._retry_time})"
            )
        if self._freed_s is not None and now_s - self._freed_s > _BACKOFF_RESET_S:
            self._backoff.reset()
        await self._make_room(state)
        await self._disarm_nospace_alarm(state)
        self._freed_s = clock.monotonic_s()
        delay_s = self._backoff.next_delay_s()
        self._retry_s = self._freed_s + delay_s
        self._retry_time = f"{clock.now() + timedelta(seconds=delay_s):%T} UTC"
        return ""

    async def _make_room(self, state: ClusterState) -> None:
        options = self._context.options
        for kept in (0,) if self._backoff.failures else (_REVISIONS_KEPT, 0):
            await self._compact(kept)
            await self._defragment(state)
            status = await self._context.etcd.status(options.local_url)
            if status.db_size < _USED_SHARE_MAX * options.member.tuning.quota_bytes:
                return

    async def _compact(self, kept: int) -> None:
        context, url = self._context, self._context.options.local_url
        status = await context.etcd.status(url)
        try:
            await context.etcd.compact(url, max(1, status.header.revision - kept))
        except Invalid as error:
            # The history was already compacted beyond this revision.
            _log.debug("nothing to compact", error=error.message)

    async def _defragment(self, state: ClusterState) -> None:
        context, url = self._context, self._context.options.local_url
        followers = [member.client_urls for member in state.others if member.status is not None]
        for urls in (*followers, (url,)):
            await first_response(urls, context.etcd.defragment)

    async def _disarm_nospace_alarm(self, state: ClusterState) -> None:
        context, url = self._context, self._context.options.local_url
        for alarm in state.alarms:
            await context.etcd.disarm(url, alarm.member_id, alarm.alarm)
        await context.events.record("made room in the database", "the alarm NOSPACE has ended")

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
        for alarm in state.alarms:
            await self._context.etcd.disarm(
                self._context.options.local_url, alarm.member_id, alarm.alarm
            )
        await self._context.events.record("replaced corrupt data", names)
        return ""
