"""Servers tell each other what they reserve."""

from __future__ import annotations

import asyncio

from tests.support.store.backends import embedded
from tests.support.waiting import wait_until_asleep

from decube.client.destination import ServerAddress
from decube.kit.clock import ManualClock
from decube.kit.tasks import cancel_and_wait
from decube.model.reserved_addresses import ReservedAddressFields, ReservedAddressSet, reserve_port
from decube.orchestrator.api_servers import PeerApiServerTracker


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
