"""Loads the code of backups with the node's first backup, restore or snapshot."""

from __future__ import annotations

import asyncio
from functools import cached_property
from typing import TYPE_CHECKING

import structlog

from decube.kit.presence import path_exists

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from pathlib import Path

    from decube.agent.backups.copies import CopyStore
    from decube.agent.backups.moves import FindWriters
    from decube.agent.backups.tasks import BackupWorker
    from decube.agent.backups.volume_snapshots import NodeSnapshots
    from decube.agent.runtime.pauses import PodPauses
    from decube.agent.volumes.trash import VolumeTrash
    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.informer import SharedInformer
    from decube.cri.client import ContainerRuntime
    from decube.kube.api import Node, Pod

_log = structlog.get_logger("decube.agent")


class NodeBackups:
    """The `BackupWorker` of a node. It starts at once if an earlier agent has had one."""

    def __init__(  # noqa: PLR0913, PLR0917 - its dependencies
        self,
        data: Path,
        runtime: ContainerRuntime,
        list_pods: Callable[[], Iterable[Pod]],
        find_writers: FindWriters,
        pauses: PodPauses,
        trash: VolumeTrash,
    ) -> None:
        self._arguments = data, runtime, list_pods, find_writers, pauses, trash
        self._data, self._snapshot_records = data, data / "volume-snapshots"
        self._is_used, self._has_snapshots = asyncio.Event(), asyncio.Event()
        if path_exists(data / "backups"):
            self._is_used.set()
            try:
                _ = self.worker
            except OSError as error:  # `run` tries again, and reports it as an event.
                _log.error("cannot complete an interrupted restore", error=str(error))

    @cached_property
    def worker(self) -> BackupWorker:
        """The worker, which is created on first use. Raises `OSError`."""
        from decube.agent.backups import tasks  # noqa: PLC0415 - only with backups

        self._is_used.set()
        return tasks.BackupWorker(*self._arguments)

    @cached_property
    def copies(self) -> CopyStore:
        """The copies of the servers' backups, whose code is loaded on first use."""
        from decube.agent.backups import copies  # noqa: PLC0415 - only with copies

        return copies.CopyStore(self._data)

    @cached_property
    def snapshots(self) -> NodeSnapshots:
        """The node's VolumeSnapshots and clones, whose code is loaded on first use."""
        from decube.agent.backups import volume_snapshots  # noqa: PLC0415 - only with snapshots

        self._has_snapshots.set()
        return volume_snapshots.NodeSnapshots(self._data, self._snapshot_records, self.worker.pods)

    async def report_snapshots(self, api: KubernetesClient, nodes: SharedInformer[Node]) -> None:
        """Keep the number of snapshots in the Node once there have been any, until cancelled."""
        if not path_exists(self._snapshot_records):
            await self._has_snapshots.wait()
        await self.snapshots.report_count(api, nodes)

    async def run(self) -> None:
        """Run the worker's background task once there is one, until cancelled."""
        await self._is_used.wait()
        await self.worker.run()
