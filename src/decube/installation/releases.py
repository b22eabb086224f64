"""Keeps releases side by side, and selects the one that the units run.

A directory that is named by a release's id is always complete: it is renamed into place when its
files are on the disk. All functions raise `OSError`.
"""

from __future__ import annotations

import os
import shutil
import stat
from pathlib import Path
from typing import TYPE_CHECKING

from decube.kit.errors import Damaged
from decube.kit.files import PARTIAL, sync_directory
from decube.kit.presence import directory_exists, file_exists, path_exists
from decube.kit.release import read_manifest

if TYPE_CHECKING:
    from decube.installation.layout import Layout

_EXECUTABLE, _READABLE = 0o755, 0o644


def release_directory(layout: Layout, source: Path) -> Path:
    """Return where an unpacked release belongs. Raises `Invalid`."""
    return layout.releases / read_manifest(source).id


def verify_release(directory: Path) -> None:
    """Raise `Damaged` if a file is missing or truncated, as after an interrupted copy."""
    hint = "unpack or copy the release again, and check that the disk has room for it"
    for name, size in read_manifest(directory).sizes.items():
        file = directory / name
        if not file_exists(file):
            raise Damaged(f"the release is incomplete: {file} is missing", hint=hint)
        if (actual := file.stat().st_size) != size:
            message = f"the release is damaged: {file} has {actual} bytes instead of {size}"
            raise Damaged(message, hint=hint)


def install_release(layout: Layout, source: Path) -> Path:
    """Copy an unpacked release to its directory, unless it is there, and return that directory.

    The copy belongs to root and every user can read it, whoever has unpacked the source.
    """
    target = release_directory(layout, source)
    if directory_exists(target):
        return target
    for directory in (layout.releases.parent, layout.releases):
        directory.mkdir(parents=True, exist_ok=True)
        directory.chmod(_EXECUTABLE)
    partial = target.with_name(target.name + PARTIAL)
    shutil.rmtree(partial, ignore_errors=True)
    try:
        _copy_tree(source, partial)
    except OSError:
        shutil.rmtree(partial, ignore_errors=True)
        raise
    os.sync()  # One call is much faster than an fsync of each of thousands of files.
    partial.rename(target)
    sync_directory(layout.releases)
    return target


def current_release(layout: Layout) -> Path | None:
    """Return the directory of the selected release, None if there is none."""
    return layout.current_release.resolve() if path_exists(layout.current_release) else None


def select_release(layout: Layout, release: Path) -> None:
    """Point `current` at a release. Running services keep theirs until they restart."""
    relative = os.path.relpath(release, layout.current_release.parent)
    replace_link(layout.current_release, Path(relative))


def replace_link(link: Path, target: Path) -> None:
    """Create or replace a symbolic link, atomically and durably."""
    partial = link.with_name(link.name + PARTIAL)
    partial.unlink(missing_ok=True)
    partial.symlink_to(target)
    partial.replace(link)
    sync_directory(link.parent)


def _copy_tree(source: Path, target: Path) -> None:
    """Copy without owners and SELinux labels, but with the times that validate Python's caches."""
    target.mkdir()
    target.chmod(_EXECUTABLE)
    for entry in source.iterdir():
        copy, status = target / entry.name, entry.lstat()
        if stat.S_ISLNK(status.st_mode):
            copy.symlink_to(entry.readlink())
        elif stat.S_ISDIR(status.st_mode):
            _copy_tree(entry, copy)
        else:
            shutil.copyfile(entry, copy)
            copy.chmod(_EXECUTABLE if status.st_mode & stat.S_IXUSR else _READABLE)
            os.utime(copy, ns=(status.st_atime_ns, status.st_mtime_ns))
