"""Servers forward renewals of node Leases in batches, and store them whenever they cannot."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import pytest
from tests.support.store.backends import embedded
from tests.support.waiting import WAIT_S_MAX, wait_until_asleep

from decube.client.destination import ServerAddress
from decube.kit.clock import ManualClock
from decube.kit.errors import DecubeError
from decube.kit.ids import SequentialIds
from decube.kit.tasks import cancel_and_wait
from decube.kube.errors import StatusError
from decube.kube.kinds import LEASES, NAMESPACES
from decube.kube.namespaces import NODE_LEASE_NAMESPACE
from decube.orchestrator import api_servers, renewal_forwarding
from decube.orchestrator.api_servers import PeerApiServerTracker
from decube.orchestrator.renewal_forwarding import LeaseRenewalForwarder
from decube.registry.options import WriteOptions
from decube.registry.service import Registry
from decube.registry.storage.node_leases import NodeLeaseStore
from decube.store.types import KeyRange, Put, RangeRequest, Txn
from decube.store.wrappers import QuotaCheckedStore

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.kube.metadata import Object
    from decube.store.protocol import Store
    from decube.store.types import KeyValue

NODES = ("n1", "n2", "n3")
KUBELET = WriteOptions(manager="kubelet")
BATCHES = b"/decube/kubernetes/lease-renewals/"
ADDRESSES = b"/decube/kubernetes/servers/"


def timestamp(second: int) -> str:
    return f"2026-01-01T00:00:{second:02}.000000Z"


class Server:
    """The parts of a server that handle node Leases."""

    def __init__(self, shared: Store, clock: ManualClock, port: int) -> None:
        self.is_leader = self.is_full = False
        store = QuotaCheckedStore(shared, lambda: self.is_full)
        self.leases = NodeLeaseStore(store, clock, lambda: self.is_leader)
        self.registry = Registry(self.leases, clock, SequentialIds(), self.leases)
        self.discovery = PeerApiServerTracker(store, clock, lambda: self.is_leader)
        self.discovery.set_own_addresses(ServerAddress("127.0.0.1", port), str(port), "")
        forwarder = LeaseRenewalForwarder(store, self.leases, self.discovery, clock)
        runs = (forwarder.run_receiver, forwarder.run_sender, self.discovery.run)
        self.tasks = [asyncio.create_task(run()) for run in runs]

    async def renew(self, second: int, node: str = "n1") -> str:
        """Renew a node's Lease, and return its `resourceVersion`."""

        def change(lease: Object) -> Object:
            return {**lease, "spec": {"renewTime": timestamp(second)}}

        lease = await self.registry.update(LEASES, (NODE_LEASE_NAMESPACE, node), change, KUBELET)
        return lease["metadata"]["resourceVersion"]

    async def shows(self, second: int, node: str = "n1") -> bool:
        lease = await self.registry.get(LEASES, NODE_LEASE_NAMESPACE, node)
        return lease["spec"]["renewTime"] == timestamp(second)

    async def wait_until_shown(self, second: int, node: str = "n1") -> None:
        async with asyncio.timeout(WAIT_S_MAX):
            while not await self.shows(second, node):  # noqa: ASYNC110
                await asyncio.sleep(0)


class Cluster:
    """A leader and a follower on one store."""

    def __init__(self, store: Store) -> None:
        self.store = store
        self.clock = ManualClock()
        self.servers: list[Server] = []
        self.leader, self.follower = self.start(port=1), self.start(port=2)
        self.leader.is_leader = True

    def start(self, port: int) -> Server:
        self.servers.append(Server(self.store, self.clock, port))
        return self.servers[-1]

    async def advance(self, seconds: int) -> None:
        """Let time pass, and let each server's sender and discovery finish every round."""
        for _ in range(seconds):
            await wait_until_asleep(self.clock, 2 * len(self.servers))
            await self.clock.advance(1)
        await wait_until_asleep(self.clock, 2 * len(self.servers))

    async def stored_of_four_renewals(self, server: Server) -> int:
        """Renew a Lease at a kubelet's pace, and return how often it was stored."""
        versions = set()
        for second in range(1, 6):
            await self.advance(10)
            versions.add(await server.renew(second))
        return len(versions) - 1

    async def rows(self, prefix: bytes) -> tuple[KeyValue, ...]:
        return (await self.store.range(RangeRequest(range=KeyRange.prefix(prefix)))).kvs

    async def revision(self) -> int:
        return (await self.store.status()).revision

    async def wait_until_received(self, server: Server) -> None:
        """Wait until a server has seen all batches so far, by sending another one."""
        await self.follower.renew(59, "n3")
        await self.advance(2)
        await server.wait_until_shown(59, "n3")


@pytest.fixture
async def cluster(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Cluster]:
    # The store's leases expire in real time.
    monkeypatch.setattr(api_servers, "_TTL_S", 3600)
    async with embedded() as store:
        created = Cluster(store)
        registry = created.leader.registry
        await registry.create(NAMESPACES, {"metadata": {"name": NODE_LEASE_NAMESPACE}}, KUBELET)
        for node in NODES:
            metadata = {"name": node, "namespace": NODE_LEASE_NAMESPACE}
            lease = {"metadata": metadata, "spec": {"renewTime": timestamp(0)}}
            await registry.create(LEASES, lease, KUBELET)
        await created.advance(10)
        yield created
        await cancel_and_wait(*(task for server in created.servers for task in server.tasks))


async def test_a_follower_forwards_many_renewals_with_one_write(cluster: Cluster) -> None:
    before = await cluster.revision()
    for second in range(1, 5):
        for node in NODES:
            await cluster.follower.renew(second, node)
        await cluster.advance(2)
        await cluster.leader.wait_until_shown(second, NODES[-1])
        for node in NODES:
            heartbeat_s = cluster.leader.leases.last_node_heartbeat_time_s(node)
            assert heartbeat_s == cluster.clock.monotonic_s()
        await cluster.advance(8)
    assert await cluster.revision() - before == 4


async def test_a_follower_shows_the_renewals_of_the_leader(cluster: Cluster) -> None:
    await cluster.leader.renew(1)
    await cluster.advance(2)
    await cluster.follower.wait_until_shown(1)


async def test_a_large_batch_is_split(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(renewal_forwarding, "_BATCH_RENEWALS_MAX", 2)
    before = await cluster.revision()
    for node in NODES:
        await cluster.follower.renew(1, node)
    await cluster.advance(2)
    for node in NODES:
        await cluster.leader.wait_until_shown(1, node)
    assert await cluster.revision() - before == 2


async def test_the_batch_ends_with_its_server_and_a_single_server_sends_none(
    cluster: Cluster,
) -> None:
    await cluster.wait_until_received(cluster.leader)
    await cancel_and_wait(*cluster.servers.pop().tasks)
    await cluster.store.lease_revoke(cluster.follower.discovery.lease)
    assert await cluster.stored_of_four_renewals(cluster.leader) == 0
    assert not await cluster.rows(BATCHES)


@pytest.mark.parametrize("port", [3, 1], ids=["added", "in the place of a new one"])
async def test_renewals_are_stored_while_a_server_has_no_record(
    cluster: Cluster, port: int
) -> None:
    lease = (await cluster.store.lease_grant(3600)).id
    address = Put(ADDRESSES + b"127.0.0.1/%d" % port, b"127.0.0.1 %d" % port, lease)
    await cluster.store.txn(Txn(success=(address,)))
    assert await cluster.stored_of_four_renewals(cluster.follower) == 2
    assert not await cluster.rows(BATCHES)
    await cluster.store.lease_revoke(lease)
    assert await cluster.stored_of_four_renewals(cluster.follower) == 0


async def test_a_custom_object_is_not_taken_for_a_server(cluster: Cluster) -> None:
    """The keys of its API group sort between the records and the addresses of the servers."""
    custom = Put(b"/decube/kubernetes/servers.example.com/racks/a", b"{}")
    await cluster.store.txn(Txn(success=(custom,)))
    assert await cluster.stored_of_four_renewals(cluster.follower) == 0


async def test_renewals_are_stored_until_there_is_a_new_leader(cluster: Cluster) -> None:
    cluster.leader.is_leader = False
    await cluster.advance(10)
    assert await cluster.stored_of_four_renewals(cluster.follower) == 2
    cluster.follower.is_leader = True
    assert await cluster.stored_of_four_renewals(cluster.leader) == 0
    await cluster.advance(2)
    await cluster.follower.wait_until_shown(5)


async def test_a_node_gets_the_error_of_a_follower_that_cannot_write(cluster: Cluster) -> None:
    cluster.follower.is_full = True
    await cluster.follower.renew(1)
    for second in (2, 3):
        await cluster.advance(10)
        with pytest.raises((StatusError, DecubeError), match="space exceeded"):
            await cluster.follower.renew(second)
    cluster.follower.is_full = False
    await cluster.wait_until_received(cluster.leader)
    assert cluster.leader.leases.last_node_heartbeat_time_s("n1") == 0, "too old to be forwarded"


async def test_a_batch_from_before_the_start_is_no_heartbeat(cluster: Cluster) -> None:
    await cluster.follower.renew(1)
    await cluster.advance(2)
    late = cluster.start(port=3)
    await cluster.advance(5)
    await cluster.wait_until_received(late)
    assert late.leases.last_node_heartbeat_time_s("n1") == 0


async def test_repeated_and_damaged_batches_are_no_heartbeats(cluster: Cluster) -> None:
    await cluster.follower.renew(1)
    await cluster.advance(2)
    await cluster.leader.wait_until_shown(1)
    heartbeat_s = cluster.clock.monotonic_s()
    await cluster.advance(10)
    (batch,) = await cluster.rows(BATCHES)
    for value in (batch.value, b"\xff", batch.value.replace(b"Z", b'Z\\"')):
        await cluster.store.txn(Txn(success=(Put(batch.key, value),)))
    await cluster.wait_until_received(cluster.leader)
    assert cluster.leader.leases.last_node_heartbeat_time_s("n1") == heartbeat_s


async def test_an_overtaken_renewal_does_not_replace_the_later_one(cluster: Cluster) -> None:
    await cluster.follower.renew(1)
    await cluster.leader.renew(2)
    await cluster.wait_until_received(cluster.leader)
    assert await cluster.leader.shows(2)


async def test_a_node_whose_clock_was_set_back_stays_alive(cluster: Cluster) -> None:
    for second in (30, 1):
        await cluster.follower.renew(second)
        await cluster.advance(2)
        await cluster.leader.wait_until_shown(second)
        await cluster.advance(8)
