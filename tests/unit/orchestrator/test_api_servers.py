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


async def test_servers_of_earlier_releases_are_known_to_accept_retired_machines() -> None:
    record = b'{"info":{"name":"c","address":"","kubernetes_address":"c:1"},"is_leader":false}'
    rows = [Put(API_SERVERS_PREFIX + host + b"/1", host + b" 1") for host in (b"c", b"d")]
    rows.append(Put(b"/decube/kubernetes/servers-info/c/1", record))
    clock, servers = ManualClock(), []
    async with embedded() as store:
        await store.txn(Txn(success=tuple(rows)))
        for host in "ab":
            servers.append(PeerApiServerTracker(store, clock, lambda: False))
            servers[-1].set_own_addresses(ServerAddress(host, 1), host, "")
        tasks = [asyncio.create_task(server.run()) for server in servers]
        await wait_until_asleep(clock, 2)
        await servers[0].refresh_cached_server_list()
        await cancel_and_wait(*tasks)
    assert servers[0].servers_accepting_retired() == ["c", "d:1"]
