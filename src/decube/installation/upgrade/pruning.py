"""Removes the releases that nothing needs any more.

Containers outlive upgrades, and with them containerd's shims and the supervisor of jobs. These
processes load more files of their release later, so it stays while one of them runs.
"""

from __future__ import annotations

import os
import re
import shutil
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from decube.kit.files import PARTIAL
from decube.kit.presence import directory_exists

if TYPE_CHECKING:
    from collections.abc import Collection

    from decube.installation.layout import Layout


def prune_releases(layout: Layout, kept: Collection[str]) -> list[str]:
    """Remove all releases but the current one, `kept` and those in use, and return their ids."""
    needed = {layout.current_release.resolve().name, *kept, *releases_in_use(layout)}
    removed = []
    for directory in sorted(layout.releases.iterdir()):
        if directory.name in needed or directory.is_symlink() or not directory_exists(directory):
            continue
        if directory.suffix == PARTIAL:
            shutil.rmtree(directory, ignore_errors=True)
            continue
        # A directory with the name of a release is always complete.
        shutil.rmtree(directory.rename(f"{directory}.removed{PARTIAL}"), ignore_errors=True)
        removed.append(directory.name)
    return removed


def releases_in_use(layout: Layout) -> set[str]:
    """Return the ids of the releases that a process runs, has mapped, or was started from."""
    pattern = re.compile(re.escape(bytes(layout.releases.resolve())) + rb"/([^/\s\0]+)")
    used: set[str] = set()
    for process in Path("/proc").glob("[0-9]*"):
        for name in ("maps", "cmdline"):
            with suppress(OSError):  # It has exited.
                used.update(map(os.fsdecode, pattern.findall((process / name).read_bytes())))
    return used


def release_of_process(layout: Layout, pid: int) -> str:
    """Return the id of the release that a process runs, "" if it is none or has exited."""
    with suppress(OSError, ValueError):
        return Path(f"/proc/{pid}/exe").readlink().relative_to(layout.releases.resolve()).parts[0]
    return ""
