"""Random operations with crashes between them: DeCube and etcd recover the same state.

A lease may have less time left than before the crash, never more than granted. (A real etcd
restarts the time of leases at each start, unless an alpha feature saves it every five minutes.)
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import grpc
import pytest
from tests.conformance.differential.requests import LEASES, Requests
from tests.conformance.differential.run import compare, random_steps, read
from tests.support.node import EtcdProcess, NodeProcess
from tests.support.pb.etcd.rpc_pb2_grpc import LeaseStub

from decube.pb.etcd import rpc_pb2 as pb

if TYPE_CHECKING:
    from pathlib import Path

STEPS = 120
CRASHES = 1
CALL_SECONDS_MAX = 30.0

# Leases, their keys and the hash of the history, which the random steps rarely read.
LOOK = read(
    "\n".join(
        ["Maintenance.HashKV", "Lease.LeaseLeases", 'KV.Range key: "\\000" range_end: "\\000"']
        + [f"Lease.LeaseTimeToLive ID: {lease} keys: true" for lease in LEASES]
    )
)


def check_time_left(address: str) -> None:
    with grpc.insecure_channel(address) as channel:
        stub = LeaseStub(channel)
        for lease in LEASES:
            request = pb.LeaseTimeToLiveRequest(ID=lease)
            lease_status = stub.LeaseTimeToLive(request, timeout=CALL_SECONDS_MAX)
            assert -1 <= lease_status.TTL <= max(lease_status.grantedTTL, -1), lease_status


@pytest.mark.parametrize(
    "seed", [1, *(pytest.param(n, marks=pytest.mark.slow) for n in range(2, 40))]
)
def test_state_and_responses_are_the_same_after_a_crash(
    seed: int, node: NodeProcess, tmp_path: Path
) -> None:
    real = EtcdProcess(tmp_path)
    requests = Requests(seed)
    addresses = (node.etcd_address, real.etcd_address)
    try:
        for _ in range(1 + CRASHES):
            node.ensure_started()
            real.ensure_started()
            for steps in (LOOK, random_steps(requests, STEPS), LOOK):
                difference = compare(addresses, steps, requests)
                assert difference is None, difference
            check_time_left(node.etcd_address)
            node.kill()
            real.kill()
    finally:
        real.kill()
