"""The archive of the files beside the definitions of a source, as servers and executors read it.

It is a compressed list of regular files, so it cannot express a link or a device. No I/O.
"""

from __future__ import annotations

import hashlib
import zlib
from typing import TYPE_CHECKING, Final

import msgspec

from decube.jobs.namespaces import namespace_of
from decube.jobs.types import StoredFile
from decube.kit.errors import Corrupt, Exhausted, Invalid

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.jobs.types import Origin, Task

SCRIPTS_VARIABLE: Final = "DECUBE_SCRIPTS"
SCRIPTS_PREFIX: Final = b"/decube/job-scripts/"
CONTENT_BYTES_MAX: Final = 8 << 20
ARCHIVE_BYTES_MAX: Final = 1 << 20
"""An archive is one value of the store, and etcd takes requests of up to 1.5 MiB."""


class Script(msgspec.Struct, frozen=True):
    """A file of a repository. `name` is relative to the path of its source."""

    name: str
    content: bytes
    is_executable: bool = False


def pack_scripts(scripts: Sequence[Script]) -> tuple[StoredFile, bytes]:
    """Return the description and the content of an archive. Raises `Exhausted`."""
    archive = zlib.compress(msgspec.msgpack.encode(scripts))
    if len(archive) > ARCHIVE_BYTES_MAX:
        largest = max(scripts, key=lambda script: len(script.content))
        raise Exhausted(
            f"the scripts have {len(archive)} bytes when compressed, at most {ARCHIVE_BYTES_MAX} "
            f"are allowed; the largest is {largest.name}"
        )
    return StoredFile("scripts", hashlib.sha256(archive).hexdigest(), len(archive)), archive


def unpack_scripts(stored: StoredFile, archive: bytes) -> list[Script]:
    """Return the files of an archive, whose names are not validated. Raises `Corrupt`."""
    if hashlib.sha256(archive).hexdigest() != stored.sha256:
        raise Corrupt("the stored scripts are damaged: they have another SHA-256")
    try:
        content = zlib.decompressobj().decompress(archive, 2 * CONTENT_BYTES_MAX)
        return msgspec.msgpack.decode(content, type=list[Script])
    except (zlib.error, msgspec.DecodeError) as error:
        raise Corrupt(f"the stored scripts cannot be read: {error}") from error


def scripts_of(origin: Origin | None) -> StoredFile | None:
    """Return the archive that the runs of a job get."""
    return origin.scripts if origin else None


def validate_runtime_of_scripts(task: Task) -> None:
    """Raise `Invalid` if a task with scripts requires the runtime that transfers no files."""
    if task.requires.get("runtime") == "kubernetes":
        raise Invalid(
            "the runtime kubernetes cannot get the scripts, which are all files of the source's "
            "path that are no definitions: require the runtime container or process, or move the "
            "job to a source without scripts",
            field="requires",
        )


def scripts_key(name: str, sha256: str) -> bytes:
    """Return the store key of an archive, in the namespace of a job's or a source's name."""
    scope = f"{namespace}/" if (namespace := namespace_of(name)) else ""
    return SCRIPTS_PREFIX + f"{scope}{sha256}".encode()
