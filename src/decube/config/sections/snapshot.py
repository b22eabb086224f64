"""Section `snapshot`: backups of the store."""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta

from decube.config import parsers
from decube.config.sections.base import Section, integer_setting, path_setting, string_setting
from decube.kit.durations import Duration, parse_duration


class SnapshotEncryptionSettings(Section, frozen=True, kw_only=True):
    """Encryption of snapshots with age."""

    recipients: Annotated[
        tuple[str, ...],
        string_setting(
            "Public keys, `age1...` or SSH, whose owners can read the snapshots. Empty: no "
            "encryption.",
            parsers.read_name,
        ),
    ] = ()
    identity_file: Annotated[
        str,
        path_setting("File with the private key of a recipient. Only a restore needs it."),
    ] = ""


class SnapshotSettings(Section, frozen=True, kw_only=True):
    """Snapshots."""

    enabled: Annotated[
        bool,
        Meta(description="Whether snapshots are created on a schedule. Others are always allowed."),
    ] = True
    interval: Annotated[
        Duration,
        Meta(description="Interval of the schedule. Without new writes, a snapshot is skipped."),
    ] = parse_duration("1h")
    retention_count: Annotated[
        int,
        integer_setting(
            "Number of scheduled snapshots to keep. Others stay until they are deleted."
        ),
    ] = 10
    anonymous_count_max: Annotated[
        int,
        integer_setting(
            "Number of snapshots that clients without credentials may keep in guarded mode. "
            "0: none.",
            least=0,
        ),
    ] = 30
    anonymous_bytes_max: Annotated[
        int, integer_setting("Total size of these snapshots in the location.")
    ] = 4 << 30
    anonymous_retention: Annotated[
        Duration,
        Meta(
            description="Age from which these snapshots are deleted if a new one needs their "
            "room. Until then, the new one is rejected. With 0, none is ever deleted."
        ),
    ] = parse_duration("0s")
    backup_bytes_max: Annotated[
        int,
        integer_setting(
            "Size in the location at which the backups of a namespace fail. 0: no limit.", least=0
        ),
    ] = 0
    compression: Annotated[
        bool, Meta(description="Whether snapshots are compressed with zstd.")
    ] = True
    location: Annotated[
        str,
        string_setting(
            "Directory or bucket of the snapshots: a path, `s3://bucket/prefix`, "
            "`gs://bucket/prefix` or `az://container/prefix`. Empty: `snapshots` in "
            "`node.data_dir`.",
            parsers.read_location,
        ),
    ] = ""
    metadata_credentials: Annotated[
        bool,
        Meta(
            description="Whether the credentials of a bucket can come from the cloud's metadata "
            "service: the role, service account or managed identity of this machine."
        ),
    ] = False
    encryption: SnapshotEncryptionSettings = SnapshotEncryptionSettings()

    @property
    def has_location_or_keys(self) -> bool:
        """Whether a location or encryption is set, which the snapshot code must validate."""
        return bool(self.location) or self.encryption != SnapshotEncryptionSettings()
