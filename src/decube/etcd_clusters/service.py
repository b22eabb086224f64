"""The operations of a manager's API, independent of the transport.

Every machine can serve requests for the whole cluster. Status and members work while etcd is down.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.etcd_clusters.backups.standalone import standalone_etcd
from decube.etcd_clusters.overview import cluster_status, fetch_overview
from decube.kit.errors import Unavailable

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.etcd_clusters.admin.member_changes import MemberChanges
    from decube.etcd_clusters.admin.restore import RestoreCommand
    from decube.etcd_clusters.backups.manifest import Backup
    from decube.etcd_clusters.backups.schedule import BackupSchedule, Progress
    from decube.etcd_clusters.etcd_api.messages import StatusResponse
    from decube.etcd_clusters.lifecycle import MemberLifecycle
    from decube.etcd_clusters.machine.context import ManagerContext
    from decube.etcd_clusters.types import ClusterStatus, HistoryEvent


class ClusterService:
    """Serves the status, event history and backups of an etcd cluster, and changes to it."""

    def __init__(
        self,
        context: ManagerContext,
        schedule: BackupSchedule,
        lifecycle: MemberLifecycle,
        changes: MemberChanges,
        restores: RestoreCommand,
    ) -> None:
        self._context = context
        self._schedule = schedule
        self._lifecycle = lifecycle
        self.changes = changes
        self.restores = restores

    async def status(self) -> ClusterStatus:
        """Return the cluster's status as seen from this machine."""
        return cluster_status(
            await fetch_overview(self._context), self._context.machines.desired_size(0)
        )

    async def local_status(self) -> StatusResponse | None:
        """Return the status of the local etcd member, None if it does not respond."""
        return await self._context.local_status()

    async def history(self) -> Sequence[HistoryEvent]:
        """Return the cluster's event history, oldest first. Raises `Unavailable` without quorum."""
        try:
            return await self._context.events.read()
        except Unavailable as error:
            raise Unavailable(
                f"the history is in etcd, which does not respond: {error.message}",
                hint="`decube cluster status` shows why; the log of each manager has its events",
            ) from error

    async def snapshot(self, report: Progress) -> Backup:
        """Back up the local member's data, even without quorum."""
        others = self._context.machines.running_urls(self._context.state_file.current.cluster_id)
        responds = await self.local_status() is not None
        if responds or others or not self._context.disk.has_data:
            return await self._schedule.create(report=report, manual=True)
        async with standalone_etcd(self._context, self._lifecycle.process) as url:
            return await self._schedule.create(report=report, url=url, manual=True)

    async def remove_snapshot(self, backup_id: str) -> None:
        """Delete a backup."""
        await self._schedule.backups.remove(backup_id)

    async def snapshots(self) -> Sequence[Backup]:
        """List the backups, newest first."""
        return await self._schedule.backups.list()
