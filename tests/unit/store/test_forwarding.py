"""A standby reads locally, forwards other requests to its primary, or rejects them without one."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import pytest
from tests.support.store.backends import Scene, embedded, take_events

from decube.kit.errors import Closed, NotLeader, Unavailable
from decube.store.forwarding import ForwardingStore
from decube.store.remote import RemoteOptions, RemoteStore
from decube.store.types import KeyRange, Put, RangeRequest, RangeResult, Txn, TxnResult
from decube.store.wrappers import DelegatingStore

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.store.embedded import EmbeddedStore

PRIMARY = "primary.example:2379"


class Nodes:
    """Two independent stores, so that a value shows which of them was read."""

    def __init__(self, own: EmbeddedStore, primary: EmbeddedStore) -> None:
        self.own = own
        self.primary = primary
        self.connections: list[str] = []
        self.primary_address = ""
        self.store = ForwardingStore(own, self.connect, self.find_primary)

    async def find_primary(self) -> None:
        """Find the primary, if the test has set its address."""
        if self.primary_address:
            await self.store.follow(self.primary_address)

    def connect(self, address: str) -> ForwardingStore:
        """Return a connection whose end does not close the primary."""
        self.connections.append(address)
        return ForwardingStore(self.primary, self.connect, self.find_primary)


class StuckConnection(DelegatingStore):
    """A connection whose calls wait until it is closed."""

    def __init__(self, store: EmbeddedStore) -> None:
        super().__init__(store)
        self.called = asyncio.Event()
        self.closed = asyncio.Event()

    async def range(self, request: RangeRequest) -> RangeResult:
        """Wait until the connection is closed."""
        self.called.set()
        await self.closed.wait()
        raise Closed(f"the store was closed during the call {request}")

    async def txn(self, request: Txn) -> TxnResult:
        """Wait until the connection is closed."""
        self.called.set()
        await self.closed.wait()
        raise Closed(f"the store was closed during the call {request}")

    async def close(self) -> None:
        """End the waiting calls."""
        self.closed.set()


@pytest.fixture
async def nodes() -> AsyncIterator[Nodes]:
    async with embedded() as own, embedded() as primary:
        await own.txn(Txn(success=(Put(b"where", b"here"),)))
        await primary.txn(Txn(success=(Put(b"where", b"there"),)))
        yield Nodes(own, primary)


def value(result: RangeResult) -> bytes:
    return result.kvs[0].value


WHERE = RangeRequest(range=KeyRange(b"where"))
WHERE_LOCAL = RangeRequest(range=KeyRange(b"where"), serializable=True)


async def test_a_primary_forwards_nothing(nodes: Nodes) -> None:
    assert value(await nodes.store.range(WHERE)) == b"here"
    granted = await nodes.store.lease_grant(60)
    assert await nodes.own.leases() == (granted.id,)
    assert nodes.connections == []


async def test_a_standby_without_data_forwards_serializable_reads(nodes: Nodes) -> None:
    """It responded like an empty store."""
    async with embedded() as empty:
        store = ForwardingStore(empty, nodes.connect, nodes.find_primary)
        await store.follow("")
        with pytest.raises(NotLeader) as rejected:
            await store.range(WHERE_LOCAL)
        assert "local" not in str(rejected.value.details["hint"])
        await store.follow(PRIMARY)
        assert value(await store.range(WHERE_LOCAL)) == b"there"


async def test_a_standby_forwards_everything_except_serializable_reads_and_watches(
    nodes: Nodes,
) -> None:
    await nodes.store.follow(PRIMARY)
    assert value(await nodes.store.range(WHERE)) == b"there"
    assert value(await nodes.store.range(WHERE_LOCAL)) == b"here"
    written = await nodes.store.txn(Txn(success=(Put(b"where", b"written"),)))
    assert value(await nodes.primary.range(WHERE)) == b"written"
    granted = await nodes.store.lease_grant(60)
    assert await nodes.store.leases() == await nodes.primary.leases() == (granted.id,)
    assert await nodes.store.lease_keep_alive(granted.id) == 60
    assert (await nodes.store.lease_status(granted.id)).granted_ttl_s == 60
    await nodes.store.lease_revoke(granted.id)
    await nodes.store.compact(written.revision)
    own, standby = Scene(nodes.own, "embedded-memory"), Scene(nodes.store, "embedded-memory")
    standby.prefix = own.prefix
    async with standby.watch() as batches:
        await own.put("a")
        (event,) = await take_events(batches, 1)
    assert event.kv.key == own.key("a")
    assert nodes.connections == [PRIMARY]


async def test_a_standby_without_a_primary_rejects_with_the_last_address_and_reads_locally(
    nodes: Nodes,
) -> None:
    await nodes.store.follow("", "primary.example:8080")
    with pytest.raises(NotLeader, match="no primary is reachable") as rejected:
        await nodes.store.txn(Txn(success=(Put(b"x", b""),)))
    assert rejected.value.leader == "primary.example:8080"
    assert value(await nodes.store.range(WHERE_LOCAL)) == b"here"


async def test_an_unreachable_primary_is_reported_with_its_address() -> None:
    async with embedded() as own:
        store = ForwardingStore(
            own,
            lambda to: RemoteStore(RemoteOptions(endpoints=(to,), request_timeout_s=0.2)),
            Nodes(own, own).find_primary,
        )
        await store.follow("127.0.0.1:1", "primary.example:8080")
        with pytest.raises(NotLeader, match="is not reachable") as rejected:
            await store.range(WHERE)
        assert rejected.value.leader == "primary.example:8080"
        await store.close()


async def test_a_read_that_waits_when_the_primary_changes_is_rejected(
    nodes: Nodes,
) -> None:
    lost = StuckConnection(nodes.primary)
    store = ForwardingStore(nodes.own, lambda _address: lost, nodes.find_primary)
    await store.follow(PRIMARY, "primary.example:8080")
    asking = asyncio.create_task(store.range(WHERE))
    await lost.called.wait()
    await store.follow("", "primary.example:8080")
    with pytest.raises(NotLeader) as rejected:
        await asking
    assert rejected.value.leader == "primary.example:8080"


async def test_a_write_that_waits_when_the_primary_changes_may_have_executed(
    nodes: Nodes,
) -> None:
    lost = StuckConnection(nodes.primary)
    store = ForwardingStore(nodes.own, lambda _address: lost, nodes.find_primary)
    await store.follow(PRIMARY)
    writing = asyncio.create_task(store.txn(Txn(success=(Put(b"x", b""),))))
    await lost.called.wait()
    await store.follow("")
    with pytest.raises(Unavailable, match="may have executed"):
        await writing


async def test_after_its_promotion_a_server_forwards_nothing(nodes: Nodes) -> None:
    await nodes.store.follow(PRIMARY)
    await nodes.store.lead()
    assert value(await nodes.store.range(WHERE)) == b"here"
    await nodes.store.follow(PRIMARY)
    assert value(await nodes.store.range(WHERE)) == b"there"
    assert nodes.connections == [PRIMARY, PRIMARY]


async def test_a_new_primary_is_found_during_a_request(nodes: Nodes) -> None:
    await nodes.store.follow("")
    nodes.primary_address = PRIMARY
    assert value(await nodes.store.range(WHERE)) == b"there"
