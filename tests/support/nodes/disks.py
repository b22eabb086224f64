"""Small disks, and stores of disk images. Their loop devices end with their mounts."""

from __future__ import annotations

import os
import subprocess
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

from tests.support.tools import require

from decube.agent.mounts import unmount_all_below
from decube.agent.volumes.directories import LocalVolumeDirectoryStore

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from decube.agent.disk_images.store import DiskImageStore

_LOOP_MAJOR: Final = 7


def require_disk_images() -> None:
    """Skip the test unless this machine can have disk images."""
    for tool in ("root", "mkfs.xfs", "loop devices"):
        require(tool)


@contextmanager
def image_store(data: Path) -> Iterator[DiskImageStore]:
    """Yield the disk images of an agent's data directory."""
    require_disk_images()
    store = LocalVolumeDirectoryStore(data).images
    try:
        yield store
    finally:
        store.unmount_all()


@contextmanager
def small_disk(directory: Path, size_bytes: int, filesystem: str = "ext4") -> Iterator[Path]:
    """Mount a new file system at a directory, which is created."""
    require_disk_images()
    directory.mkdir(parents=True, exist_ok=True)
    file = directory.with_suffix(".disk")
    with file.open("wb") as disk:
        disk.truncate(size_bytes)
    blocks = ("-b", "4096") if filesystem == "ext4" else ()
    subprocess.run([require(f"mkfs.{filesystem}"), "-q", *blocks, file], check=True)
    subprocess.run(["mount", "-o", "loop", file, directory], check=True)
    try:
        yield directory
    finally:
        unmount_all_below(directory)
        file.unlink()


def shut_down(mount_point: Path) -> None:
    """Stop a file system that the test has mounted. As in a power cut, it flushes nothing."""
    assert mount_point.is_mount(), "this would stop a file system of the host"
    assert os.major(mount_point.stat().st_dev) == _LOOP_MAJOR
    subprocess.run(["xfs_io", "-x", "-c", "shutdown", mount_point], check=True)
