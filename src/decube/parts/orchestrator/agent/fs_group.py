"""Gives the files of a volume to the group of a pod, as kubelet does."""

from __future__ import annotations

import os
import stat
from contextlib import suppress
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from pathlib import Path

_FILE: Final = 0o660
_DIRECTORY: Final = _FILE | 0o110 | stat.S_ISGID


def give_to_group(volume: Path, group: int, *, is_checked: bool) -> None:
    """Change all files, and the directory itself at last.

    With `is_checked` nothing is done if that directory is right. Raises `OSError`.
    """
    root = volume.stat()
    is_right = root.st_gid == group and root.st_mode & _DIRECTORY == _DIRECTORY
    if is_checked and is_right:
        return
    for place, directories, files in os.walk(volume, topdown=False):
        for name in (*files, *directories):
            with suppress(FileNotFoundError):
                _give(os.path.join(place, name), group)  # noqa: PTH118 - there can be many
    _give(str(volume), group)


def _give(path: str, group: int) -> None:
    status = os.lstat(path)
    os.chown(path, -1, group, follow_symlinks=False)
    if not stat.S_ISLNK(status.st_mode):
        added = _DIRECTORY if stat.S_ISDIR(status.st_mode) else _FILE
        os.chmod(path, stat.S_IMODE(status.st_mode) | added)  # noqa: PTH101
