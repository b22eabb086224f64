"""A directory on file systems that differ, and with missing permissions."""

from __future__ import annotations

import asyncio
import errno
import os
import stat
from pathlib import Path

import pytest
from tests.support.store.snapshots import stream

from decube.archives.location.directory import DirectoryLocation, translate_os_error
from decube.kit.errors import Unavailable


async def test_a_file_server_that_cannot_sync_directories_is_a_location(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """No snapshot could be written to such a mount, because the error ended the write."""
    sync = os.fsync

    def sync_files_only(descriptor: int) -> None:
        if stat.S_ISDIR(os.fstat(descriptor).st_mode):
            raise OSError(errno.EINVAL, "Invalid argument")
        sync(descriptor)

    monkeypatch.setattr(os, "fsync", sync_files_only)
    location = DirectoryLocation(tmp_path)
    await location.write("snapshots/a/chunk-0", stream(b"content"))
    assert await location.read("snapshots/a/chunk-0", 0, 100) == b"content"


async def test_a_directory_that_vanishes_during_a_write_is_not_created_again(
    tmp_path: Path,
) -> None:
    """A backup went to the system's disk when its own disk was unmounted at the wrong moment."""
    mounted = tmp_path / "mounted"
    location = DirectoryLocation(mounted, must_exist=True)
    with pytest.raises(Unavailable):
        await location.write("backups/a/chunk-0", stream(b"content"))
    assert not mounted.exists()
    mounted.mkdir()
    await location.write("backups/a/chunk-0", stream(b"content"))
    assert (mounted / "backups" / "a" / "chunk-0").exists()


@pytest.mark.parametrize(("what", "access"), [("read", "read it"), ("write", "write there")])
def test_the_hint_for_a_missing_permission_names_the_access(what: str, access: str) -> None:
    """For a file that could not be read, the hint suggested to allow writes."""
    rejected = translate_os_error(
        what, Path("/srv/a"), PermissionError(errno.EACCES, "Permission denied")
    )
    assert str(rejected.details["hint"]).startswith(f"allow this user to {access}")


@pytest.mark.parametrize(
    ("root_mode", "modes"),
    [(0o2770, (0o2770, 0o640)), (0o775, (0o700, 0o600)), (0o2755, (0o2700, 0o600))],
)
@pytest.mark.parametrize("size", [1, 1 << 20])
def test_only_a_directory_that_is_open_to_a_group_is_shared(
    tmp_path: Path, root_mode: int, modes: tuple[int, int], size: int
) -> None:
    """Only the first server's user could use a shared directory."""
    tmp_path.chmod(root_mode)
    asyncio.run(DirectoryLocation(tmp_path).write("top/folder/file", stream(bytes(size))))
    top, folder, file = (path.stat().st_mode & 0o7777 for path in sorted(tmp_path.rglob("*")))
    assert (top, folder, file) == (modes[0], *modes)
