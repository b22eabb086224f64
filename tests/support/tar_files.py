"""Unpacks the tests' own tar files, also with Debian 12's Python 3.11.2, which has no filters."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import tarfile
    from pathlib import Path


def extract_trusted(archive: tarfile.TarFile, directory: Path | str) -> None:
    """Unpack all members for this user, with their modes."""

    def without_owner(member: tarfile.TarInfo) -> tarfile.TarInfo:
        member.uid, member.gid, member.uname, member.gname = os.geteuid(), os.getegid(), "", ""
        return member

    archive.extraction_filter = lambda member, _path: member
    archive.extractall(directory, map(without_owner, archive))  # noqa: S202 - our own files
