"""Creates, mounts, grows and clones XFS file systems in sparse files.

All functions block, and raise `OSError`.
"""

from __future__ import annotations

import errno
import fcntl
import os
import struct
import subprocess
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.agent.disk_images import loop_devices
from decube.agent.disk_images.loop_devices import BLOCK_BYTES, opened
from decube.agent.mounts import find_system_program, mount_device, unmount
from decube.kit.process.libc import LIBC, check_libc_result

if TYPE_CHECKING:
    from pathlib import Path

_MIB: Final = 1 << 20
LOG_BYTES: Final = 64 * _MIB
"""The least that `mkfs.xfs` accepts. It is all that an empty file system can take of the disk."""
_SIZE_BYTES_MIN: Final = 320 * _MIB
_SIZE_BYTES_MAX: Final = 15 << 40
"""ext4 has no larger files."""
_GROUP_BYTES_MIN, _GROUP_BYTES_MAX = 32 * _MIB, 64 << 30
_RESERVED_BYTES_MAX: Final = 32 * _MIB
"""XFS keeps a twentieth of a file system for itself, but no more than this."""
_FITRIM: Final = 0xC0185879
_PROGRAM_S_MAX: Final = 600.0


def size_for(usable_bytes: int) -> int:
    """Return the size of a file system that has room for this much."""
    reserved_bytes = min(usable_bytes // 16, _RESERVED_BYTES_MAX) + usable_bytes // 64
    size_bytes = (usable_bytes + LOG_BYTES + reserved_bytes) // _MIB * _MIB + 4 * _MIB
    return min(max(size_bytes, _SIZE_BYTES_MIN), _SIZE_BYTES_MAX)


def create(file: Path, size_bytes: int) -> None:
    """Create a file with an empty file system."""
    with opened(file, os.O_RDWR | os.O_CREAT | os.O_EXCL) as descriptor:
        os.ftruncate(descriptor, size_bytes)
        # Growth adds allocation groups of this size, and thousands of small ones would be slow.
        group_bytes = min(size_bytes - _GROUP_BYTES_MIN, _GROUP_BYTES_MAX)
        run_program(
            *("mkfs.xfs", "-q", "-K", "-m", "reflink=1,rmapbt=0", "-i", "maxpct=0"),
            *("-s", f"size={BLOCK_BYTES}", "-l", f"size={LOG_BYTES},agnum=0"),
            *("-d", f"agsize={group_bytes}", str(file)),
        )
        os.fsync(descriptor)


def mount(file: Path, target: Path, *, is_read_only: bool = False) -> None:
    """Mount a file, and replay its log if need be. `target` is created."""
    target.mkdir(mode=0o700, exist_ok=True)
    with loop_devices.attached(file) as device:
        # A clone has the UUID of its origin.
        mount_device(device, target, "xfs", "nouuid", is_read_only=is_read_only)
    if has_failed(target):  # The kernel has shared the file system with an earlier mount.
        unmount(target)
        raise OSError(errno.EBUSY, "its file system has failed, and is still in use", str(file))


def remove_mount(target: Path) -> None:
    """Unmount a file system. Containers keep it until they end."""
    unmount(target)
    with suppress(OSError):  # The disk may have failed.
        target.rmdir()  # That also unmounts it where a mount namespace has a private copy.


def is_mounted(target: Path) -> bool:
    """Return whether a file system that works is mounted at a directory."""
    return os.path.ismount(target)


def has_failed(target: Path) -> bool:
    """Return whether XFS has shut down a mounted file system, as after a failed write."""
    try:
        target.stat()
    except OSError as error:
        return error.errno == errno.EIO
    return False


def grow(file: Path, target: Path, size_bytes: int) -> None:
    """Enlarge a mounted file system, unless it has this size. It completes an earlier attempt."""
    disk = os.statvfs(target)
    if disk.f_blocks * disk.f_frsize + LOG_BYTES + _MIB >= size_bytes:
        return
    with opened(file, os.O_RDWR) as descriptor:
        os.ftruncate(descriptor, max(size_bytes, os.fstat(descriptor).st_size))
        os.fsync(descriptor)
    with loop_devices.attached(file) as device:
        loop_devices.update_capacity(device)
    run_program("xfs_growfs", "-d", str(target))


def clone(source: Path, target: Path) -> None:
    """Create a file that shares all blocks with another. Writes to that wait meanwhile."""
    with opened(source) as old, opened(target, os.O_WRONLY | os.O_CREAT | os.O_EXCL) as new:
        fcntl.ioctl(new, fcntl.FICLONE, old)
        os.fsync(new)


def flush(directory: Path) -> None:
    """Write all that is cached of a mounted file system to its file."""
    with opened(directory) as descriptor:
        check_libc_result(LIBC.syncfs(descriptor), directory)


def trim(file: Path, directory: Path) -> None:
    """Give the free space of a mounted file system back to the one that has its file."""
    with opened(directory) as descriptor:
        check_libc_result(LIBC.syncfs(descriptor), directory)
        try:
            fcntl.ioctl(descriptor, _FITRIM, struct.pack("QQQ", 0, (1 << 64) - 1, 0))
        except OSError as error:
            if error.errno != errno.EOPNOTSUPP:  # The file system below has no holes.
                raise
    with loop_devices.attached(file) as device, opened(device, os.O_RDWR) as descriptor:
        os.fsync(descriptor)  # XFS does not wait for its discards.


def run_program(name: str, *arguments: str, timeout_s: float | None = _PROGRAM_S_MAX) -> None:
    """Run a program of the host. The error has the first line of its complaint."""
    if (program := find_system_program(name)) is None:
        raise OSError(errno.ENOTSUP, f"the node lacks the program {name}")
    try:
        done = subprocess.run(  # noqa: S603 - no shell
            [program, *arguments], capture_output=True, check=False, timeout=timeout_s
        )
    except subprocess.TimeoutExpired as error:
        raise OSError(errno.ETIMEDOUT, f"{name} does not end") from error
    if done.returncode:
        complaint = done.stderr.decode(errors="replace").strip().partition("\n")[0]
        raise OSError(errno.EIO, f"{name} has failed: {complaint}")
