"""Keeps a node's disk images mounted, and the free space of its disk true.

An image takes space from the disk only when its cache is written, and gives it back only when it is
trimmed. The monitor does both when enough has changed, and sooner as the disk fills. So the guard
of full disks and the reserve work as they do for directories.

If a write below it fails all the same, XFS shuts a file system down. Its pods are then stopped,
since it can be mounted again only when nobody uses it.
"""

from __future__ import annotations

import asyncio
import errno
import os
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

import structlog

from decube.agent.disk_images import xfs
from decube.agent.disk_images.reports import report_on
from decube.agent.disk_images.support import find_obstacle
from decube.agent.node_state.problems import VOLUMES_DEGRADED, NodeProblemType
from decube.agent.pods.termination import PodKillRequest
from decube.agent.volumes.sources import pod_volumes_using_pvc
from decube.kit.disk_reserve import spare_bytes
from decube.kit.errors import system_reason
from decube.kit.presence import path_exists
from decube.kube.metadata import annotations_of, name_of, namespace_of
from decube.kube.volume_kinds import is_disk_image

if TYPE_CHECKING:
    from decube.agent.node_state.problems import NodeProblemTracker
    from decube.agent.pods.manager import PodManager
    from decube.agent.volumes.local import LocalPathVolumeManager
    from decube.kube.api import PersistentVolume

_FAILED: Final = NodeProblemType(VOLUMES_DEGRADED, "DiskImageFailed")
_FAILED_REMEDY: Final = "see `decube manual volume-reference#when-a-disk-image-fails`"
_UNSUPPORTED: Final = NodeProblemType(VOLUMES_DEGRADED, "DiskImagesUnsupported")
_BYTES_PER_S_MAX: Final = 2 << 30
_INTERVAL_S_MIN, _INTERVAL_S_MAX = 0.5, 5.0
_DRIFT_BYTES_MIN, _UNTRIMMED_BYTES_MAX = 8 << 20, 256 << 20
_BLOCK_BYTES: Final = 512
_log = structlog.get_logger("decube.agent")


class DiskImageMonitor:
    """Watches the disk images of a node. It must be created before anything uses them."""

    def __init__(
        self, local: LocalPathVolumeManager, pods: PodManager, problems: NodeProblemTracker
    ) -> None:
        self._local, self._pods, self._problems = local, pods, problems
        self._storage, self._images = local.storage, local.storage.images
        self._overheads: dict[Path, int] = {}
        """By mount point, what `_overhead_bytes` was after the last trim."""
        self._stopped: set[str] = set()
        """The failed volumes whose pods were stopped."""
        self._leftovers: list[Path] = []
        with suppress(OSError):  # `run` reports a pool that cannot be mounted.
            self._leftovers = self._images.find_leftovers()

    async def run(self) -> None:
        """Watch until cancelled."""
        while self._leftovers:
            try:
                await asyncio.to_thread(self._images.remove_leftover, self._leftovers.pop())
            except OSError as error:
                _log.warning("cannot remove an unfinished disk image", error=system_reason(error))
        while True:
            await self._report_missing_support()
            interval_s = _INTERVAL_S_MAX
            if path_exists(self._images.root):
                spare = spare_bytes(self._storage.root)
                await self._check(spare)
                interval_s = min(max(spare / _BYTES_PER_S_MAX, _INTERVAL_S_MIN), interval_s)
            await asyncio.sleep(interval_s)

    async def _report_missing_support(self) -> None:
        names = (name_of(volume) for volume in self._local.volumes() if is_disk_image(volume))
        plain = [n for n in names if self._storage.exists(n) and not self._images.is_image(n)]
        obstacle = await asyncio.to_thread(find_obstacle) if plain else ""
        details = dict.fromkeys(plain, "is a directory, without a limit or snapshots")
        remedy = f"{obstacle}, then use `decube volumes convert`"
        self._problems.report_or_clear_problem_with_details(
            _UNSUPPORTED, details if obstacle else {}, remedy
        )

    async def _check(self, spare: int) -> None:
        errors = await asyncio.to_thread(self._mount_and_trim, spare)
        reasons = {name: system_reason(error) for name, error in errors.items()}
        self._problems.report_or_clear_problem_with_details(_FAILED, reasons, _FAILED_REMEDY)
        self._stopped &= errors.keys()
        for name, error in errors.items():
            if error.errno == errno.EBUSY and name not in self._stopped:
                self._stop_pods(name)
        for name in await asyncio.to_thread(self._find_outdated_reports, self._local.volumes()):
            self._local.reconcile_soon(name)

    def _mount_and_trim(self, spare: int) -> dict[str, OSError]:
        """Return the errors by volume."""
        images, errors, mounted = self._images, dict[str, OSError](), set[Path]()
        for name in filter(images.is_image, self._storage.volume_names()):
            try:
                images.mount(name)
                mounted.add(target := images.mount_point(name))
                self._trim_if_due(images.file(name), target, spare)
            except OSError as error:
                if images.is_image(name):  # Otherwise it was deleted meanwhile.
                    errors[name] = error
        if xfs.is_mounted(pool := images.pool.directory):
            mounted.add(pool)
            with suppress(OSError):  # Its volumes fail too.
                self._trim_if_due(images.pool.file, pool, spare)
        self._overheads = {path: self._overheads[path] for path in mounted & self._overheads.keys()}
        return errors

    def _trim_if_due(self, file: Path, target: Path, spare: int) -> None:
        """Trim a file system whose file takes much more of the disk than it should, or less."""
        if target in self._overheads:
            drift = _overhead_bytes(file, target) - self._overheads[target]
            tolerance = max(spare // 4, _DRIFT_BYTES_MIN)
            if -tolerance < drift < min(tolerance, _UNTRIMMED_BYTES_MAX):
                return
        xfs.trim(file, target)
        self._overheads[target] = _overhead_bytes(file, target)

    def _find_outdated_reports(self, volumes: list[PersistentVolume]) -> list[str]:
        outdated = []
        for volume in volumes:
            name = name_of(volume)
            with suppress(OSError):
                if self._images.is_image(name) and xfs.is_mounted(self._images.mount_point(name)):
                    report = report_on(self._images, volume)
                    if not report.items() <= annotations_of(volume).items():
                        outdated.append(name)
        return outdated

    def _stop_pods(self, volume: str) -> None:
        record = self._storage.read_volume_metadata(volume)
        namespace, _, claim = (record.claim if record else "").partition("/")
        message = f"the file system of the volume {claim} has failed, and is mounted again"
        request = PodKillRequest("Evicted", message, grace_s_max=1.0, is_eviction=True)
        for pod in self._pods.list_non_static_pods():
            if namespace_of(pod) == namespace and pod_volumes_using_pvc(pod, claim):
                self._pods.kill_pod(pod, request)
        self._stopped.add(volume)


def _overhead_bytes(file: Path, target: Path) -> int:
    """Return how much more a file takes than its file system uses, which can be negative."""
    disk = os.statvfs(target)
    return file.stat().st_blocks * _BLOCK_BYTES - (disk.f_blocks - disk.f_bfree) * disk.f_frsize
