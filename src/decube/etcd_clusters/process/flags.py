"""Builds etcd's command line. Pure.

etcd exits on an unknown flag, and each minor version has renamed some.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from decube.etcd_clusters.process.binary import Version

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.etcd_clusters.process.options import InitialCluster, MemberOptions, TlsFiles, Tuning

_STABLE_NAMES: Final = Version(3, 6)
_PRE_VOTE_DEFAULT: Final = Version(3, 5)
_HASH_CHECK: Final = Version(3, 5, 5)


def command_line(
    member: MemberOptions, initial_cluster: InitialCluster | None, version: Version
) -> list[str]:
    """Return etcd's arguments. A member that has data needs no `initial_cluster`."""
    flags = {
        "name": member.name,
        "data-dir": str(member.directory),
        "wal-dir": str(member.wal_directory or ""),
        "listen-client-urls": ",".join(member.listen_client_urls),
        "advertise-client-urls": member.client_url,
        "listen-peer-urls": member.listen_peer_url,
        "initial-advertise-peer-urls": member.peer_url,
        **_initial_cluster_flags(member, initial_cluster),
        **_tls_flags("", member.client_tls),
        **_tls_flags("peer-", member.peer_tls),
        **_tuning_flags(member.tuning, version),
        **member.tuning.flags,
    }
    return [f"--{name}={value}" for name, value in flags.items() if value != ""]


def settings_of(arguments: Iterable[str]) -> set[str]:
    """Return etcd's arguments without the `--initial-*` flags, which only bootstrap uses."""
    return {argument for argument in arguments if not argument.startswith("--initial-")}


def _initial_cluster_flags(
    member: MemberOptions, initial_cluster: InitialCluster | None
) -> dict[str, str]:
    # etcd validates the flag even when it ignores it: it must contain this member.
    members = (
        initial_cluster.members if initial_cluster is not None else {member.name: member.peer_url}
    )
    return {
        "initial-cluster": ",".join(f"{name}={url}" for name, url in members.items()),
        "initial-cluster-state": initial_cluster.state
        if initial_cluster is not None
        else "existing",
        "initial-cluster-token": initial_cluster.token if initial_cluster is not None else "",
    }


def _tls_flags(prefix: str, files: TlsFiles | None) -> dict[str, str]:
    if files is None:
        return {}
    return {
        f"{prefix}cert-file": str(files.cert_file),
        f"{prefix}key-file": str(files.key_file),
        f"{prefix}trusted-ca-file": str(files.ca_file or ""),
        f"{prefix}client-cert-auth": "true" if files.client_auth else "",
    }


def _tuning_flags(tuning: Tuning, version: Version) -> dict[str, str]:
    numbers = {
        "heartbeat-interval": tuning.heartbeat_interval_ms,
        "election-timeout": tuning.election_timeout_ms,
        "snapshot-count": tuning.snapshot_count,
        "max-wals": tuning.max_wals,
        "quota-backend-bytes": tuning.quota_backend_bytes,
        "max-request-bytes": tuning.max_request_bytes,
        "max-txn-ops": tuning.max_txn_ops,
    }
    flags = {name: str(value) for name, value in numbers.items() if value is not None}
    if tuning.compaction_retention_s:
        flags["auto-compaction-mode"] = "periodic"
        flags["auto-compaction-retention"] = f"{math.ceil(tuning.compaction_retention_s)}s"
    flags["log-level"] = tuning.log_level
    flags["listen-metrics-urls"] = tuning.metrics_url
    if tuning.no_fsync:
        flags["unsafe-no-fsync"] = "true"
    if tuning.max_snapshots is not None and version < _STABLE_NAMES:
        # Later versions keep these files only for a downgrade, and warn about the flag.
        flags["max-snapshots"] = str(tuning.max_snapshots)
    if version < _PRE_VOTE_DEFAULT:
        flags["logger"] = "zap"
        flags["pre-vote"] = str(tuning.pre_vote).lower()
    elif not tuning.pre_vote:
        flags["pre-vote"] = "false"
    return {**flags, **_version_specific_flags(tuning, version)}


def _version_specific_flags(tuning: Tuning, version: Version) -> dict[str, str]:
    """Return the flags whose names depend on the version.

    Members compare the hashes of their data after compactions. The check at the start is left out:
    when all members start together, each waits seconds for the others.
    """
    interval_s = tuning.watch_progress_notify_interval_s
    interval = "" if interval_s is None else f"{round(interval_s * 1000)}ms"
    if version >= _STABLE_NAMES:
        return {
            "feature-gates": "CompactHashCheck=true",
            "snapshot-catchup-entries": str(tuning.snapshot_catchup_entries or ""),
            "watch-progress-notify-interval": interval,
        }
    flags = {}
    if version >= _HASH_CHECK:
        flags["experimental-compact-hash-check-enabled"] = "true"
    if version >= _PRE_VOTE_DEFAULT:
        flags["experimental-watch-progress-notify-interval"] = interval
    return flags
