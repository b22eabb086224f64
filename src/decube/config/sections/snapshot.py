"""Section `snapshot`: backups of the store."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Meta

from decube.config import parsers
from decube.config.sections.base import Section, integer_setting, path_setting, string_setting
from decube.kit.durations import Duration, parse_duration
from decube.kit.retention import COUNT_DEFAULT, Periods, parse_periods


def _read_periods(text: str) -> str:
    parse_periods(text)
    return text


class SnapshotEncryptionSettings(Section, frozen=True, kw_only=True):
    """Encryption of snapshots with age."""

    recipients: Annotated[
        tuple[str, ...],
        string_setting(
            "Public keys, `age1...` or SSH, whose owners can read the snapshots. They replace "
            "the cluster secret.",
            parsers.read_name,
        ),
    ] = ()
    identity_file: Annotated[
        str,
        path_setting("File with the private key of a recipient. Only a restore needs it."),
    ] = ""
    mode: Annotated[
        Literal["auto", "always", "never"],
        Meta(
            description="When the cluster secret encrypts new snapshots that have no recipients. "
            "`auto`: in a bucket, if a restore of the store needs that secret anyway."
        ),
    ] = "auto"

    def uses_cluster_secret(self, location: str, *, has_keyring: bool) -> bool:
        """Return whether the cluster secret encrypts what is written to a location."""
        if self.recipients or self.mode == "never":
            return False
        return self.mode == "always" or (has_keyring and "://" in location)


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
            "Number of the newest scheduled snapshots to keep. Manual ones stay until they are "
            "deleted."
        ),
    ] = COUNT_DEFAULT
    retention_periods: Annotated[
        str,
        string_setting(
            "For how many hours, days, weeks and months the last scheduled snapshot of each is "
            "kept as well, or `none`. `auto`: `hourly=24,daily=7,weekly=4`, unless "
            "`retention_count` is changed.",
            _read_periods,
        ),
    ] = "auto"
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
            "`node.data_dir`. `decube backups location set` overrides it.",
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
    def periods(self) -> Periods:
        """The hours, days, weeks and months of which a snapshot is kept."""
        return parse_periods(self.retention_periods, self.retention_count)

    @property
    def has_location_or_keys(self) -> bool:
        """Whether a location or encryption is set, which the snapshot code must validate."""
        return bool(self.location) or self.encryption != SnapshotEncryptionSettings()
