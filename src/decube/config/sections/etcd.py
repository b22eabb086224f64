"""Section `etcd`: the embedded store and its etcd API, or the members of a cluster."""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta

from decube.config import parsers
from decube.config.auth_token import SIMPLE, read_auth_token
from decube.config.sections.base import Section, integer_setting, path_setting, string_setting
from decube.kit.durations import Duration, parse_duration


class EtcdSettings(Section, frozen=True, kw_only=True):
    """The embedded store, or the etcd of the backend `cluster`."""

    name: Annotated[
        str, string_setting("Member name that etcd clients see.", parsers.read_name, min_length=1)
    ] = "node-1"
    data_dir: Annotated[
        str, path_setting("Directory of the checkpoints. Empty: `etcd` in `node.data_dir`.")
    ] = ""
    wal_dir: Annotated[
        str, path_setting("Directory of the log. Empty: `wal` in `etcd.data_dir`.")
    ] = ""
    snapshot_count: Annotated[
        int,
        integer_setting(
            "Log entries between checkpoints. A checkpoint starts when the log since the last one "
            "is longer than 64 MiB and than the store, and has this number of entries or four "
            "times that length.",
            least=0,
        ),
    ] = 10_000
    snapshot_catchup_entries: Annotated[
        int,
        integer_setting(
            "Backend `cluster`, with etcd 3.6 or later: recent writes that each member keeps in "
            "memory. A member that misses more, as in a restart of 5 s at 200 writes a second, "
            "receives the whole database. 0 keeps 1000, and etcd's own default of 5000 once the "
            "database has 256 MiB; the members restart in turn to apply that.",
            least=0,
        ),
    ] = 0
    heartbeat_interval: Annotated[
        int, integer_setting("Backend `cluster`: interval of the leader's heartbeats, in ms.")
    ] = 100
    election_timeout: Annotated[
        int,
        integer_setting("Backend `cluster`: time without a heartbeat before an election, in ms."),
    ] = 1000
    max_snapshots: Annotated[
        int,
        integer_setting("Number of checkpoints to keep. With the engine `log`, each has all data."),
    ] = 2
    max_wals: Annotated[
        int,
        integer_setting(
            "Number of log segments (64 MiB) to keep after a checkpoint covers them, within "
            "`store.log_retention`. 0: no limit.",
            least=0,
        ),
    ] = 0
    auto_compaction_retention: Annotated[
        Duration,
        Meta(
            description="Length of the history for watches and reads of old revisions. As in etcd, "
            "a number without a unit means hours. 0 or empty: the whole history.",
            extra={"bare_number": "h"},
        ),
    ] = parse_duration("1h")
    quota_backend_bytes: Annotated[
        int, integer_setting("Size at which the store rejects writes. 0: no limit.", least=0)
    ] = 4 << 30
    max_request_bytes: Annotated[
        int, integer_setting("Maximum size of an etcd client's request.")
    ] = 1_572_864
    max_txn_ops: Annotated[
        int,
        integer_setting(
            "Maximum number of comparisons in a transaction, and of operations in each branch."
        ),
    ] = 128
    max_connections: Annotated[
        int, integer_setting("Maximum number of connections of etcd clients.")
    ] = 20_000
    watch_progress_notify_interval: Annotated[
        Duration, Meta(description="Interval of progress notifications for idle watches.")
    ] = parse_duration("10m")
    auth_token: Annotated[
        str,
        string_setting(
            "Tokens of etcd's users: `simple`, or `jwt,sign-method=RS256,priv-key=FILE` with "
            "`pub-key=FILE` and `ttl=10m`, like etcd's flag `--auth-token`.",
            read_auth_token,
        ),
    ] = SIMPLE
    auth_token_ttl: Annotated[
        Duration, Meta(description="Time without use after which a simple token expires.")
    ] = parse_duration("5m")
    bcrypt_cost: Annotated[
        int,
        Meta(
            description="Cost of hashing a password of an etcd user. Each step doubles the time.",
            ge=4,
            le=31,
        ),
    ] = 10
