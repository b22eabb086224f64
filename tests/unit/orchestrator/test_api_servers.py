"""Servers tell each other what they reserve, and whether they lock out retired machines."""

from __future__ import annotations

import asyncio

from tests.support.store.backends import embedded
from tests.support.waiting import wait_until_asleep

from decube.client.destination import ServerAddress
from decube.kit.clock import ManualClock
from decube.kit.tasks import cancel_and_wait
from decube.model.reserved_addresses import ReservedAddressFields, ReservedAddressSet, reserve_port
from decube.model.reserved_keys import API_SERVERS_PREFIX
from decube.orchestrator.api_servers import PeerApiServerTracker
from decube.store.types import Put, Txn


async def test_each_server_knows_the_ports_and_addresses_of_all() -> None:
    clock, servers = ManualClock(), []
    async with embedded() as store:
        for number in (1, 2):
            own = ReservedAddressFields((reserve_port(8080 + number, "TCP", "REST"),))
            servers.append(PeerApiServerTracker(store, clock, lambda: False, own))
            servers[-1].set_own_addresses(ServerAddress(f"10.0.0.{number}", 6443), "", "")
        tasks = [asyncio.create_task(server.run()) for server in servers]
        await wait_until_asleep(clock, 2)
        await clock.advance(5)
        await wait_until_asleep(clock, 2)
        await cancel_and_wait(*tasks)
    first, second = (ReservedAddressSet.merge(*server.reserved_addresses()) for server in servers)
    assert first.fields == second.fields
    assert first.find("10.0.0.2", "TCP", 8082) == second.find("10.0.0.2", "TCP", 8081) == "REST"


async def test_a_server_writes_its_damaged_row_again() -> None:
    """The other servers took it for stopped until it restarted."""
    clock = ManualClock()
    async with embedded() as store:
        server, other = (PeerApiServerTracker(store, clock, lambda: False) for _ in range(2))
        server.set_own_addresses(ServerAddress("a", 1), "a", "")
        task = asyncio.create_task(server.run())
        await wait_until_asleep(clock, 1)
        await store.txn(Txn(success=(Put(API_SERVERS_PREFIX + b"a/1", b"\xff"),)))
        for _ in range(2):
            await clock.advance(5)
            await wait_until_asleep(clock, 1)
        await cancel_and_wait(task)
        await other.refresh_cached_server_list()
    assert other.all_addresses() == (ServerAddress("a", 1),)
