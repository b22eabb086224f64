"""Publishes what only one machine knows: the others show it in the status of the cluster."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kit.clock import SystemClock
from decube.model.timestamps import rfc3339

if TYPE_CHECKING:
    from decube.kit.clock import Clock
    from decube.parts.etcd_clusters.backups.manifest import Backup
    from decube.parts.etcd_clusters.backups.schedule import BackupSchedule
    from decube.parts.etcd_clusters.healing.healing import Healer
    from decube.parts.etcd_clusters.machines import GossipView
    from decube.parts.etcd_clusters.upkeep.upkeep import Maintainer

_PUBLISH_INTERVAL_S: Final = 2.0
_SYSTEM_CLOCK: Final = SystemClock()


class StatusPublisher:
    """Copies the status of healing, maintenance and backups into this machine's gossip metadata."""

    def __init__(
        self,
        machines: GossipView,
        healer: Healer,
        maintainer: Maintainer,
        schedule: BackupSchedule,
        clock: Clock = _SYSTEM_CLOCK,
    ) -> None:
        self._machines = machines
        self._healer = healer
        self._maintainer = maintainer
        self._schedule = schedule
        self._clock = clock

    async def run(self) -> None:
        """Publish the status periodically until cancelled."""
        while True:
            self._machines.update(
                waits_for=self._healer.waits_for or self._maintainer.waits_for,
                last_backup=_created_at(self._schedule.last),
                last_verified=_created_at(self._schedule.last_verified),
                backup_problem=self._schedule.problem,
            )
            await self._clock.sleep(_PUBLISH_INTERVAL_S)


def _created_at(backup: Backup | None) -> str:
    return rfc3339(backup.created_at) if backup is not None else ""
