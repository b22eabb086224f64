"""Member metadata: the state that each machine's manager publishes to the others by gossip.

Only a machine itself writes its metadata, and the newest version wins. It arrives with a delay, so
every decision that needs agreement compares the metadata of all machines involved. Managers of
different releases exchange these structs, so their field names are fixed.
"""

from __future__ import annotations

from datetime import datetime
from typing import Literal

import msgspec

from decube.etcd_clusters.etcd_api.messages import NO_MEMBER, MemberId

# waiting: has no data, and waits to bootstrap or join a cluster.
# spare: has no data, and the cluster already has all its members.
# starting: has data, but etcd does not respond yet.
# running: etcd responds.
# stopped: has data, but etcd cannot run; `reason` says why.
Phase = Literal["waiting", "spare", "starting", "running", "stopped"]


class InitialMember(msgspec.Struct, frozen=True, order=True):
    """An initial member of a proposed cluster, as in etcd's `--initial-cluster`."""

    name: str
    peer_url: str


class RestoreSource(msgspec.Struct, frozen=True, kw_only=True):
    """The backup from which all initial members of a new cluster restore their data."""

    backup: str
    checksum: str
    # Watchers and caches of clients notice the restore by the jump of the revision.
    raise_revision_by: int = 0


class BootstrapProposal(msgspec.Struct, frozen=True, kw_only=True):
    """A proposal to bootstrap a cluster. A machine accepts only increasing rounds."""

    round: int
    proposer: str
    members: tuple[InitialMember, ...] = msgspec.field(name="founders")
    token: str
    source: RestoreSource | None = None


class RestoreOrder(msgspec.Struct, frozen=True, kw_only=True):
    """An administrator's order to restore: one machine bootstraps again, and the others join it.

    Data of the replaced clusters is obsolete from then on, on whichever machine it reappears.
    """

    given_at: datetime
    # The machine on which the order was given, and which bootstraps the new cluster.
    machine: str
    # The id of the backup to restore, or "" to start without data.
    backup: str = ""
    # The ids of the clusters that it replaces.
    replaces: tuple[int, ...] = ()
    # The highest revision of the members that responded when it was given.
    revision: int = 0


class MemberMetadata(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The state of one machine and its etcd member, as published by gossip."""

    name: str
    peer_url: str
    client_url: str
    size: int
    phase: Phase = "waiting"
    has_data: bool = False
    reason: str = ""
    member_id: MemberId = NO_MEMBER
    cluster_id: int = 0
    # The highest round ever accepted, even if that proposal is obsolete.
    round: int = 0
    accepted: BootstrapProposal | None = None
    # Whether all initial members have accepted that proposal.
    committed: bool = False
    # The last restore order followed, and whether this machine has yet to bootstrap its cluster.
    order: RestoreOrder | None = None
    restores: bool = False
    # Whether this machine has bootstrapped that cluster, and the others have yet to join it.
    awaits_members: bool = False
    # Whether the configuration has changed since etcd was started.
    needs_restart: bool = False
    etcd_version: str = ""
    # The versions that are installed, newest first.
    installed: tuple[str, ...] = ()
    manager_version: str = ""
    # The address of the manager's HTTP API.
    api_address: str = ""
    # The etcd version whose rollout failed on this machine.
    failed_version: str = ""
    # Why the next automatic change is blocked, as seen from this machine.
    waits_for: str = ""
    # When the newest backup, and the newest verified one, were created (RFC 3339), if known here.
    last_backup: str = ""
    last_verified: str = ""
    # On the leader's machine: why backups cannot be created or verified.
    backup_problem: str = ""
    # The IP addresses of its interfaces. None if they are unknown.
    hosts: tuple[str, ...] | None = None
    # The gossip addresses from its last successful discovery, each with its aliases.
    discovered: dict[str, tuple[str, ...]] = {}
    # Until a discovery has succeeded: its `initialPeers`, each with its aliases.
    initial_peers: dict[str, tuple[str, ...]] = {}


def encode_metadata(metadata: MemberMetadata) -> bytes:
    """Encode member metadata as JSON."""
    return msgspec.json.encode(metadata)


def decode_metadata(content: bytes) -> MemberMetadata | None:
    """Decode member metadata. Return None if it is empty or this release cannot parse it."""
    try:
        return msgspec.json.decode(content, type=MemberMetadata)
    except msgspec.DecodeError:
        return None
