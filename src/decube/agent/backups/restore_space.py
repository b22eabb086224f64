"""Finds out how much space a restore needs at least, before it writes its first byte.

The sizes in a snapshot's summary are an upper bound: a restore may take only some paths, and it
leaves the holes of sparse files unwritten. Only if that bound does not fit does restic read more.
"""

from __future__ import annotations

import asyncio
import re
from typing import TYPE_CHECKING, Any

import msgspec

from decube.backups.repositories import VOLUME_DIRECTORY
from decube.kit.disk_reserve import NoSpace, Space, require_space

if TYPE_CHECKING:
    from pathlib import Path

    from decube.backups.protocol import RestoreTask
    from decube.backups.restic import Restic


def include_options(task: RestoreTask) -> list[str]:
    """Return restic's options that select the paths of a restore."""
    patterns = (re.sub(r"[\\*?[]", r"\\\g<0>", path) for path in task.paths)
    return [f"--include=/{VOLUME_DIRECTORY}/{pattern}" for pattern in patterns]


async def measure_restore(task: RestoreTask, restic: Restic, storage: Path) -> Space:
    """Return the space to claim for all volumes of a task. Raises `DecubeError`."""
    if not (snapshots := [target.snapshot for target in task.volumes]):
        return Space(0)
    if not task.paths:
        listed = await _ask(restic, "snapshots", *snapshots)
        whole = _total([_size_in_summary(entry.get("summary", {})) for entry in listed])
        try:
            await asyncio.to_thread(require_space, storage, "", *whole)
        except NoSpace:
            pass
        else:
            return whole
    return _total([await _measure_closely(task, restic, snapshot) for snapshot in snapshots])


async def _measure_closely(task: RestoreTask, restic: Restic, snapshot: str) -> Space:
    """Leave out what repeats in the snapshot, since all of that could be holes."""
    nowhere = f"--target={restic.directory / 'tmp/dry-run'}"
    selected = await _ask(restic, "restore", snapshot, "--dry-run", nowhere, *include_options(task))
    distinct = await _ask(restic, "stats", snapshot, "--mode=raw-data")
    size_bytes = min(selected.get("total_bytes", 0), distinct.get("total_uncompressed_size", 0))
    return Space(size_bytes, selected.get("total_files", 0))


def _size_in_summary(summary: dict[str, Any]) -> Space:
    return Space(summary.get("total_bytes_processed", 0), summary.get("total_files_processed", 0))


def _total(sizes: list[Space]) -> Space:
    return Space(sum(size.size_bytes for size in sizes), sum(size.inodes for size in sizes))


async def _ask(restic: Restic, *arguments: str) -> Any:  # noqa: ANN401 - JSON
    return msgspec.json.decode(await restic.run(*arguments, "--no-lock"))
