"""Stores the files of runs in the directory or bucket of the logs.

    job-files/1767225600123456789/SHA256    a result of this run
    job-files/uploads-USER/SHA256           a file that a user sent for a parameter
    job-files/uploads.NAMESPACE-USER/SHA256 the same, for a job of a namespace
    job-files/uploads/SHA256                the same, of an earlier release, which kept no user

An object is named after its content, which is verified before the object appears. So a write can be
repeated, also at another server, and never changes what a reader gets.
"""

from __future__ import annotations

import asyncio
import hashlib
import re
import shutil
from typing import TYPE_CHECKING, Final

from decube.archives.location.distributed import DistributedLocation
from decube.kit.errors import Exhausted, Invalid, NotFound, TooLarge
from decube.model.names import quoted

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from decube.archives.location.protocol import Location

FILES_FOLDER: Final = "job-files"
UPLOADS: Final = "uploads"
_SHA256: Final = re.compile(r"[0-9a-f]{64}")
_CHUNK_BYTES: Final = 1 << 20
_RESERVE_BYTES_MAX: Final = 1 << 30
_RESERVE_FRACTION: Final = 0.1
"""Files leave this much of a disk free, because the store may be on it too."""
_SPACE_CHECK_BYTES: Final = 16 << 20
_MISSING_HINT: Final = (
    "files expire after jobs.file_history; without a common jobs.log_location, only the server "
    "that received a file has it"
)


class FileStorage:
    """Writes and reads files by run and digest. A user's `uploads_of` stands in for a run.

    `own_location` is where this server writes, without the directories of other servers.
    """

    def __init__(self, location: Location, bytes_max: int) -> None:
        self.bytes_max = bytes_max
        self.own_location = (
            location.local if isinstance(location, DistributedLocation) else location
        )
        self._location = location

    async def write(
        self, run: str, sha256: str, chunks: AsyncIterator[bytes], expected_bytes: int = 0
    ) -> int:
        """Store a file durably, and return its size.

        Raises `Invalid` if it has another digest, `TooLarge`, and the errors of the location.
        """
        key = _object_key(run, sha256)
        self.validate_size(expected_bytes, "the file is")
        await self._require_free_space(expected_bytes)
        size = 0

        async def verified() -> AsyncIterator[bytes]:
            nonlocal size
            digest, checked = hashlib.sha256(), 0
            async for chunk in chunks:
                size += len(chunk)
                self.validate_size(size, "the file is")
                if size - checked >= _SPACE_CHECK_BYTES:
                    checked = size
                    await self._require_free_space(0)
                digest.update(chunk)
                yield chunk
            if digest.hexdigest() != sha256:
                raise Invalid(
                    f"the content has the SHA-256 {digest.hexdigest()}, not {sha256}",
                    field="sha256",
                    hint="has the file changed while it was sent?",
                )

        await self._location.write(key, verified())
        return size

    def validate_size(self, size_bytes: int, subject: str) -> None:
        """Raise `TooLarge` above the limit. `subject` begins the message: "the file is"."""
        if size_bytes > self.bytes_max:
            raise TooLarge(
                f"{subject} larger than the {self.bytes_max} bytes of jobs.file_max_bytes",
                limit_bytes=self.bytes_max,
            )

    async def size(self, run: str, sha256: str) -> int:
        """Return the size of a file. Raises `NotFound`, and `Unavailable`."""
        return (await self._location.find(_object_key(run, sha256))).size_bytes

    async def read(self, run: str, sha256: str, start: int, end: int) -> AsyncIterator[bytes]:
        """Yield a byte range of a file. Raises `NotFound`, and `Unavailable`."""
        key = _object_key(run, sha256)
        while start < end:
            try:
                chunk = await self._location.read(key, start, min(_CHUNK_BYTES, end - start))
            except NotFound:
                chunk = b""
            if not chunk:
                message = "the file is not stored any more"
                if isinstance(self._location, DistributedLocation):
                    message += ", or is on a server that is down"
                raise NotFound(message, hint=_MISSING_HINT)
            start += len(chunk)
            yield chunk

    async def _require_free_space(self, needed_bytes: int) -> None:
        files = self.own_location.files
        if files is None:
            return
        if needed_bytes > await asyncio.to_thread(_spare_bytes, files.path(FILES_FOLDER)):
            raise Exhausted(
                f"the disk of {self.own_location.url} has no room for more files of runs",
                reason="no_room",
                hint="free some space, lower jobs.file_history, or set jobs.log_location",
            )


def _spare_bytes(directory: Path) -> float:
    """Return the free space above the reserve, on the disk of a directory that may not exist."""
    for path in (directory, *directory.parents):
        try:
            usage = shutil.disk_usage(path)
        except OSError:
            continue
        return usage.free - min(_RESERVE_BYTES_MAX, usage.total * _RESERVE_FRACTION)
    return float("inf")


def uploads_of(user: str, namespace: str = "") -> str:
    """Return the folder of a user's uploads. A name can have any characters, so it is hashed."""
    scope = f".{namespace}" if namespace else ""
    return f"{UPLOADS}{scope}-{hashlib.sha256(user.encode()).hexdigest()[:32]}"


async def upload_folders(location: Location, namespace: str) -> list[str]:
    """List the folders with the uploads for a namespace, as prefixes of keys."""
    names = await location.list_folders(FILES_FOLDER)
    own = f"{UPLOADS}.{namespace}"
    return [f"{FILES_FOLDER}/{name}" for name in names if name.rpartition("-")[0] == own]


def validate_digest(sha256: str) -> None:
    """Raise `Invalid` unless a string is a SHA-256 digest."""
    if not _SHA256.fullmatch(sha256):
        raise Invalid(
            f"{quoted(sha256)} is not a SHA-256: it has 64 hex digits in lower case", field="sha256"
        )


def _object_key(run: str, sha256: str) -> str:
    validate_digest(sha256)
    return f"{FILES_FOLDER}/{run or UPLOADS}/{sha256}"
