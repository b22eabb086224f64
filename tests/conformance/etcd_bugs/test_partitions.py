"""Bugs of etcd's members after partitions and pauses, tested on a primary and its standby."""

from __future__ import annotations

import asyncio
import os
import signal
import time
from typing import TYPE_CHECKING

import grpc
import pytest
from tests.conformance.etcd_bugs.client import ALL, Client
from tests.support.replication.replicas import Replicas
from tests.support.waiting import pause

from decube.pb.etcd import kv_pb2
from decube.pb.etcd import rpc_pb2 as pb

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.node import NodeProcess

WRITES = 30
# Longer than the shortest lease, 2 s.
PAUSE_SECONDS = 3.0


async def test_a_watch_does_not_go_back_when_the_network_of_its_member_breaks(
    tmp_path: Path,
) -> None:
    """15271: a member that caught up through a snapshot sent events to its watchers again."""
    async with Replicas(tmp_path) as two:

        def put() -> int:
            return [two["a"].put(f"key-{number % 5}") for number in range(WRITES)][-1]

        await asyncio.to_thread(put)
        await two.wait_until_equal()
        with Client(two["b"].etcd_address) as client, client.watch(**ALL) as watch:
            present = watch.created.header.revision
            for trouble in ("cut", "reset"):
                getattr(two.network("b", "a"), trouble)()
                last = await asyncio.to_thread(put)
                two.network("b", "a").heal()
                await two.wait_until_equal()
            events = await asyncio.to_thread(watch.events_through, last)
        revisions = [event.kv.mod_revision for event in events]
        assert revisions == list(range(present + 1, last + 1))


def put_with_shortest_lease(client: Client, key: bytes) -> int:
    """Return the revision of the put. On a busy machine, a lease can expire before it."""
    while True:
        requested_s = time.monotonic()
        granted = client.lease.LeaseGrant(pb.LeaseGrantRequest(TTL=2))
        try:
            return int(client.kv.Put(pb.PutRequest(key=key, lease=granted.ID)).header.revision)
        except grpc.RpcError as error:
            if error.code() != grpc.StatusCode.NOT_FOUND or time.monotonic() - requested_s < 2:
                raise


def test_a_paused_node_reads_what_it_acknowledged(node: NodeProcess) -> None:
    """20418: after a pause, a member returned old data, including a key of an expired lease.

    Here the lease expires during the pause, and a read right afterwards must return the current
    state.
    """
    node.ensure_started()
    with Client(node.etcd_address) as client, Client(node.etcd_address) as other:
        revision = put_with_shortest_lease(client, b"held")
        with other.watch(key=b"held", start_revision=revision + 1) as watch:
            pause(node.pid)
            writing = client.kv.Put.future(pb.PutRequest(key=b"waits"))
            with pytest.raises(grpc.FutureTimeoutError):
                writing.result(timeout=PAUSE_SECONDS)
            os.kill(node.pid, signal.SIGCONT)
            acknowledged = writing.result().header.revision
            state = client.everything()
            assert state.header.revision >= acknowledged > revision
            assert b"waits" in [kv.key for kv in state.kvs]
            # After the delete event, no read returns the key.
            ended = next(response for response in watch.responses() if response.events)
            assert ended.events[-1].type == kv_pb2.Event.DELETE
            assert b"held" not in [kv.key for kv in client.everything().kvs]
