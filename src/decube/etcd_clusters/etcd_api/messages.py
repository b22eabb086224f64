"""etcd's response messages, as its JSON gateway encodes them.

The gateway writes 64-bit integers as strings and bytes as base64, and omits zero values. Decode
with `strict=False`. Unknown fields are ignored, because each etcd version adds some.
"""

from __future__ import annotations

from typing import NewType

import msgspec

MemberId = NewType("MemberId", int)

NO_MEMBER = MemberId(0)


class ResponseHeader(msgspec.Struct, frozen=True, kw_only=True):
    """etcd's `ResponseHeader`: the responding member, and its revision and Raft term."""

    cluster_id: int = 0
    member_id: MemberId = NO_MEMBER
    revision: int = 0
    raft_term: int = 0


class EtcdResponse(msgspec.Struct, frozen=True, kw_only=True):
    """An etcd response of which only the header is read."""

    header: ResponseHeader = ResponseHeader()


class Member(msgspec.Struct, frozen=True, kw_only=True):
    """An entry of the member list. `name` is empty until the member has started once."""

    id: MemberId = msgspec.field(name="ID", default=NO_MEMBER)
    name: str = ""
    peer_urls: tuple[str, ...] = msgspec.field(name="peerURLs", default=())
    client_urls: tuple[str, ...] = msgspec.field(name="clientURLs", default=())
    is_learner: bool = msgspec.field(name="isLearner", default=False)


class MemberListResponse(EtcdResponse, frozen=True, kw_only=True):
    """The response to listing, promoting, updating or removing members."""

    members: tuple[Member, ...] = ()


class MemberAddResponse(MemberListResponse, frozen=True, kw_only=True):
    """The response to adding a member: the new member, and the new member list."""

    member: Member


class DowngradeInfo(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """Whether a downgrade is enabled, and its target version."""

    enabled: bool = False
    target_version: str = ""


class StatusResponse(EtcdResponse, frozen=True, kw_only=True, rename="camel"):
    """The response to etcd's `Status` RPC: a member's version, size and Raft state."""

    version: str = ""
    storage_version: str = ""
    db_size: int = 0
    db_size_in_use: int = 0
    leader: MemberId = NO_MEMBER
    raft_index: int = 0
    raft_term: int = 0
    raft_applied_index: int = 0
    is_learner: bool = False
    errors: tuple[str, ...] = ()
    downgrade_info: DowngradeInfo = DowngradeInfo()

    @property
    def is_leader(self) -> bool:
        """Whether the member that responded is the leader."""
        return self.leader == self.header.member_id


class Alarm(msgspec.Struct, frozen=True, kw_only=True):
    """An alarm that a member has raised: NOSPACE or CORRUPT."""

    member_id: MemberId = msgspec.field(name="memberID", default=NO_MEMBER)
    alarm: str = "NONE"


class AlarmResponse(EtcdResponse, frozen=True, kw_only=True):
    """The response to etcd's `Alarm` RPC."""

    alarms: tuple[Alarm, ...] = ()


class KeyValue(msgspec.Struct, frozen=True, kw_only=True):
    """An etcd key with its value and revisions."""

    key: bytes = b""
    value: bytes = b""
    create_revision: int = 0
    mod_revision: int = 0
    lease: int = 0


class RangeResponse(EtcdResponse, frozen=True, kw_only=True):
    """The response to etcd's `RangeResponse` RPC."""

    kvs: tuple[KeyValue, ...] = ()
    count: int = 0


class TxnResponse(EtcdResponse, frozen=True, kw_only=True):
    """The response to etcd's `Txn` RPC: whether its comparisons succeeded."""

    succeeded: bool = False


class LeaseGrantResponse(EtcdResponse, frozen=True, kw_only=True):
    """The id and TTL of a granted or renewed lease."""

    id: int = msgspec.field(name="ID", default=0)
    ttl: int = msgspec.field(name="TTL", default=0)


class AuthenticateResponse(EtcdResponse, frozen=True, kw_only=True):
    """The response to etcd's `Authenticate` RPC."""

    token: str = ""


class GatewayError(msgspec.Struct, frozen=True, kw_only=True):
    """An error response: a gRPC status code and a message, which etcd 3.4 repeats in `error`."""

    code: int = 2
    message: str = ""
    error: str = ""


class VersionResponse(msgspec.Struct, frozen=True, kw_only=True):
    """The response of `/version`. `storage` exists since etcd 3.6."""

    etcdserver: str = ""
    etcdcluster: str = ""
    storage: str = ""


class SnapshotChunk(msgspec.Struct, frozen=True, kw_only=True):
    """A chunk of a snapshot stream."""

    blob: bytes = b""


class SnapshotLine(msgspec.Struct, frozen=True, kw_only=True):
    """One JSON line of a snapshot stream: a chunk, or the error that ended the stream."""

    result: SnapshotChunk = SnapshotChunk()
    error: GatewayError | None = None
