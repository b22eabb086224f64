"""Writes to a store, and reads everything that a snapshot must preserve."""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING, NamedTuple

import grpc
from tests.support.pb.etcd.rpc_pb2_grpc import KVStub, LeaseStub, MaintenanceStub

from decube.pb.etcd import rpc_pb2 as pb

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

CALL_SECONDS_MAX = 20.0
EVERYTHING = {"key": b"\0", "range_end": b"\0"}


class Calls(NamedTuple):
    """The services of a server."""

    kv: KVStub
    lease: LeaseStub
    maintenance: MaintenanceStub

    def put(self, key: bytes, value: bytes, lease: int = 0) -> None:
        self.kv.Put(pb.PutRequest(key=key, value=value, lease=lease), timeout=CALL_SECONDS_MAX)

    def delete(self, **keys: bytes) -> None:
        self.kv.DeleteRange(pb.DeleteRangeRequest(**keys), timeout=CALL_SECONDS_MAX)

    def compact(self, revision: int) -> None:
        request = pb.CompactionRequest(revision=revision, physical=True)
        self.kv.Compact(request, timeout=CALL_SECONDS_MAX)

    def read(self, revision: int = 0) -> pb.RangeResponse:
        request = pb.RangeRequest(revision=revision, **EVERYTHING)
        found: pb.RangeResponse = self.kv.Range(request, timeout=CALL_SECONDS_MAX)
        return found


@contextmanager
def calling(address: str) -> Iterator[Calls]:
    """Connect to a server."""
    with grpc.insecure_channel(address) as channel:
        yield Calls(KVStub(channel), LeaseStub(channel), MaintenanceStub(channel))


class Preserved(NamedTuple):
    """What a snapshot preserves: all readable revisions, the leases and the hash."""

    revision: int
    compact_revision: int
    hash: int
    keys: dict[int, list[bytes]]
    leases: dict[int, tuple[int, list[bytes]]]


def preserved(address: str) -> Preserved:
    """Read a store."""
    with calling(address) as calls:
        hashed = calls.maintenance.HashKV(pb.HashKVRequest(), timeout=CALL_SECONDS_MAX)
        revision = hashed.header.revision
        readable = range(max(hashed.compact_revision, 1), revision + 1)
        keys = {
            at: [kv.SerializeToString(deterministic=True) for kv in calls.read(at).kvs]
            for at in readable
        }
        leases = {}
        for lease in calls.lease.LeaseLeases(pb.LeaseLeasesRequest()).leases:
            asked = pb.LeaseTimeToLiveRequest(ID=lease.ID, keys=True)
            found = calls.lease.LeaseTimeToLive(asked, timeout=CALL_SECONDS_MAX)
            leases[lease.ID] = (found.grantedTTL, sorted(found.keys))
        return Preserved(revision, hashed.compact_revision, hashed.hash, keys, leases)


def write_versions(calls: Calls) -> None:
    """Write keys with many versions, deletions, leases and values of all sizes."""
    for lease in (7, -7):
        calls.lease.LeaseGrant(pb.LeaseGrantRequest(ID=lease, TTL=9_000), timeout=CALL_SECONDS_MAX)
    calls.put(b"leased", b"1", lease=7)
    calls.put(b"leased", b"2", lease=-7)
    calls.put(b"left", b"", lease=7)
    calls.put(b"left", b"")
    for number in range(10):
        calls.put(b"often", b"%d" % number)
    for exponent in (0, 10, 12, 13, 17, 20):
        calls.put(b"large/%d" % exponent, bytes([exponent]) * (1 << exponent))
    for first in range(0, 500, 100):
        puts = [
            pb.RequestOp(request_put=pb.PutRequest(key=b"many/%05d" % number, value=b"v" * 90))
            for number in range(first, first + 100)
        ]
        calls.kv.Txn(pb.TxnRequest(success=puts), timeout=CALL_SECONDS_MAX)
    calls.delete(key=b"often")
    calls.put(b"often", b"again")
    calls.delete(key=b"many/001", range_end=b"many/003")


def compact_at_a_deletion(calls: Calls) -> None:
    """Compact exactly at a deletion, and write after it."""
    calls.put(b"deleted", b"1")
    calls.delete(key=b"deleted")
    deleted = calls.read().header.revision
    calls.put(b"after", b"1")
    calls.compact(deleted)


def delete_everything(calls: Calls) -> None:
    """Delete all keys, and compact that."""
    calls.delete(**EVERYTHING)
    calls.compact(calls.read().header.revision)


def compact_everything(calls: Calls) -> None:
    """Write, and compact all history."""
    write_again(calls)
    calls.compact(calls.read().header.revision)


def write_again(calls: Calls) -> None:
    """Write a few keys."""
    for key in (b"a", b"b", b"a"):
        calls.put(key, b"again")


STEPS: dict[str, Callable[[Calls], None]] = {
    "empty": lambda _calls: None,
    "versions": write_versions,
    "compacted at a deletion": compact_at_a_deletion,
    "compacted at the end": compact_everything,
    "all deleted": delete_everything,
    "written after that": write_again,
}
"""One after the other on one store, each followed by a snapshot."""
