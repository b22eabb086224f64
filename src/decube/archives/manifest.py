"""Manifests: the object that is written last, and completes a snapshot or a backup.

The content is in the objects `<folder>/<id>/chunk-<n>`, and `<folder>/<id>/manifest.json` lists
each chunk with its size and hash. Fields can be added; a change that older versions cannot read
increases `format_version`.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from datetime import datetime
from typing import TYPE_CHECKING, Final, Literal, Protocol

import msgspec

from decube.kit.errors import Damaged, Invalid, Unimplemented
from decube.model.names import quoted

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.kit.ids import Ids

CHUNK_BYTES_MAX: Final = 64 << 20
MANIFEST_NAME: Final = "manifest.json"
# Entries of 64 MiB list chunks of 30 TB.
MANIFEST_BYTES_MAX: Final = 64 << 20
# Data that cannot be compressed grows a little. A chunk must fit in memory to be decrypted.
STORED_BYTES_MAX: Final = 2 * CHUNK_BYTES_MAX

_ID_WITHOUT_PREFIX: Final = re.compile(r"-\d{8}T\d{9}Z-[0-9a-f]{8}", re.ASCII)
_EXAMPLE: Final = "-20260131T120000000Z-1f2e3d4c"
Compression = Literal["none", "zstd"]
Encryption = Literal["none", "age"]


class ChunkEntry(msgspec.Struct, frozen=True):
    """One chunk: `plain_bytes` of the dump, stored as `stored_bytes` with that SHA-256 in hex."""

    name: str
    plain_bytes: int
    stored_bytes: int
    sha256: str


def chunk_name(index: int) -> str:
    """Return the object name of the chunk with an index."""
    return f"chunk-{index}"


class Manifest(Protocol):
    """The fields that every kind of manifest has. `checksum` covers the whole plain content."""

    @property
    def id(self) -> str: ...  # noqa: D102
    @property
    def created_at(self) -> str: ...  # noqa: D102
    @property
    def size_bytes(self) -> int: ...  # noqa: D102
    @property
    def stored_bytes(self) -> int: ...  # noqa: D102
    @property
    def checksum(self) -> str: ...  # noqa: D102
    @property
    def compression(self) -> Compression: ...  # noqa: D102
    @property
    def encryption(self) -> Encryption: ...  # noqa: D102
    @property
    def chunks(self) -> tuple[ChunkEntry, ...]: ...  # noqa: D102


class _ManifestVersionHeader(msgspec.Struct, frozen=True):
    format: str
    format_version: int


@dataclass(frozen=True, slots=True)
class ManifestFormat[ManifestT: Manifest]:
    """The format of the manifests and ids of one kind of archive.

    `noun` and `content` are words for messages: a snapshot contains a dump. `defect` validates the
    fields that only this kind has, and returns the first error.
    """

    noun: str
    content: str
    name: str
    version: int
    type: type[ManifestT]
    id_prefix: str
    defect: Callable[[ManifestT], str | None]

    def new_id(self, now: datetime, ids: Ids) -> str:
        """Return a new id. Ids sort by time in milliseconds, and end with random digits."""
        timestamp = f"{now:%Y%m%dT%H%M%S}{now.microsecond // 1000:03d}"
        return f"{self.id_prefix}-{timestamp}Z-{ids.uid()[-8:]}"

    def is_id(self, text: str) -> bool:
        """Return whether a string is a well-formed id, and so safe to use in a key."""
        rest = text.removeprefix(self.id_prefix)
        return rest != text and _ID_WITHOUT_PREFIX.fullmatch(rest) is not None

    def check_id(self, text: str) -> str:
        """Validate an id and return it. Raises `Invalid`."""
        if not self.is_id(text):
            raise Invalid(
                f"{quoted(text)} is not the id of a {self.noun}, such as "
                f"{self.id_prefix}{_EXAMPLE}",
                field="id",
            )
        return text

    def encode(self, manifest: ManifestT) -> bytes:
        """Return a manifest as indented JSON."""
        return msgspec.json.format(msgspec.json.encode(manifest), indent=2) + b"\n"

    def decode(self, expected_id: str, content: bytes) -> ManifestT:
        """Decode and validate a manifest. Raises `Damaged`, or `Unimplemented` if it is newer."""
        title = f"{self.noun} {expected_id}"
        try:
            head = msgspec.json.decode(content, type=_ManifestVersionHeader)
            if head.format == self.name and head.format_version > self.version:
                raise Unimplemented(
                    f"{title} has format {head.format_version}, and this version reads formats up "
                    f"to {self.version}: use a newer version",
                    reason="newer_format",
                )
            manifest = msgspec.json.decode(content, type=self.type)
        except msgspec.DecodeError as error:
            raise Damaged(f"the manifest of {title} is damaged: {error}") from error
        defect = (
            _find_id_or_time_error(manifest, expected_id)
            or self.defect(manifest)
            or _find_chunk_list_error(manifest)
        )
        if defect:
            raise Damaged(f"the manifest of {title} is damaged: {defect}")
        return manifest


def _find_id_or_time_error(manifest: Manifest, expected_id: str) -> str | None:
    if manifest.id != expected_id:
        return f"it belongs to {quoted(manifest.id)}"
    if not _is_timestamp(manifest.created_at):
        return f"created_at is {quoted(manifest.created_at)}, not a time"
    return None


def _find_chunk_list_error(manifest: Manifest) -> str | None:
    for index, chunk in enumerate(manifest.chunks):
        if chunk.name != chunk_name(index):
            return f"it lists {quoted(chunk.name)} instead of {chunk_name(index)}"
        is_plain_valid = 0 < chunk.plain_bytes <= CHUNK_BYTES_MAX
        if not is_plain_valid or not 0 < chunk.stored_bytes <= STORED_BYTES_MAX:
            return f"{chunk.name} has an impossible size"
    if sum(chunk.plain_bytes for chunk in manifest.chunks) != manifest.size_bytes:
        return "its chunks do not add up to size_bytes"
    if sum(chunk.stored_bytes for chunk in manifest.chunks) != manifest.stored_bytes:
        return "its chunks do not add up to stored_bytes"
    return None


def _is_timestamp(text: str) -> bool:
    try:
        return datetime.fromisoformat(text).tzinfo is not None
    except ValueError:
        return False
