"""Unpacks the tests' own tar files."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import tarfile
    from pathlib import Path


def extract_trusted(archive: tarfile.TarFile, directory: Path | str) -> None:
    """Unpack all members for this user, with their modes."""

    def without_owner(member: tarfile.TarInfo, _path: str) -> tarfile.TarInfo:
        return member.replace(uid=os.geteuid(), gid=os.getegid(), uname="", gname="")

    archive.extractall(directory, filter=without_owner)  # noqa: S202 - our own files
