"""Captures a disk image as a snapshot, so the pause does not grow with its files."""

from __future__ import annotations

import os
from contextlib import ExitStack
from functools import partial
from typing import TYPE_CHECKING

from decube.agent.backups.confinement import confine
from decube.agent.backups.file_capture import open_source_directory
from decube.agent.backups.snapshots import in_thread
from decube.kit.disk_reserve import claim_space

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence
    from pathlib import Path

    from decube.agent.backups.captures import Confine
    from decube.agent.disk_images.store import DiskImageStore
    from decube.backups.protocol import VolumeSource


class SnapshotCapture:
    """The `VolumeCapture` of a disk image. restic sees it at `mount_point`."""

    needs_pause, expected_pause_s, copied_bytes = True, 0.0, 0

    def __init__(
        self, images: DiskImageStore, storage: Path, source: VolumeSource, mount_point: Path
    ) -> None:
        self._images, self._storage = images, storage
        self._source, self._mount_point = source, mount_point
        self._snapshot = f"tmp-backup-{source.volume}"

    async def prepare(self, writers: Sequence[Path]) -> None:  # noqa: ARG002 - the protocol's
        """Write what is cached while the pods still run."""
        await self.close()
        await self.refresh()

    async def refresh(self) -> None:
        """Write what was cached meanwhile."""
        await in_thread(self._images.flush, [self._source.volume])

    async def capture(self, deadline_s: float | None) -> None:  # noqa: ARG002 - the pause ends alone
        """Take the snapshot."""
        await in_thread(self._images.take_snapshots, {self._source.volume: self._snapshot})

    async def read[T](self, reader: Callable[[Confine], Awaitable[T]]) -> T:
        """Run the reader on the mounted snapshot."""
        stack, directory = ExitStack(), self._source.directory
        try:
            top = await in_thread(stack.enter_context, self._images.open_snapshot(self._snapshot))
            os.close(await in_thread(open_source_directory, top, directory))
            view = partial(confine, top, self._mount_point, directory=directory, is_writable=False)

            async def read() -> T:
                return await reader(view)

            # The snapshot takes space as the pods overwrite the volume.
            async with claim_space(self._storage, "the snapshot of the volume", 0) as space:
                return await space.guard(read())
        finally:
            await in_thread(stack.close)

    async def close(self) -> None:
        """Delete the snapshot."""
        await in_thread(self._images.delete_snapshot, self._snapshot)
