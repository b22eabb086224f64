"""The request and response bodies of a manager's API."""

from __future__ import annotations

from typing import Literal

import msgspec

Role = Literal["leader", "follower", "learner", "spare", "waiting", "unknown"]
RESTORE_REASON = "a restore is replacing the data, also what is written now"
REMOVED_REASON = "this machine was removed from the cluster: `decube join` adds it again"
REJOIN_REASON = "the data is restored, but the other machines still copy it"


class _Value(msgspec.Struct, frozen=True, kw_only=True):
    """The base of all request and response bodies."""


class MachineStatus(_Value, frozen=True, kw_only=True):
    """One machine, or a member without a manager."""

    name: str
    role: Role
    # Whether its etcd responds.
    healthy: bool
    # Why it waits, or what is wrong.
    reason: str = ""
    member_id: str = ""
    peer_url: str = ""
    client_url: str = ""
    # The address of its manager for programs (`apiAddr`), if it has one.
    api_address: str = ""
    version: str = ""
    revision: int = 0
    # The number of Raft entries that it has yet to apply, compared with the leader.
    lag: int = 0
    db_size_bytes: int = 0
    db_size_in_use_bytes: int = 0
    alarms: tuple[str, ...] = ()


class ClusterStatus(_Value, frozen=True, kw_only=True):
    """The whole cluster, as one machine sees it."""

    # The machine that built this status.
    machine: str
    cluster_id: str
    # The number of members that the cluster should have.
    size: int
    # Whether writes are possible; `reason` says why not.
    healthy: bool
    reason: str = ""
    leader: str = ""
    # The number of members that can still fail.
    tolerates: int
    paused: str = ""
    # The version that all members should run, if one was set.
    version: str = ""
    machines: tuple[MachineStatus, ...]
    # Why the next automatic change waits; empty if none is needed.
    waits_for: str = ""
    # When the newest backup was created, and the newest that passed a test restore (RFC 3339).
    last_backup: str = ""
    last_verified: str = ""
    # Why backups fail; empty while they work.
    backup_problem: str = ""
    # When a member was last removed automatically.
    last_removal: str = ""


class KnownCluster(_Value, frozen=True, kw_only=True):
    """A cluster that a server of DeCube shows."""

    # The address of the manager that was asked; empty for this server's own cluster.
    manager: str = ""
    # None if the manager does not respond; `problem` says why.
    status: ClusterStatus | None = None
    problem: str = ""


class KnownClusterList(_Value, frozen=True, kw_only=True):
    """All clusters that a server shows."""

    clusters: list[KnownCluster]


class HistoryEvent(_Value, frozen=True, kw_only=True):
    """An entry of the cluster's history: a change made by a manager or an administrator."""

    at: str
    machine: str
    action: str
    details: str = ""


class ChangePlan(_Value, frozen=True, kw_only=True):
    """The steps of a change that was applied, or with `--dry-run` only planned."""

    steps: tuple[str, ...]
    done: bool
    # The data that the change destroys, which an administrator must confirm.
    loses: str = ""


class ChangeRequest(_Value, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A request to change the cluster. With `dry_run` it is only validated and planned."""

    dry_run: bool = False


class PauseRequest(ChangeRequest, frozen=True, kw_only=True):
    """A request to pause or resume automatic changes. `by` is the user's name."""

    by: str = ""


class SwitchoverRequest(ChangeRequest, frozen=True, kw_only=True):
    """A request to transfer leadership to a member, by default the most up-to-date one."""

    to: str = ""


class ReplaceRequest(ChangeRequest, frozen=True, kw_only=True):
    """A request to remove a member, so that its machine or a spare rejoins without data."""

    member: str


class ResizeRequest(ChangeRequest, frozen=True, kw_only=True):
    """A request to change the number of members."""

    size: int


class UpgradeRequest(ChangeRequest, frozen=True, kw_only=True):
    """A request for a rolling upgrade or downgrade of etcd."""

    version: str


class RestoreRequest(ChangeRequest, frozen=True, kw_only=True):
    """A request to bootstrap the cluster again: from a backup, by default the newest, or empty."""

    snapshot: str = ""
    empty: bool = False
    replace_data: bool = False
