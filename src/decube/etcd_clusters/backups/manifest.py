"""The types of a backup and its manifest, which docs/internals/etcd-backup-format.md describes."""

from __future__ import annotations

import re
from datetime import datetime
from typing import Annotated, Final, Literal

import msgspec
from msgspec import Meta

from decube.archives.manifest import ChunkEntry, Compression, Encryption, ManifestFormat
from decube.model.names import quoted

FORMAT: Final = "decube-etcd-backup"
FORMAT_VERSION: Final = 1

_REVISION_MAX: Final = 2**63 - 1
_WORD: Final = re.compile(r"[0-9A-Za-z.+-]{0,64}")
_SHA256: Final = re.compile(r"[0-9a-f]{64}")


class Backup(msgspec.Struct, frozen=True, kw_only=True):
    """A complete backup of an etcd cluster, as listed to users.

    `checksum` is the hex SHA-256 of the database file without its trailer. e2d's snapshot file has
    the id `e2d`, and no checksum, revision (0), cluster id or version. A `manual` backup never
    expires.
    """

    id: str
    created_at: datetime
    revision: int
    cluster_id: str
    etcd_version: str
    size_bytes: int
    checksum: str
    location: str
    verified: bool = False
    manual: bool = False


class BackupManifest(msgspec.Struct, frozen=True, kw_only=True):
    """A backup's manifest. `checksum` includes the trailer, `database_checksum` does not."""

    format: Literal["decube-etcd-backup"] = FORMAT
    format_version: int = FORMAT_VERSION
    tool_version: str
    id: str
    created_at: str
    revision: Annotated[int, Meta(ge=0, le=_REVISION_MAX)]
    cluster_id: str
    etcd_version: str
    size_bytes: int
    stored_bytes: int
    checksum: str
    database_checksum: str
    compression: Compression = "none"
    encryption: Encryption = "none"
    encryption_secret_id: str = ""
    manual: bool = False
    chunks: tuple[ChunkEntry, ...]


def _find_manifest_error(manifest: BackupManifest) -> str | None:
    for name in ("cluster_id", "etcd_version"):
        if not _WORD.fullmatch(value := getattr(manifest, name)):
            return f"{name} is {quoted(value)}"
    if not _SHA256.fullmatch(manifest.database_checksum):
        return f"database_checksum is {quoted(manifest.database_checksum)}, not a SHA-256"
    return None


BACKUP_FORMAT: Final = ManifestFormat(
    noun="backup",
    content="database",
    name=FORMAT,
    version=FORMAT_VERSION,
    type=BackupManifest,
    id_prefix="backup",
    defect=_find_manifest_error,
)
