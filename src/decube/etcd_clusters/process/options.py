"""The configuration of the local etcd process: addresses, certificates and tuning."""

from __future__ import annotations

import hashlib
from pathlib import Path
from typing import Literal

import msgspec

from decube.kit.presence import path_exists


class TlsFiles(msgspec.Struct, frozen=True, kw_only=True):
    """The TLS files of one etcd port. etcd reloads the certificate for each connection."""

    cert_file: Path
    key_file: Path
    # With a CA, clients need a certificate that it signed.
    ca_file: Path | None = None
    client_auth: bool = False


class Tuning(msgspec.Struct, frozen=True, kw_only=True):
    """etcd's tuning flags. None keeps etcd's default."""

    heartbeat_interval_ms: int | None = None
    election_timeout_ms: int | None = None
    snapshot_count: int | None = None
    # 0 chooses by the size of the database: see `catchup_entries.py`.
    snapshot_catchup_entries: int | None = None
    max_snapshots: int | None = None
    max_wals: int | None = None
    quota_backend_bytes: int | None = None
    max_request_bytes: int | None = None
    max_txn_ops: int | None = None
    compaction_retention_s: float = 0
    watch_progress_notify_interval_s: float | None = None
    log_level: Literal["debug", "info", "warn", "error"] = "info"
    metrics_url: str = ""
    no_fsync: bool = False
    pre_vote: bool = True
    # Flags of etcd that have no setting here, without the leading dashes.
    flags: dict[str, str] = {}

    @property
    def quota_bytes(self) -> int:
        """The configured quota, or etcd's default of 2 GiB."""
        flag = self.flags.get("quota-backend-bytes", "")
        return (int(flag) if flag.isdecimal() else self.quota_backend_bytes) or 2 << 30


class MemberOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The name, directories, URLs and TLS files of an etcd member."""

    name: str
    directory: Path
    wal_directory: Path | None = None
    listen_client_urls: tuple[str, ...]
    client_url: str
    listen_peer_url: str
    peer_url: str
    client_tls: TlsFiles | None = None
    peer_tls: TlsFiles | None = None
    tuning: Tuning = Tuning()


class InitialCluster(msgspec.Struct, frozen=True, kw_only=True):
    """etcd's `--initial-cluster*` flags, which it ignores once the member has data."""

    # Peer URLs by member name.
    members: dict[str, str]
    state: Literal["new", "existing"]
    token: str = ""


def trusted_ca_hash(member: MemberOptions) -> str:
    """Return a hash of the CA certificates that a member trusts, "" without any."""
    files = {tls.ca_file for tls in (member.client_tls, member.peer_tls) if tls and tls.ca_file}
    if not files:
        return ""
    content = b"".join(path.read_bytes() for path in files if path_exists(path))
    # Their order does not matter.
    certificates = sorted({pem.strip() for pem in content.split(b"-----END CERTIFICATE-----")})
    return hashlib.sha256(b"".join(certificates)).hexdigest()
