"""The files of images on one server, in a folder for the uid of each namespace.

    images/UID/HEX           a blob, named by its SHA-256
    images/UID/HEX.upload    a layer that a user uploads; `.copy`: one from another server
    images/UID/HEX.json      the record of the image with this manifest

Namespaces share no files, so a digest proves nothing. A blob gets its name only after its content
is verified and durable. Its modification time is when a push last relied on it.
"""

from __future__ import annotations

import hashlib
import os
import re
from contextlib import asynccontextmanager, contextmanager, suppress
from typing import TYPE_CHECKING, Final

import msgspec

from decube.images.types import ImageRecord
from decube.kit.disk_reserve import SpaceClaim, claim_space
from decube.kit.errors import Invalid, Unavailable, system_reason
from decube.kit.files import replace_file_durably, sync_directory
from decube.kit.presence import directory_exists

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator
    from pathlib import Path

FOLDER: Final = "images"
UPLOAD, COPY, RECORD = ".upload", ".copy", ".json"
_REMEDY: Final = "remove images or backups, or enlarge that disk"
_OWN_FILE: Final = re.compile(r"[0-9a-f]{64}(\..+)?")


def blob_key(uid: str, digest: str) -> str:
    """Return the path of a blob below the data directory, by which other servers read it."""
    return f"{FOLDER}/{uid}/{digest.removeprefix('sha256:')}"


def digest_of(content: bytes) -> str:
    """Return the digest of a blob."""
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


@contextmanager
def _translate_errors() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise Unavailable(f"cannot use the directory of images: {system_reason(error)}") from error


class ImageDirectory:
    """The directory of images. Its methods block, and raise `Unavailable`."""

    def __init__(self, data_directory: Path) -> None:
        self._data = data_directory

    def path(self, uid: str, digest: str, suffix: str = "") -> Path:
        """Return the file of a blob, of its incomplete form, or of a record."""
        return self._data / (blob_key(uid, digest) + suffix)

    def size_of(self, uid: str, digest: str, suffix: str = "") -> int | None:
        """Return the size of a file, or None without it."""
        with _translate_errors(), suppress(FileNotFoundError):
            return self.path(uid, digest, suffix).stat().st_size
        return None

    def retain(self, uid: str, digest: str) -> int | None:
        """Return the size of a blob, and keep it for a push in progress; None without it."""
        with _translate_errors(), suppress(FileNotFoundError):
            os.utime(self.path(uid, digest))
        return self.size_of(uid, digest)

    def files(self, uid: str = "*") -> dict[str, os.stat_result]:
        """Return the files of a namespace or of all, by their path below the data directory.

        Files with other names are an operator's, and are neither counted nor deleted.
        """
        found = {}
        with _translate_errors():
            for file in (self._data / FOLDER).glob(f"{uid}/*"):
                if not _OWN_FILE.fullmatch(file.name):
                    continue
                with suppress(FileNotFoundError):
                    found[f"{FOLDER}/{file.parent.name}/{file.name}"] = file.stat()
        return found

    @asynccontextmanager
    async def claim_space(self, size_bytes: int) -> AsyncIterator[SpaceClaim]:
        """Hold room beyond the disk's reserve during a block. Raises `NoSpace`."""
        folder = self._data / FOLDER
        async with claim_space(folder, "the image", size_bytes, remedy=_REMEDY) as claim:
            yield claim

    async def ensure_room(self, size_bytes: int) -> None:
        """Raise `NoSpace` unless the disk has room for this much beyond its reserve."""
        async with self.claim_space(size_bytes):
            pass

    def append(self, uid: str, digest: str, suffix: str, chunk: bytes) -> None:
        """Add to an incomplete blob."""
        with _translate_errors():
            self._ensure_folder(uid)
            with self.path(uid, digest, suffix).open("ab") as file:
                file.write(chunk)

    def complete(self, uid: str, digest: str, suffix: str) -> None:
        """Verify an incomplete blob, and give it its name. Otherwise delete it: `Invalid`."""
        partial = self.path(uid, digest, suffix)
        with _translate_errors(), partial.open("rb") as file:
            if f"sha256:{hashlib.file_digest(file, 'sha256').hexdigest()}" != digest:
                partial.unlink()
                raise Invalid(f"the content of the layer {digest} has another digest")
            os.fsync(file.fileno())
            partial.replace(self.path(uid, digest))
            sync_directory(partial.parent)

    def write(self, uid: str, digest: str, content: bytes, suffix: str = "") -> None:
        """Write a small blob or a record."""
        with _translate_errors():
            self._ensure_folder(uid)
            replace_file_durably(self.path(uid, digest, suffix), content)

    def read(self, uid: str, digest: str, offset: int, length: int) -> bytes:
        """Read a part of a blob."""
        with _translate_errors(), self.path(uid, digest).open("rb") as file:
            return os.pread(file.fileno(), length, offset)

    def write_record(self, record: ImageRecord) -> None:
        """Save the record of an image."""
        self.write(record.namespace_uid, record.digest, msgspec.json.encode(record), RECORD)

    def records(self) -> tuple[list[ImageRecord], set[str]]:
        """Return the saved records, and the folders that also have an unreadable one."""
        records, damaged = [], set()
        with _translate_errors():
            for file in (self._data / FOLDER).glob(f"*/*{RECORD}"):
                try:
                    records.append(msgspec.json.decode(file.read_bytes(), type=ImageRecord))
                except OSError, ValueError:
                    damaged.add(file.parent.name)
        return records, damaged

    def delete(self, key: str, *, if_older_than: float) -> None:
        """Delete a file, unless it was written or retained at this time or later."""
        with _translate_errors(), suppress(FileNotFoundError):
            if (file := self._data / key).stat().st_mtime < if_older_than:
                file.unlink()

    def _ensure_folder(self, uid: str) -> None:
        for folder in (self._data / FOLDER, self._data / FOLDER / uid):
            if not directory_exists(folder):
                folder.mkdir(mode=0o700, exist_ok=True)
                sync_directory(folder.parent)
