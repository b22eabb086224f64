"""Mounts of this machine: directories in memory, and those that containers share."""

from __future__ import annotations

import ctypes
import os
import re
from pathlib import Path
from typing import Final

_SYSTEM: Final = ctypes.CDLL(None, use_errno=True)
_BIND, _RECURSIVE, _SHARED = 0x1000, 0x4000, 0x100000
_DETACH: Final = 2
"""Files that somebody still has open go later."""
_PLACE, _OPTIONS = 4, 6
_ESCAPE: Final = re.compile(rb"\\([0-7]{3})")


def mount_memory(place: Path, bytes_max: int) -> None:
    """Put a file system in memory over a directory; 0 is half of the memory. Raises `OSError`."""
    options = "mode=0777" + (f",size={bytes_max}" if bytes_max else "")
    _mount(b"tmpfs", place, b"tmpfs", options=options.encode())


def unmount(place: Path) -> None:
    """Remove a file system with all its files, if there is one."""
    _SYSTEM.umount2(os.fsencode(place), _DETACH)


def share_mounts(place: Path) -> None:
    """Let mounts in a directory reach the containers that have it, and the other way.

    It becomes part of a shared mount, which most machines have. Raises `OSError`.
    """
    if not _is_shared(place.resolve()):
        name = os.fsencode(place)
        _mount(name, place, flags=_BIND | _RECURSIVE)
        _mount(name, place, flags=_SHARED | _RECURSIVE)


def mounts_in(directory: Path) -> list[Path]:
    """Return the mount points at and below a directory, the innermost first."""
    root = directory.resolve()
    return sorted((path for path in _mounts() if path.is_relative_to(root)), reverse=True)


def _is_shared(place: Path) -> bool:
    """Return whether the innermost mount of a directory is shared."""
    mounts = _mounts()
    return next(mounts[path] for path in (place, *place.parents) if path in mounts)


def _mounts() -> dict[Path, bool]:
    """Return all mount points, and whether each is shared."""
    found: dict[Path, bool] = {}
    for line in Path("/proc/self/mountinfo").read_bytes().splitlines():
        fields = line.split(b" ")
        path = _ESCAPE.sub(lambda match: bytes([int(match[1], 8)]), fields[_PLACE])
        options = fields[_OPTIONS : fields.index(b"-")]
        found[Path(os.fsdecode(path))] = any(option.startswith(b"shared:") for option in options)
    return found


def _mount(
    source: bytes,
    place: Path,
    kind: bytes | None = None,
    *,
    flags: int = 0,
    options: bytes | None = None,
) -> None:
    if _SYSTEM.mount(source, os.fsencode(place), kind, flags, options):
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number), str(place))
