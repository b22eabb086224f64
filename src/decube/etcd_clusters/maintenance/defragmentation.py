"""Defragments the local member's database.

etcd blocks during it. So it happens only above a threshold, on one member at a time, and on the
leader last, after it has transferred leadership.
"""

from __future__ import annotations

from datetime import datetime
from typing import TYPE_CHECKING

from decube.etcd_clusters.cluster_state import disruption_blocker, fetch_cluster_state
from decube.etcd_clusters.leader_transfer import transfer_leadership
from decube.etcd_clusters.maintenance.rolling import run_under_lock, wait_until_in_sync

if TYPE_CHECKING:
    from decube.etcd_clusters.cluster_state import ClusterState
    from decube.etcd_clusters.etcd_api.messages import StatusResponse
    from decube.etcd_clusters.machine.context import ManagerContext
    from decube.etcd_clusters.options import DefragmentationOptions

_SYNC_S_MAX = 120.0


def needs_defragmentation(status: StatusResponse | None, options: DefragmentationOptions) -> bool:
    """Return whether a member's database exceeds the size and free-space thresholds."""
    if status is None or status.db_size < options.size_bytes_min:
        return False
    return status.db_size - status.db_size_in_use >= options.free_share * status.db_size


class Defragmenter:
    """Defragments the local member when its database has enough free space."""

    def __init__(self, context: ManagerContext) -> None:
        self._context = context
        self._options = context.options.defragmentation

    async def maintain(self, state: ClusterState) -> str | None:
        """Defragment etcd if needed. Return why that must wait, or None if it is not needed."""
        if not self._is_due() or not needs_defragmentation(state.own_member.status, self._options):
            return None
        if reason := self._blocked_reason(state):
            return f"the defragmentation waits: {reason}"
        await run_under_lock(self._context, "defragmentation", self._defragment_member)
        return ""

    def _is_due(self) -> bool:
        if not self._options.interval_s:
            return False
        last = self._context.state_file.current.defragmented_at
        if not last:
            return True
        since = self._context.clock.now() - datetime.fromisoformat(last)
        return abs(since.total_seconds()) >= self._options.interval_s

    def _blocked_reason(self, state: ClusterState) -> str:
        if reason := disruption_blocker(state):
            return reason
        followers = [
            member.name
            for member in state.others
            if needs_defragmentation(member.status, self._options)
        ]
        return f"first {', '.join(followers)}" if state.is_leader and followers else ""

    async def _defragment_member(self) -> None:
        context = self._context
        state = await fetch_cluster_state(context)
        before = state.own_member.status
        if before is None or self._blocked_reason(state):
            return
        await transfer_leadership(context, state)
        context.state_file.update(defragmented_at=context.clock.now().isoformat())
        await context.etcd.defragment(context.options.local_url)
        await wait_until_in_sync(context, _SYNC_S_MAX)
        after = await context.etcd.status(context.options.local_url)
        await context.events.record(
            "defragmented the database",
            f"{_format_megabytes(before.db_size)} to {_format_megabytes(after.db_size)}",
        )


def _format_megabytes(size: int) -> str:
    return f"{size / 1e6:.0f} MB"
