"""Snapshots as the REST and gRPC APIs show them, and the validation of new ones."""

from __future__ import annotations

from typing import Literal

import msgspec

from decube.kit.errors import Invalid
from decube.model.labels import validate_annotations

NAME_LENGTH_MAX = 253

SnapshotStatus = Literal["creating", "completed", "failed"]
SnapshotKind = Literal["manual", "automatic"]


class SnapshotView(msgspec.Struct, frozen=True, kw_only=True):
    """A snapshot. Sizes, revision and checksum are empty until it is completed.

    `size_bytes` and `checksum` (SHA-256 in hex) belong to the plain dump; `stored_bytes` is the
    size in the location. `progress` is in percent, and an estimate during the creation.
    `secret_id` names the cluster secret that a restore on a new machine needs; absent if none.
    `error` says why the creation failed, or which damage this server found in a completed snapshot.
    """

    id: str
    name: str
    status: SnapshotStatus
    created_at: str
    size_bytes: int = 0
    etcd_revision: str = ""
    checksum: str = ""
    metadata: dict[str, str] = {}
    kind: SnapshotKind = "manual"
    stored_bytes: int = 0
    chunk_count: int = 0
    compression: str = "none"
    encryption: str = "none"
    format_version: int = 0
    tool_version: str = ""
    cluster_id: str = ""
    secret_id: str | msgspec.UnsetType = msgspec.UNSET
    progress: float = 0.0
    error: str = ""

    @property
    def is_restorable(self) -> bool:
        """Whether it is completed, and not known to be damaged."""
        return self.status == "completed" and not self.error


class SnapshotProgress(msgspec.Struct, frozen=True, kw_only=True):
    """The progress of an activity with a snapshot on the server that gets the request.

    `phase` is creating, verifying or restoring during that activity. Afterwards it is failed if the
    creation or restore failed or damage was found, until the whole snapshot was read again;
    otherwise it is completed. `progress` is in percent. `estimated_time_remaining` is a duration
    such as `1m30s`, or "" if it is not known. `error_code` is the code of the failure, and
    `failed_at` its time.
    """

    id: str
    phase: Literal["creating", "verifying", "restoring", "completed", "failed"]
    progress: float
    chunks_total: int
    chunks_uploaded: int
    estimated_time_remaining: str
    errors: list[str]
    error_code: str = ""
    failed_at: str = ""


class SnapshotVerification(msgspec.Struct, frozen=True, kw_only=True):
    """The result of a verification.

    `image_checked` is false if an encrypted snapshot was checked without its key, or if a chunk is
    damaged: then only the stored chunks were checked. `errors` has one line for each damage.
    `secret_error` says which secret or key this server lacks to restore an intact snapshot.
    `other_secret_id` names the secret that a restore on a new machine needs, if that is not
    the server's current one. `key_error` says that no key of the identity file decrypts the
    snapshot, which is then not `valid`. All three are absent otherwise.
    """

    id: str
    valid: bool
    chunks_checked: int
    bytes_checked: int
    image_checked: bool
    errors: list[str]
    secret_error: str | msgspec.UnsetType = msgspec.UNSET
    other_secret_id: str | msgspec.UnsetType = msgspec.UNSET
    key_error: str | msgspec.UnsetType = msgspec.UNSET


def validate_draft(name: str, metadata: dict[str, str]) -> None:
    """Validate the name and metadata of a new snapshot. Raises `Invalid`."""
    if len(name) > NAME_LENGTH_MAX:
        raise Invalid(
            f"name has {len(name)} characters, at most {NAME_LENGTH_MAX} are allowed", field="name"
        )
    if not name.isprintable():
        raise Invalid("name has characters that cannot be printed", field="name")
    validate_annotations(metadata, field="metadata")
