"""Writes the files of a volume so that a container sees all old ones or all new ones.

    ..2026_01_02_03_04_05.123/config    the files
    ..data -> ..2026_01_02_03_04_05.123
    config -> ..data/config             what the container opens

A change writes a new directory, and then replaces the link `..data`.
"""

from __future__ import annotations

import os
import shutil
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Mapping
    from datetime import datetime
    from pathlib import Path

_DATA: Final = "..data"
_FOR_GROUP, _FOR_ALL = 0o440, 0o755


class Content(NamedTuple):
    """A file: its bytes, and its mode."""

    data: bytes
    mode: int


def write_files(directory: Path, files: Mapping[str, Content], now: datetime, group: int) -> bool:
    """Make a directory have exactly these files, and return whether that was a change.

    The files belong to a group that can read them; -1 leaves their owner and mode as they are.
    """
    directory.mkdir(parents=True, exist_ok=True)
    if _present(directory) == {name: content.data for name, content in files.items()}:
        return False
    fresh = directory / now.strftime("..%Y_%m_%d_%H_%M_%S.%f")
    for name, content in files.items():
        path = fresh / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content.data)
        os.chown(path, -1, group)
        path.chmod(content.mode | (_FOR_GROUP if group >= 0 else 0))
    fresh.mkdir(exist_ok=True)
    for place in (directory, *fresh.glob("**/")):
        place.chmod(_FOR_ALL)  # whatever the agent's umask
    before = (directory / _DATA).readlink() if (directory / _DATA).is_symlink() else None
    link = directory / "..data_tmp"
    link.unlink(missing_ok=True)
    link.symlink_to(fresh.name)
    link.replace(directory / _DATA)
    shown = {name.partition("/")[0] for name in files}
    for name in shown:
        if not os.path.lexists(directory / name):
            (directory / name).symlink_to(f"{_DATA}/{name}")
    for entry in directory.iterdir():
        # What is not a link is the place of another mount.
        if entry.is_symlink() and not entry.name.startswith("..") and entry.name not in shown:
            entry.unlink()
    if before is not None:
        shutil.rmtree(directory / before, ignore_errors=True)
    return True


def _present(directory: Path) -> dict[str, bytes] | None:
    """Return the files that are there, None if there is nothing yet."""
    data = directory / _DATA
    if not data.exists():
        return None
    return {
        str(path.relative_to(data)): path.read_bytes() for path in data.rglob("*") if path.is_file()
    }
