"""The disk usage of the volumes and logs of pods, measured on demand and kept for a minute.

A measurement can take long, or hang with an NFS server. So each runs in a thread, there is one at a
time for each path, and a request only waits briefly for them.
"""

from __future__ import annotations

import asyncio
import os
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.agent.host_stats import disk_usage
from decube.agent.volumes.sources import volumes_in_use
from decube.kit.errors import DecubeError
from decube.kit.tasks import run_in_network_thread
from decube.kube.pods import pvc_name_of_pod_volume

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable, Mapping
    from pathlib import Path

    from decube.agent.pods.context import PodWorkerDependencies
    from decube.kube.api import Pod

_AGE_S_MAX: Final = 60.0
_WAIT_S_MAX: Final = 2.0


class FilesystemStats(NamedTuple):
    """The size and usage of a filesystem. A block device has only a capacity."""

    capacity_bytes: int
    available_bytes: int = 0
    used_bytes: int = 0
    inodes: int = 0
    inodes_free: int = 0
    inodes_used: int = 0


class PvcVolumeStats(NamedTuple):
    """The capacity and usage of a mounted PVC, with its name and its volume plugin's name."""

    namespace: str
    claim: str
    plugin: str
    stats: FilesystemStats | None


class _VolumeMeasurementTask(NamedTuple):
    """The background task that measures the disk usage of one path, and its start time."""

    started_s: float
    task: asyncio.Task[None]


class VolumeStatsCache:
    """Measures filesystems and directories, like the kubelet's `volumeStatCalculator`."""

    def __init__(self, node: PodWorkerDependencies) -> None:
        self._node = node
        self._measurements: dict[Path, _VolumeMeasurementTask] = {}
        self._results: dict[Path, FilesystemStats] = {}

    async def measure_pvc_usage(self, pods: Iterable[Pod]) -> dict[tuple[str, str], PvcVolumeStats]:
        """Return the usage stats of mounted PersistentVolumeClaims, by pod uid and volume name."""
        paths, claims = {}, {}
        for pod in pods:
            metadata = pod["metadata"]
            for volume in volumes_in_use(pod):
                if claim := pvc_name_of_pod_volume(pod, volume):
                    with suppress(DecubeError):
                        mounted = await self._node.volumes.find_mounted_claim(pod, volume, claim)
                        key = (metadata["uid"], volume["name"])
                        paths[key] = mounted.limited_by or mounted.path
                        claims[key] = PvcVolumeStats(
                            metadata["namespace"], claim, mounted.plugin, None
                        )
        # A hanging call must not take a thread of the shared pool.
        stats = await self._refresh_volume_stats(
            paths, read_filesystem_stats, run_in_network_thread
        )
        return {key: claim._replace(stats=stats.get(key)) for key, claim in claims.items()}

    async def measure_directories[K](self, paths: Mapping[K, Path]) -> dict[K, FilesystemStats]:
        """Return filesystem stats for directories, with the usage of the directory alone."""
        return await self._refresh_volume_stats(paths, _read_directory_stats, asyncio.to_thread)

    async def _refresh_volume_stats[K](
        self,
        paths: Mapping[K, Path],
        read: Callable[[Path], FilesystemStats],
        run: Callable[[Callable[[], FilesystemStats]], Awaitable[FilesystemStats]],
    ) -> dict[K, FilesystemStats]:
        now_s = self._node.clock.monotonic_s()

        async def update(path: Path) -> None:
            with suppress(OSError):
                self._results[path] = await run(partial(read, path))

        for path, (started_s, task) in list(self._measurements.items()):
            if task.done() and now_s - started_s > _AGE_S_MAX:
                del self._measurements[path]
                self._results.pop(path, None)
        for path in set(paths.values()) - self._measurements.keys():
            task = asyncio.create_task(update(path), name="volume-stats")
            self._measurements[path] = _VolumeMeasurementTask(now_s, task)
        pending = [
            task
            for started_s, task in self._measurements.values()
            if not task.done() and now_s - started_s < _WAIT_S_MAX
        ]
        if pending:
            await asyncio.wait(pending, timeout=_WAIT_S_MAX)
        return {key: self._results[path] for key, path in paths.items() if path in self._results}


def read_filesystem_stats(path: Path) -> FilesystemStats:
    """Return the stats of a path's filesystem, or a block device's size. Raises `OSError`."""
    if path.is_block_device():
        with path.open("rb", buffering=0) as device:
            return FilesystemStats(device.seek(0, os.SEEK_END))
    disk = os.statvfs(path)
    return FilesystemStats(
        capacity_bytes=disk.f_blocks * disk.f_frsize,
        available_bytes=disk.f_bavail * disk.f_frsize,
        used_bytes=(disk.f_blocks - disk.f_bfree) * disk.f_frsize,
        inodes=disk.f_files,
        inodes_free=disk.f_ffree,
        inodes_used=disk.f_files - disk.f_ffree,
    )


def _read_directory_stats(directory: Path) -> FilesystemStats:
    used_bytes, inodes = disk_usage(directory)
    return read_filesystem_stats(directory)._replace(used_bytes=used_bytes, inodes_used=inodes)
