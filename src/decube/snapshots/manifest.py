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
    `encryption_secret_id` names the cluster secret if that decrypts the chunks.
    `writer` says which cluster may let it expire; see `ownership`.
    """

    format: Literal["decube-snapshot"] = FORMAT
    format_version: int = FORMAT_VERSION
    tool_version: str
    id: str
    name: str
    status: Literal["completed"] = "completed"
    kind: Kind = "manual"
    writer: str = ""
    created_at: str
    etcd_revision: str
    cluster_id: str
    term: int = 0
    size_bytes: int
    stored_bytes: int
    checksum: str
    compression: Compression = "none"
    encryption: Encryption = "none"
    encryption_secret_id: str = ""
    metadata: dict[str, str] = {}
    keyring: KeyringIds | None = None
    chunks: tuple[ChunkEntry, ...] = ()

    @property
    def secret_id(self) -> str:
        """The id of the cluster secret that a restore on a new machine needs, or ""."""
        return self.encryption_secret_id or (self.keyring.secret_id if self.keyring else "")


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
