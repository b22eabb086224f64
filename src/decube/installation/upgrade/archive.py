"""Unpacks the archive or the Debian package of a release.

Unpacking writes only below its directory, whatever the file contains: symbolic links are created
last, so nothing is written through one. Owners and special modes are not taken over.
"""

from __future__ import annotations

import gzip
import lzma
import os
import shutil
import tarfile
import zlib
from contextlib import suppress
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.errors import Damaged, Exhausted, Invalid
from decube.kit.release import MANIFEST, ReleaseManifest

if TYPE_CHECKING:
    from typing import IO

_AR_MAGIC: Final = b"!<arch>\n"
_AR_HEADER_BYTES: Final = 60
_BLOCK_BYTES: Final = 4096
_MANIFEST_BYTES_MAX: Final = 16 << 20
_EXPECTED: Final = "give the .tar.gz or the .deb of a release, or the directory of an unpacked one"
_DOWNLOAD_AGAIN: Final = "download or copy it again"


def unpack_release(file: Path, content: IO[bytes], directory: Path, bytes_max: int) -> Path:
    """Unpack a file's content into an empty directory, and return that of the release in it.

    `file` is only for messages. Raises `Invalid`, `Damaged`, `Exhausted` beyond `bytes_max`, and
    `OSError`.
    """
    _seek_to_tar(content, file)
    try:
        archive = tarfile.open(fileobj=content)  # noqa: SIM115 - only this error means that
    except (tarfile.TarError, EOFError) as error:
        raise Invalid(f"{file} is not an archive", field="file", hint=_EXPECTED) from error
    try:
        with archive:
            links = _extract_files(archive, directory, bytes_max)
            _read_to_end(archive)
    except (tarfile.TarError, EOFError, zlib.error, lzma.LZMAError, gzip.BadGzipFile) as error:
        raise Damaged(f"{file} is damaged: {error}", hint=_DOWNLOAD_AGAIN) from error
    manifests = sorted(directory.rglob(MANIFEST), key=lambda path: len(path.parts))
    if not manifests:
        raise Invalid(f"{file} contains no release of DeCube", field="file", hint=_EXPECTED)
    _create_links(manifests[0].parent, links)
    return manifests[0].parent


def read_archive_manifest(file: Path, content: IO[bytes]) -> ReleaseManifest:
    """Return the manifest of the release in a file. Raises `Invalid`, `Damaged` and `OSError`."""
    _seek_to_tar(content, file)
    try:
        with tarfile.open(fileobj=content) as archive:
            for member in archive:
                is_manifest = PurePosixPath(member.name).name == MANIFEST and member.isreg()
                if is_manifest and (opened := archive.extractfile(member)):
                    with suppress(msgspec.DecodeError):  # A library's file of the same name.
                        text = opened.read(_MANIFEST_BYTES_MAX)
                        return msgspec.json.decode(text, type=ReleaseManifest)
    except (tarfile.TarError, EOFError, zlib.error, lzma.LZMAError, gzip.BadGzipFile) as error:
        raise Damaged(f"{file} is damaged, or not an archive", hint=_DOWNLOAD_AGAIN) from error
    raise Invalid(f"{file} contains no release of DeCube", field="file")


def _seek_to_tar(opened: IO[bytes], file: Path) -> None:
    """Move to the member `data.tar.*` of a Debian package, or to the start of another file."""
    if opened.read(len(_AR_MAGIC)) != _AR_MAGIC:
        opened.seek(0)
        return
    while (header := opened.read(_AR_HEADER_BYTES))[48:58].strip().isdigit():
        if header.startswith(b"data.tar"):
            return
        size = int(header[48:58])
        opened.seek(size + size % 2, os.SEEK_CUR)
    raise Damaged(f"{file} is damaged: the package has no files", hint=_DOWNLOAD_AGAIN)


def _extract_files(archive: tarfile.TarFile, directory: Path, bytes_max: int) -> dict[Path, str]:
    """Write the directories and files, and return the symbolic links with their targets."""
    links = {}
    for member in archive:
        path = _member_path(directory, member.name)
        bytes_max -= member.size + _BLOCK_BYTES
        if bytes_max < 0:
            message = f"there is not enough space in {directory.parent} to unpack the release"
            raise Exhausted(message, hint="free space on that disk")
        path.parent.mkdir(parents=True, exist_ok=True)
        if member.isdir():
            path.mkdir(exist_ok=True)
        elif member.issym():
            links[path] = member.linkname
        elif member.islnk():
            path.hardlink_to(_member_path(directory, member.linkname))
        elif member.isreg() and (content := archive.extractfile(member)):
            with path.open("xb") as output:
                shutil.copyfileobj(content, output)
            path.chmod(0o755 if member.mode & 0o100 else 0o644)
            os.utime(path, (member.mtime, member.mtime))
        else:
            raise Invalid(f"the archive has the special file {member.name}", hint=_EXPECTED)
    return links


def _read_to_end(archive: tarfile.TarFile) -> None:
    """Read the rest, because the checksum of a compressed stream is at its end."""
    while archive.fileobj.read(1 << 20):
        pass


def _member_path(directory: Path, name: str) -> Path:
    path = PurePosixPath(name)
    if path.is_absolute() or ".." in path.parts:
        raise Invalid(f"the archive has the unsafe path {name}", hint=_EXPECTED)
    return directory / path


def _create_links(release: Path, links: dict[Path, str]) -> None:
    """Create the links of a release, which must stay inside it. A package has others too."""
    inside = {link: target for link, target in links.items() if link.is_relative_to(release)}
    for link, target in inside.items():
        if os.path.lexists(link):
            raise Invalid(f"the archive has {link.relative_to(release)} twice", hint=_EXPECTED)
        link.symlink_to(target)
    for link, target in inside.items():
        end = Path(os.path.realpath(link))  # Unlike `resolve`, this accepts a loop.
        if target.startswith("/") or not end.is_relative_to(release.resolve()):
            message = f"the link {link.relative_to(release)} in the archive leads out of it"
            raise Invalid(message, hint=_EXPECTED)
