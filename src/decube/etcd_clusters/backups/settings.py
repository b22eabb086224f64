"""The section `snapshot` of `cluster.yaml`. e2d's keys load unchanged."""

from __future__ import annotations

from typing import Annotated

import msgspec
from msgspec import Meta

from decube.kit.durations import Duration, parse_duration
from decube.kit.retention import COUNT_DEFAULT


class BackupSettings(
    msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, rename="camel"
):
    """Backups of an etcd cluster. Without `location` and `file` they are on the local disk."""

    interval: Annotated[
        Duration,
        Meta(
            description="Interval of the schedule; 0: none. A backup without new writes is skipped."
        ),
    ] = parse_duration("1m")
    location: Annotated[
        str,
        Meta(
            description="Directory or bucket of the backups of this cluster: a path, "
            "`s3://bucket/prefix`, `gs://bucket/prefix`, `az://container/prefix` or "
            "`https://<region>.digitaloceanspaces.com/<bucket>/prefix`. A directory must exist."
        ),
    ] = ""
    file: Annotated[
        str,
        Meta(
            description="e2d's snapshot: `file://<path>`, `s3://<bucket>[/key]` or "
            "`https://<region>.digitaloceanspaces.com/<bucket>[/key]`. It is read if there is no "
            "other backup, and never written. Without `location`, backups are in `<file>.backups`."
        ),
    ] = ""
    retention_count: Annotated[
        int,
        Meta(description="Number of the newest scheduled backups to keep. Manual ones stay.", ge=1),
    ] = COUNT_DEFAULT
    retention_periods: Annotated[
        str,
        Meta(
            description="For how many hours, days, weeks and months the last scheduled backup of "
            "each is kept as well, or `none`. `auto`: `hourly=24,daily=7,weekly=4`, unless "
            "`retentionCount` is changed."
        ),
    ] = "auto"
    retention_age: Annotated[
        Duration, Meta(description="Older scheduled backups are deleted. 0: no limit.")
    ] = Duration(0)
    verify_interval: Annotated[
        Duration,
        Meta(description="Interval of trial restores of the newest backup. 0: none."),
    ] = parse_duration("24h")
    compression: Annotated[bool, Meta(description="Whether backups are compressed with zstd.")] = (
        True
    )
    encryption: Annotated[
        bool,
        Meta(description="Whether backups are encrypted: for `recipients`, or with the CA's key."),
    ] = False
    recipients: Annotated[
        tuple[str, ...],
        Meta(description="Public keys, `age1...` or SSH, whose owners can read the backups."),
    ] = ()
    identity_file: Annotated[
        str, Meta(description="File with the private key of a recipient. Only a restore needs it.")
    ] = ""
    metadata_credentials: Annotated[
        bool,
        Meta(
            description="Whether the credentials of a bucket can come from the cloud's metadata "
            "service: the role, service account or managed identity of this machine."
        ),
    ] = False
    extra_args: Annotated[
        dict[str, str],
        Meta(description="e2d's arguments for S3. `RoleSessionName` is accepted, without effect."),
    ] = {}
