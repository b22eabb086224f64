"""The manifest of a snapshot. docs/internals/snapshot-format.md describes each field."""

from __future__ import annotations

import re
from typing import Final, Literal

import msgspec

from decube.archives.manifest import ChunkEntry, Compression, Encryption, ManifestFormat
from decube.keyring.row import KeyringIds
from decube.model.names import quoted

FORMAT: Final = "decube-snapshot"
FORMAT_VERSION: Final = 1

_REVISION: Final = re.compile(r"[0-9]{1,19}")

Kind = Literal["manual", "automatic"]


class Manifest(msgspec.Struct, frozen=True, kw_only=True):
    """The metadata of a snapshot. `checksum` is the SHA-256 of the whole plain dump in hex.

    `keyring` has the ids of the keys that decrypt values in the dump; None if they are unknown.
    `anonymous` is true if a client without credentials created it in guarded mode.
    """

    format: Literal["decube-snapshot"] = FORMAT
    format_version: int = FORMAT_VERSION
    tool_version: str
    id: str
    name: str
    status: Literal["completed"] = "completed"
    kind: Kind = "manual"
    anonymous: bool = False
    created_at: str
    etcd_revision: str
    cluster_id: str
    term: int = 0
    size_bytes: int
    stored_bytes: int
    checksum: str
    compression: Compression = "none"
    encryption: Encryption = "none"
    metadata: dict[str, str] = {}
    keyring: KeyringIds | None = None
    chunks: tuple[ChunkEntry, ...] = ()


def _validate_manifest(manifest: Manifest) -> str | None:
    if not _REVISION.fullmatch(manifest.etcd_revision):
        return f"etcd_revision is {quoted(manifest.etcd_revision)}, not a revision"
    return None


SNAPSHOT_FORMAT: Final = ManifestFormat(
    noun="snapshot",
    content="dump",
    name=FORMAT,
    version=FORMAT_VERSION,
    type=Manifest,
    id_prefix="snap",
    defect=_validate_manifest,
)
