"""A continuous load of all kinds of requests.

The load uses a fixed set of keys, ends its leases and closes its connections. So the resources of
the server must not grow over time. The server may be restarted during the load: calls wait until it
is ready again.
"""

from __future__ import annotations

import asyncio
import itertools
import time
from http import HTTPStatus
from typing import TYPE_CHECKING

import grpc
import httpx2
from tests.support.pb.etcd import rpc_pb2_grpc

from decube.pb.etcd import rpc_pb2

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from tests.support.node import NodeProcess

KEYS = 2_000
PREFIX = b"soak/"
PREFIX_END = b"soak0"
VALUE_BYTES_MAX = 4096
CALL_SECONDS_MAX = 60.0
# Longer than a restart, so that the lease of an interrupted step still exists.
LEASE_TTL_S = 15
# Without this option, channels to one address share a connection.
OWN_CONNECTION = [("grpc.use_local_subchannel_pool", 1)]
# Status of calls that a restart interrupts; `wait_for_ready` covers calls that begin during it.
# INTERNAL is the status in grpc.aio of a write to a stream that has just ended.
INTERRUPTED = {grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.CANCELLED, grpc.StatusCode.INTERNAL}


class MixedLoad:
    """Clients of each kind. Each begins a step every `pause_s`, or when the last one ends.

    With a fixed pause between steps instead, the load would depend on the speed of the machine.
    """

    def __init__(self, node: NodeProcess, *, pause_s: float, tidy: bool = True) -> None:
        self.node = node
        self.pause_s = pause_s
        # False keeps connections and leases open, so that the server's resources grow.
        self.tidy = tidy
        self.steps = 0
        self.interrupted: list[str] = []
        self._leaked: list[object] = []

    async def run(self) -> None:
        """Load the server until cancelled."""
        base = f"http://{self.node.rest_address}"
        no_keepalive = httpx2.Limits(max_keepalive_connections=0)
        async with (
            httpx2.AsyncClient(
                base_url=base, timeout=CALL_SECONDS_MAX, limits=no_keepalive
            ) as client,
            asyncio.TaskGroup() as tasks,
        ):

            async def pod(step: int, _channel: grpc.aio.Channel) -> None:
                await self.pod(step, client)

            for kind in (self.write, self.transact, self.read, self.watch, self.lease, pod):
                tasks.create_task(self.forever(kind), name=kind.__name__)

    async def forever(self, kind: Callable[[int, grpc.aio.Channel], Awaitable[None]]) -> None:
        async with grpc.aio.insecure_channel(self.node.etcd_address) as channel:
            due = time.monotonic()
            for step in itertools.count():
                due = max(due + self.pause_s, time.monotonic())
                try:
                    await kind(step, channel)
                except grpc.aio.AioRpcError as error:
                    if error.code() not in INTERRUPTED:
                        raise
                    self.interrupted.append(f"{kind.__name__} {step}: {error.details()}")
                except httpx2.HTTPError as error:
                    self.interrupted.append(f"{kind.__name__} {step}: {error!r}")
                self.steps += 1
                await asyncio.sleep(due - time.monotonic())

    async def write(self, step: int, channel: grpc.aio.Channel) -> None:
        """Overwrite a key and delete another one."""
        kv = rpc_pb2_grpc.KVStub(channel)
        value = bytes([step % 251]) * (step * 61 % VALUE_BYTES_MAX)
        put = rpc_pb2.PutRequest(key=key(step), value=value)
        await kv.Put(put, timeout=CALL_SECONDS_MAX, wait_for_ready=True)
        deleted = rpc_pb2.DeleteRangeRequest(key=key(step + KEYS // 2))
        await kv.DeleteRange(deleted, timeout=CALL_SECONDS_MAX, wait_for_ready=True)

    async def transact(self, step: int, channel: grpc.aio.Channel) -> None:
        """Update a key like Kubernetes: read it, then compare and put."""
        kv = rpc_pb2_grpc.KVStub(channel)
        target = key(step * 7)
        read = rpc_pb2.RangeRequest(key=target)
        found = await kv.Range(read, timeout=CALL_SECONDS_MAX, wait_for_ready=True)
        revision = found.kvs[0].mod_revision if found.kvs else 0
        put = rpc_pb2.RequestOp(request_put=rpc_pb2.PutRequest(key=target, value=b"t" * 500))
        compare = rpc_pb2.Compare(
            key=target, target=rpc_pb2.Compare.MOD, result=rpc_pb2.Compare.EQUAL
        )
        compare.mod_revision = revision
        request = rpc_pb2.TxnRequest(compare=[compare], success=[put])
        await kv.Txn(request, timeout=CALL_SECONDS_MAX, wait_for_ready=True)

    async def read(self, step: int, channel: grpc.aio.Channel) -> None:
        """Read a page."""
        page = rpc_pb2.RangeRequest(key=key(step), range_end=PREFIX_END, limit=100)
        await rpc_pb2_grpc.KVStub(channel).Range(
            page, timeout=CALL_SECONDS_MAX, wait_for_ready=True
        )

    async def watch(self, step: int, _channel: grpc.aio.Channel) -> None:
        """Watch all keys on a new connection until the next event."""
        channel = grpc.aio.insecure_channel(self.node.etcd_address, OWN_CONNECTION)
        call = rpc_pb2_grpc.WatchStub(channel).Watch(wait_for_ready=True)
        create = rpc_pb2.WatchCreateRequest(key=PREFIX, range_end=PREFIX_END, prev_kv=True)
        await call.write(rpc_pb2.WatchRequest(create_request=create))
        events = 0
        while not events:
            events = len((await call.read()).events)
        if self.tidy:
            call.cancel()
            await channel.close()
        else:
            self._leaked.append((step, channel, call))

    async def lease(self, step: int, channel: grpc.aio.Channel) -> None:
        """Grant a lease with a key, renew it once, and revoke it or let it expire."""
        stub = rpc_pb2_grpc.LeaseStub(channel)
        request = rpc_pb2.LeaseGrantRequest(TTL=LEASE_TTL_S if self.tidy else 100_000)
        granted = await stub.LeaseGrant(request, timeout=CALL_SECONDS_MAX, wait_for_ready=True)
        name = key(step) if self.tidy else b"left/%d" % step
        put = rpc_pb2.PutRequest(key=b"lease/" + name, value=b"l" * 50_000, lease=granted.ID)
        await rpc_pb2_grpc.KVStub(channel).Put(put, timeout=CALL_SECONDS_MAX, wait_for_ready=True)
        renewals = stub.LeaseKeepAlive(timeout=CALL_SECONDS_MAX)
        await renewals.write(rpc_pb2.LeaseKeepAliveRequest(ID=granted.ID))
        await renewals.read()
        renewals.cancel()
        if self.tidy and step % 2:
            await stub.LeaseRevoke(
                rpc_pb2.LeaseRevokeRequest(ID=granted.ID), timeout=CALL_SECONDS_MAX
            )

    async def pod(self, step: int, client: httpx2.AsyncClient) -> None:
        """Create, read and delete a pod over REST, with a new connection for each request."""
        name = f"soak-{step}"
        made = await client.post("/api/v1/pods", json={"name": name})
        # The pod of an interrupted step may still exist.
        if made.is_success or made.status_code == HTTPStatus.CONFLICT:
            (await client.get(f"/api/v1/pods/{name}")).raise_for_status()
            (await client.delete(f"/api/v1/pods/{name}")).raise_for_status()
        else:
            made.raise_for_status()


def key(number: int) -> bytes:
    return PREFIX + b"%06d" % (number % KEYS)
