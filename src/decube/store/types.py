"""The request and result types of a store, and its limits: the same for every backend.

Revisions and leases are the store's own numbers (etcd's int64). Keys and values are bytes. The Rust
core reads requests by the names of their fields, and builds results by their order (`convert/`).
"""

from __future__ import annotations

import asyncio
from enum import StrEnum
from typing import NewType

import msgspec

from decube.kit.errors import Denied, NotFound

Revision = NewType("Revision", int)
LeaseId = NewType("LeaseId", int)

NO_LEASE = LeaseId(0)
LATEST = Revision(0)

REQUEST_BYTES_MAX = 1536 * 1024
LEASE_TTL_S_MAX = 9_000_000_000
USER_REJECTED = "user_rejected"
"""The reason of an `Unavailable` when etcd no longer accepts the credentials of a server."""
QUOTA = "quota"
"""The reason of an error when the store has reached its quota: waiting does not help."""
QUOTA_HINT = (
    "delete objects or keys (`decube kv del`), or restart with a higher etcd.quota_backend_bytes: "
    "writes continue when there is room. An external etcd also needs `decube kv compact "
    "--physical`, `etcdctl defrag` and `decube kv alarm disarm`. But if `decube migrate` has moved "
    "this store, use the new one"
)
NOSPACE = "NOSPACE"
"""The alarm of a store that has reached its quota."""


class CancelledTooLate(asyncio.CancelledError):
    """The caller was cancelled too late: the operation was executed. `result` is its result."""

    def __init__(self, result: object) -> None:
        super().__init__("cancelled too late: the operation was executed")
        self.result = result


class JobsDenied(Denied):
    """The etcd port of a server without access control lets this client write no jobs."""


def format_lease_id(lease: LeaseId) -> str:
    """Format a lease ID as etcdctl does: 16 hexadecimal digits."""
    return f"{lease & (1 << 64) - 1:016x}"


def lease_not_found_error(lease: LeaseId) -> NotFound:
    """Return the error for a lease that does not exist."""
    return NotFound(f"lease {format_lease_id(lease)} does not exist or has expired")


class KeyRange(msgspec.Struct, frozen=True):
    r"""A range of keys, in etcd's notation.

    One key (`end` empty), the keys from `key` up to but not including `end`, or, with `end`
    `b"\0"`, all keys from `key` on.
    """

    key: bytes
    end: bytes = b""

    @classmethod
    def prefix(cls, prefix: bytes) -> KeyRange:
        """All keys that start with `prefix`; every key if it is empty."""
        if not prefix:
            return cls(b"\0", b"\0")
        bare = prefix.rstrip(b"\xff")
        if not bare:
            return cls(prefix, b"\0")
        return cls(prefix, bare[:-1] + bytes([bare[-1] + 1]))


class KeyValue(msgspec.Struct, frozen=True, gc=False):
    """One version of a key. In a delete event only `key` and `mod_revision` are set."""

    key: bytes
    value: bytes
    create_revision: Revision
    mod_revision: Revision
    version: int
    lease: LeaseId = NO_LEASE

    @property
    def value_size(self) -> int:
        """The length of the value. For a cached row, that is cheaper than reading the value."""
        return len(self.value)


class RangeRequest(msgspec.Struct, frozen=True, kw_only=True):
    """Reads keys at one revision (`LATEST`: the current one). `limit` 0 means no limit.

    With `serializable`, a standby or etcd member reads from its own copy, which can be older than
    a write that another one has acknowledged. With `keys_only`, values and leases are undefined.

    With `bytes_max`, the embedded store returns no more keys once their values have this size. Then
    large values after small ones do not all arrive together. Other stores have no such limit.
    """

    range: KeyRange
    limit: int = 0
    revision: Revision = LATEST
    keys_only: bool = False
    count_only: bool = False
    serializable: bool = False
    bytes_max: int = 0


class RangeResult(msgspec.Struct, frozen=True):
    """The result of a range read at `revision`. `count` ignores `limit`."""

    revision: Revision
    kvs: tuple[KeyValue, ...]
    count: int
    more: bool


class Put(msgspec.Struct, frozen=True):
    """Writes a key and attaches `lease` (`NO_LEASE` detaches)."""

    key: bytes
    value: bytes
    lease: LeaseId = NO_LEASE
    prev_kv: bool = False


class Delete(msgspec.Struct, frozen=True):
    """Deletes the keys of a range in one revision."""

    range: KeyRange
    prev_kv: bool = False


class CompareTarget(StrEnum):
    """The compared property. For an absent key it is 0, and a compare of VALUE is false."""

    VERSION = "version"
    CREATE_REVISION = "create_revision"
    MOD_REVISION = "mod_revision"
    VALUE = "value"
    LEASE = "lease"


class CompareOperator(StrEnum):
    """The relation between a key's property and the operand."""

    EQUAL = "="
    GREATER = ">"
    LESS = "<"
    NOT_EQUAL = "!="


class Compare(msgspec.Struct, frozen=True):
    """A condition for every key of a range. `operand` is bytes for VALUE, else an int."""

    range: KeyRange
    target: CompareTarget
    operator: CompareOperator
    operand: int | bytes


# Looking up an enum member takes as long as creating a compare.
_MOD_REVISION = CompareTarget.MOD_REVISION
_EQUAL = CompareOperator.EQUAL


def has_revision(key: bytes, mod_revision: int) -> Compare:
    """Return the condition that a key was last changed at a revision; 0 means that it is absent."""
    return Compare(KeyRange(key), _MOD_REVISION, _EQUAL, mod_revision)


def has_value(key: bytes, value: bytes) -> Compare:
    """Return the condition that a key exists with a value."""
    return Compare(KeyRange(key), CompareTarget.VALUE, _EQUAL, value)


def is_absent(key: bytes) -> Compare:
    """Return the condition that a key does not exist."""
    return Compare(KeyRange(key), _MOD_REVISION, _EQUAL, 0)


class Txn(msgspec.Struct, frozen=True, kw_only=True):
    """Conditions, and the operations for either outcome, evaluated atomically.

    With `beyond_quota`, the embedded store accepts it when it is full; remote stores ignore that.
    It is for the small writes without which no space could be freed, such as a finalizer's removal.
    If it `withdraws_access`, it is also repeated in the ways that a full etcd may accept.
    """

    compares: tuple[Compare, ...] = ()
    success: tuple[Operation, ...] = ()
    failure: tuple[Operation, ...] = ()
    beyond_quota: bool = False
    withdraws_access: bool = False


Operation = RangeRequest | Put | Delete | Txn


def has_put(operation: Operation) -> bool:
    """Return whether an operation is or contains a put, in either branch."""
    if isinstance(operation, Txn):
        return any(map(has_put, (*operation.success, *operation.failure)))
    return isinstance(operation, Put)


class PutResult(msgspec.Struct, frozen=True):
    """The result of a put. `previous` is set with `prev_kv` if the key existed."""

    revision: Revision
    previous: KeyValue | None = None


class DeleteResult(msgspec.Struct, frozen=True):
    """The result of a delete. `previous` has the deleted keys, in order, with `prev_kv`."""

    revision: Revision
    deleted: int
    previous: tuple[KeyValue, ...] = ()


class TxnResult(msgspec.Struct, frozen=True):
    """The result of a transaction, at the revision of its writes or else the current one."""

    revision: Revision
    succeeded: bool
    results: tuple[OperationResult, ...]


OperationResult = RangeResult | PutResult | DeleteResult | TxnResult


class WatchRequest(msgspec.Struct, frozen=True, kw_only=True):
    """Requests every change in `range` from `start_revision` on (0: from the next one on).

    With `progress`, an idle watch periodically yields a batch without events, whose revision its
    consumer can resume from. With `is_resumed`, the consumer has seen the revision before the
    start: a remote store that no longer has it went back in time, and raises `Compacted`. With
    both, a remote watch outlasts any outage, and also raises it if the cluster id has changed.
    """

    range: KeyRange
    start_revision: Revision = LATEST
    prev_kv: bool = False
    progress: bool = False
    is_resumed: bool = False


class Event(msgspec.Struct, frozen=True):
    """A watch event. A put has the new key-value, a delete only the key and revision."""

    kv: KeyValue
    deleted: bool = False
    previous: KeyValue | None = None


class WatchBatch(msgspec.Struct, frozen=True):
    """The events of whole revisions, oldest first. A batch without events reports progress.

    All events up to and including `revision` have been delivered: resume from `revision + 1`.
    """

    revision: Revision
    events: tuple[Event, ...] = ()


class LeaseGrant(msgspec.Struct, frozen=True):
    """A granted lease. `ttl_s` is at least the store's minimum."""

    id: LeaseId
    ttl_s: int


class LeaseStatus(msgspec.Struct, frozen=True):
    """The state of a lease. `keys` is empty unless it was requested."""

    id: LeaseId
    remaining_ttl_s: int
    granted_ttl_s: int
    keys: tuple[bytes, ...] = ()


class Alarm(msgspec.Struct, frozen=True):
    """A raised alarm of a member: `NOSPACE` (no writes) or `CORRUPT`."""

    member_id: int
    name: str


class StoreStatus(msgspec.Struct, frozen=True, kw_only=True):
    """Version and size. `backend` is `etcd`, or `embedded-` with the engine.

    `program` has the name of the server and its version. `version` is etcd's for a remote DeCube.
    Only a remote store sets `is_full`, while it has the alarm NOSPACE. Without
    `reports_progress`, as in old releases of etcd, `Watch.request_progress` has no effect.
    """

    backend: str
    program: str
    version: str
    revision: Revision
    db_size_bytes: int
    db_size_in_use_bytes: int
    cluster_id: int
    member_id: int
    term: int = 0
    is_full: bool = False
    reports_progress: bool = True
