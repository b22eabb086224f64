"""Mount operations on the host: tmpfs, bind mounts, propagation and the mount table."""

from __future__ import annotations

import ctypes
import errno
import os
import re
import shutil
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.kit.process.libc import LIBC, check_libc_result

if TYPE_CHECKING:
    from collections.abc import Iterator

_MS_RDONLY: Final = 0x1
_MS_BIND, _MS_REC, _MS_PRIVATE, _MS_SHARED = 0x1000, 0x4000, 0x40000, 0x100000
_MNT_DETACH: Final = 2
"""A lazy unmount, which succeeds even while files are open."""
_UMOUNT_NOFOLLOW: Final = 8
_MOUNT_ROOT_FIELD: Final = 3
_MOUNT_POINT_FIELD: Final = 4
_NETWORK_FILESYSTEMS: Final = (
    "nfs", "cifs", "smb", "ceph", "fuse.", "9p", "virtiofs", "lustre", "gfs2", "ocfs2",
)  # fmt: skip
_ESCAPE: Final = re.compile(rb"\\([0-7]{3})")


def mount_tmpfs(target: Path, bytes_max: int = 0, *, mode: int = 0o777) -> None:
    """Mount a tmpfs that is not swapped; a size of 0 means half of the memory. Raises `OSError`."""
    options = b"mode=%o" % mode + (b",size=%d" % bytes_max if bytes_max else b"")
    try:
        _call_mount_syscall(b"tmpfs", target, b"tmpfs", options=options + b",noswap")
    except OSError as error:
        if error.errno != errno.EINVAL:  # before Linux 6.4, or in a user namespace
            raise
        _call_mount_syscall(b"tmpfs", target, b"tmpfs", options=options)


def mount_hugetlbfs(target: Path, page_bytes: int, *, mode: int) -> None:
    """Mount a filesystem whose files are huge pages of one size. Raises `OSError`."""
    options = b"mode=%o,pagesize=%d" % (mode, page_bytes)
    _call_mount_syscall(b"nodev", target, b"hugetlbfs", options=options)


def mount_device(
    device: Path, target: Path, filesystem: str, options: str, *, is_read_only: bool
) -> None:
    """Mount the filesystem of a block device. Raises `OSError`."""
    source, flags = os.fsencode(device), _MS_RDONLY if is_read_only else 0
    _call_mount_syscall(source, target, filesystem.encode(), flags=flags, options=options.encode())


def bind_mount_file_descriptor(descriptor: int, target: Path, *, is_private: bool) -> None:
    """Bind-mount an open file or directory by descriptor instead of by path. Raises `OSError`.

    Unless `is_private`, later mounts below the source and the target propagate between them.
    """
    _call_mount_syscall(b"/proc/self/fd/%d" % descriptor, target, flags=_MS_BIND | _MS_REC)
    if is_private:
        _call_mount_syscall(b"none", target, flags=_MS_PRIVATE | _MS_REC)


def unmount(target: Path) -> None:
    """Unmount a path lazily. Errors, such as nothing being mounted, are ignored."""
    LIBC.umount2(os.fsencode(target), _MNT_DETACH | _UMOUNT_NOFOLLOW)


def unmount_all_below(directory: Path) -> None:
    """Unmount everything at and below a path. Raises `OSError` if a mount remains."""
    remaining = mount_points_below(directory)
    while remaining:
        mount_points = set(remaining)
        for path in (path for path in mount_points if mount_points.isdisjoint(path.parents)):
            # A shared bind mount would pass the unmounts inside it on to the host's own mounts.
            # Only then is the path looked up, which blocks while an NFS server is away.
            if any(path in other.parents for other in remaining):
                with suppress(OSError):
                    _call_mount_syscall(b"none", path, flags=_MS_PRIVATE | _MS_REC)
            unmount(path)
        before, remaining = remaining, mount_points_below(directory)
        if len(remaining) >= len(before):
            raise OSError(errno.EBUSY, "it cannot be unmounted", str(remaining[0]))


def make_mount_shared(target: Path) -> None:
    """Make a directory a shared mount, for `Bidirectional` propagation. Raises `OSError`."""
    if not _has_shared_propagation(target.resolve()):
        name = os.fsencode(target)
        _call_mount_syscall(name, target, flags=_MS_BIND | _MS_REC)
        _call_mount_syscall(name, target, flags=_MS_SHARED | _MS_REC)


def find_system_program(name: str) -> str | None:
    """Return the path of a program such as `mount.nfs`, searching `PATH` and `sbin` directories."""
    return shutil.which(name, path=f"{os.environ.get('PATH', os.defpath)}:/usr/sbin:/sbin")


def is_mount_point(path: Path) -> bool:
    """Return whether something is mounted at a path, without accessing that filesystem."""
    name = os.fsencode(path.parent.resolve() / path.name)
    return any(mount_point == name for mount_point, _ in _read_mount_table())


def mount_points_below(directory: Path) -> list[Path]:
    """Return the mount point of each mount at and below a directory, the innermost first."""
    prefix = os.fsencode(directory.resolve()).rstrip(b"/") + b"/"
    names = (name for name, _ in _read_mount_table() if (name + b"/").startswith(prefix))
    return sorted((Path(os.fsdecode(name)) for name in names), reverse=True)


def mounted_directory_names() -> set[str]:
    """Return the names in the source paths of all bind mounts, also of those in containers."""
    names: set[bytes] = set()
    seen = set()
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # It has ended.
            if (namespace := (process / "ns" / "mnt").readlink()) not in seen:
                for line in (process / "mountinfo").read_bytes().splitlines():
                    names.update(line.split(b" ")[_MOUNT_ROOT_FIELD].split(b"/"))
                seen.add(namespace)
    return set(map(os.fsdecode, names))


def is_selinux_enabled() -> bool:
    """Return whether SELinux is enabled, in enforcing or permissive mode."""
    return Path("/sys/fs/selinux/enforce").exists()


def supports_selinux_labels(path: Path) -> bool:
    """Return whether a path's filesystem supports SELinux labels, like `GetSELinuxSupport`."""
    return is_selinux_enabled() and b"seclabel" in re.split(
        b"[ ,]", _mountinfo_fields_for_path(path.resolve())
    )


def is_on_network_storage(path: Path) -> bool:
    """Return whether a path's filesystem keeps its files on other machines, as NFS does."""
    return filesystem_type(path).startswith(_NETWORK_FILESYSTEMS)


def filesystem_type(path: Path) -> str:
    """Return the type of a path's filesystem, such as `ext4`."""
    fields = _mountinfo_fields_for_path(path.resolve())
    return os.fsdecode(fields.partition(b" - ")[2].split(b" ")[0])


def _has_shared_propagation(target: Path) -> bool:
    """Return whether the mount that contains a directory has shared mount propagation."""
    return b" shared:" in _mountinfo_fields_for_path(target).partition(b" - ")[0]


def _mountinfo_fields_for_path(path: Path) -> bytes:
    mounts = dict(_read_mount_table())
    names = map(os.fsencode, (path, *path.parents))
    return next(mounts[name] for name in names if name in mounts)


def _read_mount_table() -> Iterator[tuple[bytes, bytes]]:
    """Yield the mount point of each mount, and the rest of its line in `mountinfo`."""
    for line in Path("/proc/self/mountinfo").read_bytes().splitlines():
        *_, name, details = line.split(b" ", _MOUNT_POINT_FIELD + 1)
        yield _ESCAPE.sub(lambda match: bytes([int(match[1], 8)]), name), details


def _call_mount_syscall(
    source: bytes,
    target: Path,
    filesystem: bytes | None = None,
    *,
    flags: int = 0,
    options: bytes | None = None,
) -> None:
    result = LIBC.mount(source, os.fsencode(target), filesystem, ctypes.c_ulong(flags), options)
    check_libc_result(result, target)
