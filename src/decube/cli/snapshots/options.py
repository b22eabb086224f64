"""The options of `decube snapshots restore` without a server."""

from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Final

from cyclopts import Parameter

from decube.cli.parsing.values import ALLOW_EMPTY

_GROUP: Final = "Without a server"


@Parameter(name="*")
@dataclass(frozen=True, kw_only=True)
class OfflineOptions:
    """The options of a restore without a server: its source, target and secrets."""

    source: Annotated[
        str,
        Parameter(
            name="--from",
            help="LOCATION, or LOCATION/ID or LOCATION/NAME: a folder, s3://, gs:// or az://. "
            "Without an id or name, the newest snapshot is restored; it must be readable.",
            group=_GROUP,
        ),
    ] = ""
    from_etcd: Annotated[
        Path | None,
        Parameter(
            help="A snapshot of `etcdctl snapshot save`, or the file member/snap/db of a stopped "
            "member, of etcd 3.4 to 3.7. Needs --data-dir or --config.",
            group=_GROUP,
        ),
    ] = None
    data_dir: Annotated[
        Path | None,
        Parameter(help="The new data directory; it must be empty or absent.", group=_GROUP),
    ] = None
    config: Annotated[
        Path | None,
        Parameter(
            help="Instead of --data-dir: the server's configuration file. Its node.data_dir, "
            "etcd.data_dir and etcd.wal_dir are used, or the empty database of its store.url.",
            group=_GROUP,
        ),
    ] = None
    to_endpoint: Annotated[
        str,
        Parameter(
            help="The endpoints of an empty etcd to fill, by commas.",
            group=_GROUP,
        ),
    ] = ""
    identity_file: Annotated[
        Path | None,
        Parameter(help="The age identity that decrypts the snapshot.", group=_GROUP),
    ] = None
    secret_file: Annotated[
        tuple[Path, ...],
        Parameter(
            negative=(),
            help="A file with the cluster secret, which Secrets and secrets of jobs need; or "
            "secret.key or jobs.key of an earlier version. Can be repeated. Default: "
            "DECUBE_CLUSTER_SECRET or DECUBE_CLUSTER_SECRET_FILE, and such files in the new data "
            "directory.",
            group=_GROUP,
        ),
    ] = ()
    lost_secret: Annotated[
        str,
        Parameter(
            help="Restore without a secret that is lost for good, by the id that a failed restore "
            "names. Leaves out the values that it encrypts, and lists them.",
            group=_GROUP,
        ),
        ALLOW_EMPTY,
    ] = ""
    to_revision: Annotated[
        int | None,
        Parameter(help="With --log-dir: the last revision to restore.", group=_GROUP),
    ] = None
    to_time: Annotated[
        str,
        Parameter(
            help="With --log-dir: the last point in time to restore, like 2026-01-31T12:00:00Z.",
            group=_GROUP,
        ),
    ] = ""
    log_dir: Annotated[
        Path | None,
        Parameter(
            help="The data directory of the old server, or the directory of its log.",
            group=_GROUP,
        ),
    ] = None
    end_tokens: Annotated[
        bool,
        Parameter(
            negative=(),
            help="Revoke all tokens that the snapshot brings back.",
            group=_GROUP,
        ),
    ] = False
    ignore_later: Annotated[
        bool,
        Parameter(
            negative=(),
            help="Do not take revocations and results of runs from newer snapshots and the log.",
            group=_GROUP,
        ),
    ] = False
    dry_run: Annotated[
        bool,
        Parameter(negative=(), help="Only list the affected runs, schedules and credentials."),
    ] = False

    @property
    def is_given(self) -> bool:
        """Whether any of these options selects a restore without a server."""
        return self != OfflineOptions(dry_run=self.dry_run)
