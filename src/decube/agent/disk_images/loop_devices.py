"""Attaches files to loop devices. All functions block, and raise `OSError`.

Two devices for one file would let two file systems write to it. So the descriptor that the kernel
gets holds a lock, which lasts exactly as long as the device. A device detaches itself when its last
mount is gone, so a crash leaves none behind. `losetup` offers neither.
"""

from __future__ import annotations

import errno
import fcntl
import os
import stat
import struct
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterator

CONTROL: Final = Path("/dev/loop-control")
BLOCK_BYTES: Final = 4096
"""With the block size of the file system below, no write falls back to its page cache."""
_MAJOR: Final = 7
_GET_STATUS, _SET_CAPACITY, _CONFIGURE, _GET_FREE = 0x4C05, 0x4C07, 0x4C0A, 0x4C82
_AUTOCLEAR, _DIRECT_IO = 4, 16
_CONFIG: Final = struct.Struct("II52xI240x")
"""`struct loop_config`: the descriptor, the block size, and the flags."""
_STATUS: Final = struct.Struct("QQ216x")
"""`struct loop_info64`: the device and the inode of the file."""
_ATTEMPTS_MAX: Final = 50


@contextmanager
def attached(file: Path) -> Iterator[Path]:
    """Yield the loop device of a file, which is a new one unless the file has one."""
    for _ in range(_ATTEMPTS_MAX):
        with ExitStack() as stack:
            backing = stack.enter_context(opened(file, os.O_RDWR))
            if _try_lock(backing):
                device = _attach(stack, backing)
            else:
                device = _find(stack, file, os.fstat(backing))
            if device is not None:
                yield device
                return
    raise OSError(errno.EBUSY, "cannot get a loop device for it", str(file))


def is_attached(file: Path) -> bool:
    """Return whether a file has a loop device, as it has while any container mounts it."""
    with opened(file) as descriptor:
        return not _try_lock(descriptor)


def update_capacity(device: Path) -> None:
    """Let a loop device notice that its file has grown."""
    with opened(device, os.O_RDWR) as descriptor:
        fcntl.ioctl(descriptor, _SET_CAPACITY)


@contextmanager
def opened(path: Path, flags: int = os.O_RDONLY) -> Iterator[int]:
    """Yield a descriptor of a file or directory. A new file is private."""
    descriptor = os.open(path, flags, 0o600)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def _try_lock(descriptor: int) -> bool:
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def _attach(stack: ExitStack, backing: int) -> Path | None:
    """Return None if another process has taken the free device first."""
    with opened(CONTROL, os.O_RDWR) as control:
        device = _device_file(f"loop{fcntl.ioctl(control, _GET_FREE)}")
    try:
        descriptor = stack.enter_context(opened(device, os.O_RDWR))
        config = _CONFIG.pack(backing, BLOCK_BYTES, _AUTOCLEAR | _DIRECT_IO)
        fcntl.ioctl(descriptor, _CONFIGURE, config)
    except OSError as error:
        if error.errno in (errno.EBUSY, errno.ENXIO):
            return None
        raise
    return device


def _find(stack: ExitStack, file: Path, identity: os.stat_result) -> Path | None:
    """Return None if the file's device is just detaching itself."""
    for entry in Path("/sys/block").glob("loop*/loop/backing_file"):
        with suppress(OSError), ExitStack() as candidate:
            # Its directory may be that of another mount namespace.
            if Path(entry.read_text().strip()).name != file.name:
                continue
            device = _device_file(entry.parent.parent.name)
            descriptor = candidate.enter_context(opened(device))
            status = fcntl.ioctl(descriptor, _GET_STATUS, bytes(_STATUS.size))
            if _STATUS.unpack(status) == (identity.st_dev, identity.st_ino):
                stack.push(candidate.pop_all())
                return device
    return None


def _device_file(name: str) -> Path:
    """Create the file if need be: the `/dev` of a container does not get new devices."""
    device = Path("/dev", name)
    if not device.is_block_device():
        minor = int(Path("/sys/block", name, "dev").read_text().partition(":")[2])
        with suppress(FileExistsError):
            os.mknod(device, stat.S_IFBLK | 0o600, os.makedev(_MAJOR, minor))
    return device
