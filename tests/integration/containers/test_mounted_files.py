"""A `subPath` stays inside its volume, and a removal never touches other file systems."""

from __future__ import annotations

import shutil
import subprocess
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from tests.support.tools import require

from decube.agent.mounts import (
    make_mount_shared,
    mount_points_below,
    mount_tmpfs,
    unmount,
    unmount_all_below,
)
from decube.agent.references import PodConfigError
from decube.agent.volumes.devices import MountableBlockDevice, format_if_blank_and_mount
from decube.agent.volumes.directories import LocalVolumeDirectoryStore
from decube.agent.volumes.pod_directories import PodDirectoryStore, remove_pod_directory
from decube.agent.volumes.sub_paths import bind_sub_path, open_or_create_without_symlinks
from decube.kit.errors import Unavailable

if TYPE_CHECKING:
    from collections.abc import Iterator


@contextmanager
def mounted(source: Path, target: Path) -> Iterator[Path]:
    """Provide a file that is also visible below the target."""
    require("mounts")
    source.mkdir()
    target.mkdir(parents=True)
    (source / "file").touch()
    subprocess.run(["mount", "--bind", source, target], check=True)
    try:
        yield source / "file"
    finally:
        unmount(target)


def test_a_mount_deep_in_the_volume_of_a_pod_keeps_its_files(tmp_path: Path) -> None:
    """Only the volumes themselves were unmounted."""
    with mounted(tmp_path / "share", tmp_path / "pod/volumes/scratch/the share") as file:
        remove_pod_directory(tmp_path / "pod")
        assert file.exists()
        assert not (tmp_path / "pod").exists()


def test_a_local_volume_with_a_mount_is_not_deleted(tmp_path: Path) -> None:
    storage = LocalVolumeDirectoryStore(tmp_path)
    with mounted(tmp_path / "disk", storage.path("data") / "disk") as file:
        with pytest.raises(OSError, match="another file system"):
            storage.remove("data")
        assert file.exists()


@pytest.fixture
def volume(tmp_path: Path) -> Iterator[Path]:
    """Provide a volume with `data/file`, next to a directory `host` that has the same file."""
    require("mounts")
    for directory in (tmp_path / "volume" / "data", tmp_path / "host"):
        directory.mkdir(parents=True)
        (directory / "file").write_text(directory.name)
    yield tmp_path / "volume"
    unmount_all_below(tmp_path)


def test_a_link_that_is_swapped_in_does_not_change_a_sub_path(volume: Path, tmp_path: Path) -> None:
    """The runtime followed a link that another container had created after the agent's check."""
    target = tmp_path / "pod" / "0"
    bind_sub_path(volume, "data", target)
    (volume / "data").rename(volume / "moved")
    (volume / "data").symlink_to(tmp_path / "host")
    assert (target / "file").read_text() == "data"
    with pytest.raises(PodConfigError, match="subPath data leads out of its volume"):
        bind_sub_path(volume, "data", target)
    # The same swap between the resolution of links and the opening.
    for path in ("data", "data/file", "data/new"):
        with (
            pytest.raises(OSError, match="symbolic links"),
            open_or_create_without_symlinks(volume, Path(path)),
        ):
            pass
    assert not (tmp_path / "host" / "new").exists()


def test_a_sub_path_is_mounted_anew_for_each_start(volume: Path, tmp_path: Path) -> None:
    target = tmp_path / "pod" / "0"
    volume.chmod(0o2777)
    (volume / "link").symlink_to("data/file")
    bind_sub_path(volume, "new/directory", target)
    assert target.stat().st_mode == volume.stat().st_mode
    bind_sub_path(volume, "link", target)
    assert (target.read_text(), mount_points_below(tmp_path)) == ("data", [target])
    with pytest.raises(PodConfigError, match="link/below cannot be mounted: not a directory"):
        bind_sub_path(volume, "link/below", target)


async def test_a_sub_path_keeps_its_files_after_a_rollback(volume: Path, tmp_path: Path) -> None:
    """An earlier release deletes `pods/UID` without unmounting anything but its volumes."""
    directories = PodDirectoryStore(tmp_path / "agent")
    bind_sub_path(volume, "data", directories.sub_path_mount_point("uid", "app", 0))
    shutil.rmtree(directories.pod_path("uid"), ignore_errors=True)
    assert (volume / "data" / "file").exists()
    assert directories.list_pod_uids() == {"uid"}
    await directories.remove("uid")
    assert (directories.list_pod_uids(), mount_points_below(tmp_path)) == (set(), [])
    assert (volume / "data" / "file").exists()


def test_the_removal_of_a_sub_path_leaves_the_mounts_of_the_host(
    volume: Path, tmp_path: Path
) -> None:
    """An unmount inside a shared bind mount would propagate to its source."""
    make_mount_shared(tmp_path)
    bind_sub_path(volume, "data", tmp_path / "pod" / "0", is_private=False)
    (disk := volume / "data" / "disk").mkdir()
    mount_tmpfs(disk)
    assert (tmp_path / "pod" / "0" / "disk").is_mount()
    remove_pod_directory(tmp_path / "pod")
    assert disk.is_mount()
    assert (volume / "data" / "file").exists()
    assert not (tmp_path / "pod").exists()


async def test_an_older_agent_cannot_delete_files_through_a_sub_path(
    volume: Path, tmp_path: Path
) -> None:
    """After a downgrade, it removes a pod's directory without unmounting the bind mounts."""
    directories = PodDirectoryStore(tmp_path / "agent")
    directories.pod_path("uid").mkdir()
    bind_sub_path(volume, "data", directories.sub_path_mount_point("uid", "main", 0))
    shutil.rmtree(directories.pod_path("uid"))
    assert directories.list_pod_uids() == {"uid"}
    await directories.remove("uid")
    assert (directories.list_pod_uids(), mount_points_below(tmp_path)) == (set(), [])
    assert (volume / "data" / "file").exists()


def test_only_a_blank_device_is_formatted(volume: Path, tmp_path: Path) -> None:
    """`mount` gives a file a loop device of its own, which ends with the mount."""
    disk, target = tmp_path / "disk", volume / "target"
    partitioned = bytes(446) + b"\0\0\2\0\x83\0\0\0\1\0\0\0\xff\x0f\0\0" + bytes(48) + b"\x55\xaa"
    disk.write_bytes(partitioned.ljust(4 << 20, b"\0"))
    with pytest.raises(Unavailable, match="mount failed"):
        format_if_blank_and_mount(MountableBlockDevice(disk), target, is_read_only=False)
    assert disk.read_bytes().rstrip(b"\0") == partitioned
    disk.write_bytes(bytes(4 << 20))
    with pytest.raises(PodConfigError, match="has no filesystem"):
        format_if_blank_and_mount(MountableBlockDevice(disk), target, is_read_only=True)
    format_if_blank_and_mount(MountableBlockDevice(disk), target, is_read_only=False)
    (target / "file").write_text("kept")
    subprocess.run(["umount", target], check=True)
    format_if_blank_and_mount(MountableBlockDevice(disk), target, is_read_only=False)
    assert (target / "file").read_text() == "kept"
