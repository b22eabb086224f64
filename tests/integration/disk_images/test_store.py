"""Disk images on the real kernel: limits, snapshots, clones, and what a crash leaves."""

from __future__ import annotations

import errno
import os
import subprocess
from contextlib import suppress
from typing import TYPE_CHECKING

import pytest
from tests.support.nodes.disks import image_store, shut_down, small_disk
from tests.support.waiting import wait_until

from decube.agent.disk_images import xfs
from decube.agent.disk_images.extents import ByteRange
from decube.agent.disk_images.loop_devices import opened
from decube.agent.volumes.directories import LocalVolumeDirectoryStore
from decube.kit.disk_reserve import read_disk

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from decube.agent.disk_images.store import DiskImageStore

MIB = 1 << 20
LIMIT = 256 * MIB


@pytest.fixture
def store(tmp_path: Path) -> Iterator[DiskImageStore]:
    with image_store(tmp_path) as images:
        yield images


def create(store: DiskImageStore, name: str, limit: int | None = LIMIT, snapshot: str = "") -> Path:
    store.create(link := store.root.parent / name, limit, snapshot)
    return link


def fits(top: Path, size_bytes: int) -> bool:
    """Return whether a file of this size can be added."""
    try:
        with opened(top, os.O_TMPFILE | os.O_RDWR) as file:
            for offset in range(0, size_bytes, LIMIT):  # XFS reserves too much for a large one.
                os.posix_fallocate(file, offset, min(size_bytes - offset, LIMIT))
            os.ftruncate(file, 0)
    except OSError as error:
        if error.errno != errno.ENOSPC:
            raise
        return False
    return True


def test_a_limit_holds_and_grows_while_a_file_is_open(store: DiskImageStore) -> None:
    top = create(store, "data")
    assert list(top.iterdir()) == []
    assert fits(top, LIMIT)
    assert not fits(top, LIMIT * 21 // 20)
    with (top / "file").open("w") as file:
        store.grow("data", 40 * LIMIT)
        file.write("still open")
    assert fits(top, 40 * LIMIT)
    assert not fits(top, 42 * LIMIT)


def test_a_snapshot_keeps_its_files_outside_the_limit_and_outlives_its_volume(
    store: DiskImageStore, tmp_path: Path
) -> None:
    top = create(store, "data")
    (top / "file").write_bytes(b"old" * 10 * MIB)
    store.take_snapshots({"data": "monday"})
    (top / "file").write_bytes(b"new")
    assert fits(top, LIMIT - MIB)
    LocalVolumeDirectoryStore(tmp_path).remove("data")
    assert list(store.pool.volumes.iterdir()) == []
    with store.open_snapshot("monday") as first, store.open_snapshot("monday") as second:
        assert (first / "file").read_bytes() == (second / "file").read_bytes() == b"old" * 10 * MIB
        with pytest.raises(OSError, match="Read-only"):
            (first / "file").unlink()
    store.delete_snapshot("monday")
    assert store.snapshots() == set()


def test_snapshots_of_several_volumes_are_all_taken_or_none(store: DiskImageStore) -> None:
    for name in ("first", "second"):
        create(store, name)
    store.take_snapshots({"second": "taken"})
    with pytest.raises(FileExistsError):
        store.take_snapshots({"first": "free", "second": "taken"})
    with pytest.raises(OSError, match="no name of a snapshot"):
        store.take_snapshots({"first": "../volumes/other"})
    assert store.snapshots() == {"taken"}


@pytest.mark.parametrize("limit", [LIMIT, 2 * LIMIT, 4 * LIMIT])
def test_a_clone_has_the_files_and_a_limit_of_its_own(store: DiskImageStore, limit: int) -> None:
    top = create(store, "data", 2 * LIMIT)
    (top / "file").write_text("shared")
    os.chown(top / "file", 70, 71)
    store.take_snapshots({"data": "source"})
    clone = create(store, "clone", limit, "source")
    assert ((clone / "file").read_text(), (clone / "file").stat().st_gid) == ("shared", 71)
    (clone / "file").write_text("own")
    assert (top / "file").read_text() == "shared"
    assert fits(clone, limit - MIB)
    assert not fits(clone, limit * 21 // 20)


def test_only_the_overwritten_parts_of_a_file_differ_between_snapshots(
    store: DiskImageStore,
) -> None:
    top = create(store, "data")
    (top / "file").write_bytes(os.urandom(16 * MIB))
    store.take_snapshots({"data": "old"})
    with opened(top / "file", os.O_RDWR) as file:
        os.pwrite(file, b"changed", 5 * MIB)
        os.pwrite(file, b"appended", 16 * MIB)
    subprocess.run(["fallocate", "-p", "-o", "8MiB", "-l", "1MiB", top / "file"], check=True)
    store.take_snapshots({"data": "new"})
    with (
        store.open_snapshot("old") as old,
        store.open_snapshot("new") as new,
        opened(old / "file") as before,
        opened(new / "file") as after,
    ):
        changed = store.compare_snapshots("old", "new").changed_ranges(before, after)
    assert changed == [ByteRange(5 * MIB, 4096), ByteRange(8 * MIB, MIB), ByteRange(16 * MIB, 8)]


def test_an_unmounted_volume_is_no_empty_directory_and_has_one_device(
    store: DiskImageStore,
) -> None:
    top = create(store, "data")
    with (top / "file").open("w") as container:
        store.unmount_all()
        assert not top.exists()
        assert store.has_image("data")
        store.mount("data")
        container.write("written after the unmount")
    assert (top / "file").read_text() == "written after the unmount"


def test_a_failed_file_system_returns_when_nobody_uses_it(store: DiskImageStore) -> None:
    top = create(store, "data")
    with (top / "file").open("wb", buffering=0) as container:
        container.write(b"acknowledged")
        os.fsync(container.fileno())
        shut_down(store.pool.directory if store.pool.file.exists() else store.mount_point("data"))
        with pytest.raises(OSError, match="still in use"):
            store.mount("data")
    wait_until(lambda: _mounts(store, "data"), "the volume is mounted again")
    assert (top / "file").read_text() == "acknowledged"


def test_what_was_synced_outlasts_a_power_cut_of_the_disk(tmp_path: Path) -> None:
    with small_disk(tmp_path / "disk", 600 * MIB) as disk, image_store(disk) as store:
        top = create(store, "data")
        (top / "file").write_text("first")
        store.take_snapshots({"data": "kept"})
        with opened(top / "file", os.O_RDWR) as file:
            os.write(file, b"synced")
            os.fsync(file)
        shut_down(disk)
        with suppress(OSError):  # Before the cut, another process's `sync` could save it.
            (top / "cached").write_text("lost")
        store.unmount_all()
        xfs.remove_mount(disk)  # also in the mount namespaces that other tests have made since
        wait_until(lambda: not _has_device(disk.with_suffix(".disk")), "the disk is off")
        disk.mkdir()
        subprocess.run(["mount", "-o", "loop", disk.with_suffix(".disk"), disk], check=True)
        store.mount("data")
        assert {path.name: path.read_text() for path in top.iterdir()} == {"file": "synced"}
        with store.open_snapshot("kept") as snapshot:
            assert (snapshot / "file").read_text() == "first"


def _has_device(file: Path) -> bool:
    return bool(subprocess.check_output(["losetup", "--associated", file]))


def _mounts(store: DiskImageStore, name: str) -> bool:
    try:
        store.mount(name)
    except OSError:
        return False
    return True


def test_the_next_agent_removes_only_what_is_unfinished(store: DiskImageStore) -> None:
    create(store, "data")
    create(store, "half").rename(store.root / "unfinished" / "half")
    store.take_snapshots({"data": "kept"})
    store.take_snapshots({"data": "tmp-backup"})
    for leftover in store.find_leftovers():
        store.remove_leftover(leftover)
    assert store.snapshots() == {"kept"}
    assert len(list(store.pool.volumes.iterdir())) == 1
    assert xfs.is_mounted(store.mount_point("data"))


@pytest.mark.parametrize("filesystem", ["ext4", "xfs"])
def test_deleted_files_and_volumes_give_their_space_back(tmp_path: Path, filesystem: str) -> None:
    with small_disk(tmp_path / "disk", 600 * MIB, filesystem) as disk, image_store(disk) as store:
        top = create(store, "data", None)
        assert store.pool.file.exists() is (filesystem != "xfs")
        before = read_disk(disk).free.size_bytes
        (top / "file").write_bytes(bytes(50 * MIB))
        store.flush(["data"])
        assert read_disk(disk).free.size_bytes < before - 45 * MIB
        os.truncate(top / "file", 0)

        def is_trimmed() -> bool:
            xfs.trim(store.file("data"), top)
            store.pool.trim()
            return read_disk(disk).free.size_bytes > before - 5 * MIB

        wait_until(is_trimmed, "the space of the file is free")
        (top / "file").write_bytes(bytes(50 * MIB))
        store.flush(["data"])
        LocalVolumeDirectoryStore(disk).remove("data")
        wait_until(lambda: read_disk(disk).free.size_bytes > before - 5 * MIB, "the volume's too")
