"""Packs and unpacks the files of `decube apps cp`.

A container controls the archive that it sends, so nothing in it may lead outside of the target.
"""

import shutil
import tarfile
from pathlib import Path, PurePosixPath
from typing import IO

from decube.kit.errors import Invalid


def pack(source: Path, name: str, file: IO[bytes]) -> None:
    """Write a file or directory to an archive under a name, or only its content.

    Raises `OSError`.
    """

    def without_owner(member: tarfile.TarInfo) -> tarfile.TarInfo:
        return member.replace(uid=0, gid=0, uname="", gname="", deep=False)

    with tarfile.open(fileobj=file, mode="w", format=tarfile.GNU_FORMAT) as archive:
        top = source.resolve(strict=True)
        entries = {name: top} if name else {path.name: path for path in sorted(top.iterdir())}
        for entry, path in entries.items():
            archive.add(path, f"./{entry}", filter=without_owner)


def unpack(file: IO[bytes], name: str, target: Path, *, needs_directory: bool = False) -> list[str]:
    """Write the archive of the file or directory `name` to `target`.

    Returns the entries that it left out: devices, and what leads outside of the target.
    Raises `OSError` and `Invalid`.
    """
    try:
        with tarfile.open(fileobj=file, mode="r:") as archive:
            first = archive.next()
            if first is not None and first.isdir():
                return _unpack_directory(archive, target)
            if first is None or not first.isreg() or not (content := archive.extractfile(first)):
                raise Invalid(f"{name} is neither a file nor a directory")
            if needs_directory:
                raise Invalid(f"there is no directory {target}")
            with target.open("wb") as copy:
                shutil.copyfileobj(content, copy)
            if target.is_file():
                target.chmod(first.mode & 0o755 | 0o600)
            return []
    except tarfile.TarError as error:
        raise Invalid(f"the container has sent a damaged archive: {error}") from error


def _unpack_directory(archive: tarfile.TarFile, target: Path) -> list[str]:
    target.mkdir(exist_ok=True)
    skipped, links = [], []
    for member in archive:
        path = PurePosixPath(member.name)
        if path.is_absolute() or ".." in path.parts:
            skipped.append(member.name)
        elif member.issym():
            links.append(member)
        elif not _extract(archive, member, member.name, target):
            skipped.append(member.name)
    # Links come last, so that no file is written through one. None may lead upwards from another.
    for link in links:
        if not _has_inner_parent(link.linkname) and _extract(archive, link, link.name, target):
            continue
        skipped.append(link.name)
    return skipped


def _extract(archive: tarfile.TarFile, member: tarfile.TarInfo, name: str, target: Path) -> bool:
    """Write one entry under a name, and return whether it is safe."""
    renamed = member.replace(name=name, deep=False)
    if member.islnk():
        # A hard link becomes a copy, which comes from the archive and never from this machine.
        try:
            original = archive.getmember(member.linkname)
        except KeyError:
            return False
        return original.isreg() and _extract(archive, original, name, target)
    parent = PurePosixPath(name).parent
    if (target / parent).resolve() != target.resolve() / parent:
        return False  # One of its directories is a link.
    try:
        archive.extract(renamed, target, filter="data")
    except tarfile.FilterError:
        return False
    return True


def _has_inner_parent(link: str) -> bool:
    """Return whether `..` follows a name, which can become a link later."""
    parts = PurePosixPath(link).parts
    return ".." in parts[parts.count("..") :]
