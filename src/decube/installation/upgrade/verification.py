"""Decides whether a release may be used, before anything of it is unpacked or run.

Without release keys, a file only has to match the `SHA256SUMS` beside it, if there is one. With
keys, that list must exist and be signed. Whoever owns the files may change them meanwhile, so each
is read once: the list into memory, the release into a file without a name.
"""

from __future__ import annotations

import hashlib
import os
import re
import stat
import tempfile
from contextlib import contextmanager
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING, Final

from decube.installation.minisign import parse_signature
from decube.installation.release_keys import describe_keys
from decube.kit.errors import Damaged, Exhausted, Invalid, system_reason
from decube.kit.files import PARTIAL
from decube.kit.presence import file_exists, path_exists
from decube.kit.text import decode

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from typing import IO

    from decube.installation.layout import Layout
    from decube.installation.release_keys import Keys

CHECKSUMS: Final = "SHA256SUMS"
SIGNATURE: Final = f"{CHECKSUMS}.minisig"
_BYTES_MAX: Final = 1 << 20
_CHUNK_BYTES: Final = 1 << 20
_BOTH_FILES: Final = f"download {CHECKSUMS} and {SIGNATURE} of this release into its directory"


@contextmanager
def open_verified(
    file: Path, keys: Keys, scratch: Path, bytes_max: int, announce: Callable[[str], None]
) -> Iterator[IO[bytes]]:
    """Yield the content of a release's file. With keys, it is a copy in the directory `scratch`.

    Raises `Invalid`, `Damaged`, `Exhausted` if the copy exceeds `bytes_max`, and `OSError`.
    """
    checksums = _read_small_file(file.with_name(CHECKSUMS))
    if not keys:
        with _open(file) as original:
            if checksums is None:
                announce(f"no {CHECKSUMS} is beside the file")
            else:
                check_digest(file, original, checksums, announce)
            yield original
        return
    signature = _read_small_file(file.with_name(SIGNATURE))
    if checksums is None or signature is None:
        missing = file.with_name(CHECKSUMS if checksums is None else SIGNATURE)
        message = f"this machine accepts only signed releases, and there is no {missing}"
        raise Invalid(message, hint=_BOTH_FILES)
    key_id = _check_signature(file.with_name(SIGNATURE), signature, checksums, keys)
    announce(f"{CHECKSUMS} is signed by the key {key_id}")
    with _open(file) as original, tempfile.TemporaryFile(dir=scratch) as copy:
        while chunk := original.read(_CHUNK_BYTES):
            if copy.tell() + len(chunk) > bytes_max:
                message = f"there is not enough space in {scratch} to verify the release"
                raise Exhausted(message, hint="free space on that disk")
            copy.write(chunk)
        check_digest(file, copy, checksums, announce)
        yield copy


def check_unsigned_directory(layout: Layout, directory: Path) -> None:
    """Raise `Invalid` unless root has put a release there: by a package, or an earlier upgrade.

    `directory` has no symbolic links.
    """
    is_installed = directory.parent == layout.releases.resolve() and directory.suffix != PARTIAL
    if not (is_installed or directory == layout.package.resolve()):
        raise Invalid(
            f"this machine accepts only signed releases, and {directory} is a directory",
            field="file",
            hint=f"give the archive, with {CHECKSUMS} and {SIGNATURE} beside it",
        )
    for path in (directory, *directory.rglob("*")):
        status = path.lstat()
        is_shared = status.st_mode & (stat.S_IWGRP | stat.S_IWOTH) and not path.is_symlink()
        if is_shared or status.st_uid != os.geteuid():
            raise Invalid(
                f"this machine accepts only signed releases, and not only root can change {path}",
                hint="install the package again, or give the archive with its signature",
            )


def _check_signature(file: Path, content: bytes, checksums: bytes, keys: Keys) -> str:
    """Return the id of the key that has signed the checksums."""
    try:
        signature = parse_signature(content)
    except ValueError as error:
        raise Damaged(f"{file} {error}", hint=_BOTH_FILES) from error
    candidates = [key for key in keys if key.id == signature.key_id]
    if not candidates:
        raise Invalid(
            f"{file} is from the key {signature.key_id}, but this machine accepts only "
            + describe_keys(keys),
            hint="if the publisher has announced that key, add it with --release-key",
        )
    if not any(signature.is_valid(checksums, key) for key in candidates):
        raise Damaged(
            f"{file} is not a valid signature of {CHECKSUMS}",
            hint=f"{_BOTH_FILES}; even another encoding or line ending invalidates it",
        )
    return signature.key_id


def check_digest(
    file: Path, content: IO[bytes], checksums: bytes, announce: Callable[[str], None]
) -> None:
    """Compare the whole content with the list, and rewind it."""
    listing = file.with_name(CHECKSUMS)
    try:
        entries = re.findall(r"(?im)^([0-9a-f]{64})\s+\*?(.+?)\s*$", decode(checksums))
    except ValueError as error:
        raise Invalid(f"cannot read {listing}: it is not text") from error
    digest = hashlib.sha256()
    content.seek(0)
    while chunk := content.read(_CHUNK_BYTES):
        digest.update(chunk)
    content.seek(0)
    if digest.hexdigest() in (listed.lower() for listed, _ in entries):  # Browsers rename files.
        announce(f"the checksum matches {CHECKSUMS}")
    elif any(PurePosixPath(name).name == file.name for _, name in entries):
        message = f"{file} does not have the checksum in {listing}"
        raise Damaged(message, hint="download or copy it again")
    else:
        raise Invalid(
            f"{listing} has no checksum of {file.name}",
            hint="it belongs to another release: replace it",
        )


def _read_small_file(file: Path) -> bytes | None:
    if not path_exists(file):
        return None
    with _open(file) as opened:
        content = opened.read(_BYTES_MAX + 1)
    if len(content) > _BYTES_MAX:
        raise Invalid(f"{file} is larger than {_BYTES_MAX >> 20} MiB", hint=_BOTH_FILES)
    return content


def _open(file: Path) -> IO[bytes]:
    if not file_exists(file):  # Opening a pipe would wait for its writer.
        raise Invalid(f"cannot read {file}: it is not a regular file")
    try:
        return file.open("rb")
    except OSError as error:
        raise Invalid(f"cannot read {file}: {system_reason(error)}") from error
