"""A node's part of a backup: the hooks `before`, the volumes at one instant, the hooks `after`."""

from __future__ import annotations

import asyncio
import stat
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.agent.backups.file_capture import FileCapture
from decube.agent.backups.instant import Instant, wait_for_other_nodes
from decube.agent.backups.snapshot_capture import SnapshotCapture
from decube.agent.disk_images.store import DiskImageStore
from decube.backups import annotations as names
from decube.backups.protocol import Report
from decube.backups.repositories import VOLUME_DIRECTORY
from decube.backups.types import Owner, Volume
from decube.kit.errors import Conflict, DecubeError
from decube.kit.tasks import delay_cancellation

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from pathlib import Path

    from decube.agent.backups.captures import Confine, VolumeCapture
    from decube.agent.backups.hooks import HookRunner
    from decube.agent.backups.instant import NodePods
    from decube.backups.protocol import BackupTask, Channel, VolumeSource
    from decube.backups.restic import Restic

_CLEANUP_S_MAX: Final = 3600.0


@dataclass(frozen=True, kw_only=True)
class Saving:
    """One `BackupTask`. `slots` limit the runs of restic, and `on_status` gets each claim's."""

    task: BackupTask
    channel: Channel
    restic: Restic
    hooks: HookRunner
    node: NodePods
    storage: Path
    mount_point: Path
    slots: asyncio.Semaphore
    on_status: Callable[[str, dict[str, Any]], Awaitable[None]]

    async def run(self) -> Report:
        """Do the task. Raises `DecubeError` and `OSError`."""
        task, hooks = self.task, self.hooks
        await hooks.run_after()
        limit_s = min((hook.pause_s_max for hook in task.hooks if hook.after), default=None)
        try:
            async with asyncio.timeout(limit_s):
                failures = await hooks.run_before(task.hooks)
                blocked = {claim for hook in failures for claim in hook.claims}
                await wait_for_other_nodes(self.channel)
                captures = {s: self._capture_of(s) for s in task.volumes if s.claim not in blocked}
                instant = Instant(task.namespace, self.node, self.channel, self._upload)
                volumes = {volume.name: volume for volume in await instant.save(captures)}
            failures = await hooks.find_restarts() | failures
        except TimeoutError:
            message = f"pods were paused for {limit_s:g} s, the limit of {names.PAUSE_LIMIT}"
            raise Conflict(message) from None
        finally:
            errors = await delay_cancellation(hooks.run_after(), _CLEANUP_S_MAX)
        for hook in failures:
            for claim in hook.claims:
                message = f"the hook of pod {hook.pod} has failed"
                volumes[claim] = Volume(name=claim, state="Failed", message=message)
        return Report(list(volumes.values()), [*failures.values(), *errors])

    def _capture_of(self, source: VolumeSource) -> VolumeCapture:
        """Choose how a volume is captured."""
        images = DiskImageStore(self.storage.parent)
        if images.is_image(source.volume):
            return SnapshotCapture(images, self.storage, source, self.mount_point)
        return FileCapture(self.storage, source, self.mount_point)

    async def _upload(self, source: VolumeSource, confine: Confine) -> Volume:
        status = (self.storage / source.volume).stat()
        # restic trusts the `ctime` in its parent snapshot, so that must be a consistent one.
        parent = f"--parent={source.parent}" if source.parent else "--force"
        try:
            async with self.slots:
                output = await self.restic.run(
                    *("backup", f"--host={source.claim}", parent),
                    *(f"--tag={self.task.backup}", "--retry-lock=1m", VOLUME_DIRECTORY),
                    on_status=partial(self.on_status, source.claim),
                    confine=confine,
                )
        except DecubeError as error:
            error.message = error.message.replace(f"{self.mount_point}/", "")
            raise
        summary = msgspec.json.decode(output)
        return Volume(
            name=source.claim,
            state="Saved",
            snapshot=summary["snapshot_id"],
            files=summary["total_files_processed"],
            size_bytes=summary["total_bytes_processed"],
            added_bytes=summary["data_added_packed"],
            owner=Owner(status.st_uid, status.st_gid, stat.S_IMODE(status.st_mode)),
        )
