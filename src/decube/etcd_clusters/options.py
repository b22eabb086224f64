"""The options of a manager. Both `cluster.yaml` and a server's settings are translated to these."""

from __future__ import annotations

from pathlib import Path
from typing import Literal

import msgspec

from decube.etcd_clusters.process.options import MemberOptions

RestorePolicy = Literal["auto", "ask", "never"]


class DefragmentationOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The thresholds and minimum interval for defragmenting a member's database."""

    # Defragment only if at least this fraction of a file of at least this size is free.
    free_share: float = 0.5
    size_bytes_min: int = 256 << 20
    # A member is defragmented at most once in this time. 0: never.
    interval_s: float = 24 * 3600.0


class CaOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The CA that signs this machine's certificates, and the host names that these must cover."""

    certificate: Path
    # Set only on machines that sign certificates.
    key: Path | None = None
    hosts: tuple[str, ...] = ()


class ManagerOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The configuration of one machine's manager."""

    # Holds the manager's state file, and etcd's pid file and log.
    directory: Path
    member: MemberOptions
    # The client URL of this machine's member, as seen from this machine.
    local_url: str
    size: int = 1
    binary: Path | None = None
    # Directories and glob patterns with more etcd binaries, for upgrades.
    binaries: tuple[str, ...] = ()
    restore: RestorePolicy = "ask"
    # How long a member must be dead before it is replaced.
    dead_after_s: float = 300.0
    # Whether etcd keeps running when the manager stops.
    keep_running: bool = False
    # Whether etcd's clients are servers, which hold their requests during a leadership transfer.
    announces_transfers: bool = False
    # Whether discovery is configured, so that even a cluster of one must look for peers first.
    has_peers: bool = False
    # Whether the cluster began on a single machine. Then an empty machine never bootstraps one.
    only_joins: bool = False
    # The advertised and the listen address of the HTTP API for load balancers. "" disables it.
    api_address: str = ""
    api_listen: str = ""
    defragmentation: DefragmentationOptions = DefragmentationOptions()
    ca: CaOptions | None = None
    # The name of the quota in the user's configuration, for messages.
    quota_setting: str = "etcd.quotaBackendBytes"
