"""A snapshot of the replication state, as one server sees it."""

from __future__ import annotations

from typing import Literal

import msgspec

Role = Literal["none", "primary", "standby"]


class Peer(msgspec.Struct, frozen=True, kw_only=True):
    """Another server of a replicated store. Fields that are not known yet are empty or 0.

    Addresses are `host:port`, with `https://` before it where the port uses TLS; `address` is the
    peer port. `last_heartbeat` is in seconds since the Unix epoch. `lag_seconds` is the age of the
    oldest revision that a standby lacks, and 0 for a primary. For a disconnected standby that lacks
    something it is the time since its last heartbeat.
    """

    address: str
    node_id: str = ""
    role: Role = "none"
    connected: bool = False
    last_heartbeat: int = 0
    term: int = 0
    revision: int = 0
    lag_seconds: float = 0.0
    rest_address: str = ""
    grpc_address: str = ""
    etcd_address: str = ""
    error: str = ""


class ReplicationState(msgspec.Struct, frozen=True, kw_only=True):
    """This server and its peers.

    `lag_seconds` is the time since a standby last had all data of its primary; 0 for a primary.
    `tails` are the files with writes of this server that its new primary did not have.

    `has_copy` is false for a standby that could not take over without losing data; `missing` says
    why. `copied_at` is the time of the data that a standby has, in seconds since the Unix epoch; 0
    for a primary, and if it is not known. `conflict` says why this server and another primary
    reject each other, "" if they do not.
    """

    role: Role
    term: int
    revision: int
    primary: Peer | None = None
    peers: tuple[Peer, ...] = ()
    lag_seconds: float = 0.0
    tails: tuple[str, ...] = ()
    has_copy: bool = True
    missing: str = ""
    copied_at: int = 0
    conflict: str = ""


NOT_REPLICATED = ReplicationState(role="none", term=0, revision=0)
"""The state of a server that does not replicate."""
