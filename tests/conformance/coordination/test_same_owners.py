"""Random clients get locks and win elections in the order of a real etcd.

Clients lock, wait, release, give up and lose their leases. After each step, the responses of all
calls that must end, and the remaining keys with their revisions, are the same.
"""

from __future__ import annotations

import random  # noqa: TID251 - of a recorded seed
import time
from typing import TYPE_CHECKING, NamedTuple

import grpc
import pytest
from tests.support.pb.etcd.election_pb2_grpc import ElectionStub
from tests.support.pb.etcd.lock_pb2_grpc import LockStub
from tests.support.pb.etcd.rpc_pb2_grpc import KVStub, LeaseStub

from decube.pb.etcd import election_pb2, lock_pb2
from decube.pb.etcd import rpc_pb2 as pb

if TYPE_CHECKING:
    from collections.abc import Callable

STEPS = 150
SECONDS_MAX = 20
CLIENTS = (1, 2, 30, -4)
NAME = b"n"
PREFIX = b"n/"
ACTIONS = ("enter", "enter", "enter", "leave", "leave", "give up", "lose the lease")


class Waiting(NamedTuple):
    """A call, and the revision that created its key."""

    call: grpc.Future
    created: int


class Side:
    """The clients of one server, which lock, or campaign in an election."""

    def __init__(self, address: str, service: str) -> None:
        channel = grpc.insecure_channel(address)
        self._kv, self._lease = KVStub(channel), LeaseStub(channel)
        self._lock, self._election = LockStub(channel), ElectionStub(channel)
        self._is_lock = service == "lock"
        self.waiting: dict[int, Waiting] = {}
        for client in CLIENTS:
            self._grant(client)

    def run(self, action: str, client: int) -> list[str]:
        """Do a step; return all responses and keys after it."""
        if action == "enter" and client not in self.waiting:
            self._enter(client)
        elif action == "leave" and client not in self.waiting:
            self._leave(client)
        elif action == "give up" and client in self.waiting and _key(client) in self._keys():
            self.waiting.pop(client).call.cancel()
            self._wait(lambda: _key(client) not in self._keys())
        elif action == "lose the lease":
            self._lease.LeaseRevoke(pb.LeaseRevokeRequest(ID=client), timeout=SECONDS_MAX)
            self._grant(client)
        return [*self._ended(), *(f"{key!r} {created}" for key, created in self._keys().items())]

    def _enter(self, client: int) -> None:
        before = self._keys()
        if self._is_lock:
            call = self._lock.Lock.future(lock_pb2.LockRequest(name=NAME, lease=client))
        else:
            value = str(len(before)).encode()
            request = election_pb2.CampaignRequest(name=NAME, lease=client, value=value)
            call = self._election.Campaign.future(request)
        self._wait(lambda: call.done() or _key(client) in self._keys())
        self.waiting[client] = Waiting(call, self._keys()[_key(client)])

    def _leave(self, client: int) -> None:
        key = _key(client)
        if self._is_lock:
            self._lock.Unlock(lock_pb2.UnlockRequest(key=key), timeout=SECONDS_MAX)
            return
        leader = election_pb2.LeaderKey(
            name=NAME, key=key, rev=self._keys().get(key, 1), lease=client
        )
        self._election.Resign(election_pb2.ResignRequest(leader=leader), timeout=SECONDS_MAX)

    def _ended(self) -> list[str]:
        """Return the responses of the calls that no older key delays."""
        responses = []
        for client, (call, created) in sorted(self.waiting.items()):
            if all(other >= created for other in self._keys().values()):
                del self.waiting[client]
                error = call.exception(timeout=SECONDS_MAX)
                responses.append(
                    f"{client}: {_shown(call.result()) if error is None else _text(error)}"
                )
        return responses

    def _keys(self) -> dict[bytes, int]:
        request = pb.RangeRequest(key=PREFIX, range_end=b"n0")
        response = self._kv.Range(request, timeout=SECONDS_MAX)
        return {kv.key: kv.create_revision for kv in response.kvs}

    def _grant(self, client: int) -> None:
        self._lease.LeaseGrant(pb.LeaseGrantRequest(ID=client, TTL=600), timeout=SECONDS_MAX)

    def _wait(self, condition: Callable[[], bool]) -> None:
        until_s = time.monotonic() + SECONDS_MAX
        while not condition():
            assert time.monotonic() < until_s


def _key(client: int) -> bytes:
    return PREFIX + f"{client:x}".encode()


def _shown(response: lock_pb2.LockResponse | election_pb2.CampaignResponse) -> str:
    for field in ("cluster_id", "member_id", "raft_term"):
        response.header.ClearField(field)
    return str(response).replace("\n", " ")


def _text(error: Exception) -> str:
    assert isinstance(error, grpc.RpcError)
    return f"{error.code()} {error.details()}"  # type: ignore[attr-defined] # of a call


@pytest.mark.parametrize("service", ["lock", "election"])
def test_clients_take_turns_in_the_same_order(
    service: str, fresh_decube: Callable[[], str], fresh_etcd: Callable[[], str]
) -> None:
    ours, real = Side(fresh_decube(), service), Side(fresh_etcd(), service)
    choose = random.Random(service)  # noqa: S311 - not for secrets
    for number in range(STEPS):
        step = choose.choice(ACTIONS), choose.choice(CLIENTS)
        expected = real.run(*step)
        assert ours.run(*step) == expected, f"{number} {step}"
        assert ours.waiting.keys() == real.waiting.keys()
