"""Random requests of the services Lock and Election.

Each has one name, and one key at a time: the runner omits requests that wait for another client, of
which `tests/conformance/coordination` has all orders.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.conformance.differential.requests import LEASES, Requests, Step

from decube.pb.etcd import election_pb2, lock_pb2

if TYPE_CHECKING:
    from google.protobuf.message import Message

    from decube.pb.etcd import rpc_pb2 as pb

LOCK = b"b"
ELECTION = b"d"
ENTRIES = ("Lock.Lock", "Election.Campaign")
"""Calls that can wait."""


def key_of(name: bytes, lease: int) -> bytes:
    """Return the key of a client that holds or waits."""
    return name + f"/{lease:x}".encode()


class TurnRequests(Requests):
    """Requests for a lock and an election."""

    def _range_stream(self) -> pb.RangeRequest:
        """Locks can make more than 10 keys, which etcd sorts wrongly: see etcd-differences.md."""
        request = super()._range_stream()
        request.ClearField("sort_target")
        return request

    def turn(self) -> Step:
        """Create a request."""
        kinds = (
            (5, "Lease.LeaseGrant", self._grant),
            (3, "Lock.Lock", self._lock),
            (3, "Lock.Unlock", self._unlock),
            (3, "Election.Campaign", self._campaign),
            (2, "Election.Proclaim", self._proclaim),
            (2, "Election.Leader", self._leader),
            (2, "Election.Resign", lambda: election_pb2.ResignRequest(leader=self._leader_key())),
        )
        weights = [weight for weight, *_ in kinds]
        ((_, call, make),) = self._random.choices(kinds, weights)
        request: Message = make()
        return Step(call, request)

    def _lock(self) -> lock_pb2.LockRequest:
        return lock_pb2.LockRequest(name=LOCK, lease=self._any_lease())

    def _unlock(self) -> lock_pb2.UnlockRequest:
        return lock_pb2.UnlockRequest(key=key_of(LOCK, self._random.choice(LEASES)))

    def _campaign(self) -> election_pb2.CampaignRequest:
        value = self._value()
        return election_pb2.CampaignRequest(name=ELECTION, lease=self._any_lease(), value=value)

    def _proclaim(self) -> election_pb2.ProclaimRequest:
        return election_pb2.ProclaimRequest(leader=self._leader_key(), value=self._value())

    def _leader(self) -> election_pb2.LeaderRequest:
        return election_pb2.LeaderRequest(name=ELECTION if self._chance(0.9) else b"absent")

    def _leader_key(self) -> election_pb2.LeaderKey | None:
        """Return the last leader, who may have resigned, or one that never led."""
        if self._chance(0.8):
            return self.observed.leader
        lease = self._any_lease()
        return election_pb2.LeaderKey(
            name=ELECTION, key=key_of(ELECTION, lease), rev=self.observed.revision, lease=lease
        )
