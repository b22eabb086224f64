"""Packs a directory as a tar archive that is the same for the same files."""

from __future__ import annotations

import hashlib
import tempfile
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING

from tools.dist.layers import copy_tree, run

if TYPE_CHECKING:
    from tools.dist.release import Release


def write_archive(release: Release, output: Path, *, is_quick: bool) -> Path:
    """Write the archive into a directory. It has gzip, because not every machine has xz."""
    archive = output / f"{release.file_stem}.tar.gz"
    compression = f"--use-compress-program=gzip --no-name -{1 if is_quick else 6}"
    pack_directory(release.directory, archive, release.time, compression)
    return archive


def pack_directory(directory: Path, archive: Path, time: str, *options: str) -> None:
    """Write an archive whose files belong to root, and have the time of the build."""
    owner = ("--owner=0", "--group=0", "--numeric-owner", "--mode=go=u-w")
    stable = ("--sort=name", f"--mtime=@{epoch_seconds(time)}")
    with tempfile.TemporaryDirectory(prefix=".partial-", dir=archive.parent) as scratch:
        copy_tree(directory, Path(scratch, directory.name))
        partial = Path(scratch, archive.name)
        content = ("--directory", scratch, directory.name)
        run("tar", "--create", "--file", partial, *owner, *stable, *options, *content)
        partial.rename(archive)


def write_checksums(files: list[Path], checksums: Path) -> Path:
    """Write the file for `sha256sum --check`, and return it."""
    checksums.write_text("".join(f"{sha256_of(file)}  {file.name}\n" for file in files))
    return checksums


def sha256_of(file: Path) -> str:
    """Return the checksum of a file."""
    with file.open("rb") as content:
        return hashlib.file_digest(content, "sha256").hexdigest()


def epoch_seconds(time: str) -> int:
    """Convert the time of a build."""
    return int(datetime.strptime(time, "%Y%m%d%H%M%S").replace(tzinfo=UTC).timestamp())
