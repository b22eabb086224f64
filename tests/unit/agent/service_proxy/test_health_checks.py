"""A closed health check port leaves no connection behind."""

from __future__ import annotations

import asyncio
import socket
from contextlib import suppress

import pytest
import uvloop

from decube.agent.service_proxy.desired_state import DesiredProxyState
from decube.agent.service_proxy.health_checks import HealthCheckNodePortServer
from decube.kit.net.ip_families import IPV4


async def close_port_after_connecting(iterations: int) -> None:
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = free.getsockname()
    desired = DesiredProxyState("one", IPV4)
    desired.health_ports["default", "web"] = address[1]
    server = HealthCheckNodePortServer(desired, lambda: True)
    await server.sync()
    with socket.create_connection(address) as client:
        client.settimeout(0)
        for _ in range(iterations):
            await asyncio.sleep(0)
        desired.health_ports.clear()
        await server.sync()
        async with asyncio.timeout(3):  # An idle connection ends anyway after 5 s.
            with suppress(ConnectionResetError):
                assert await asyncio.get_running_loop().sock_recv(client, 1) == b""


@pytest.mark.parametrize("iterations", range(6))
def test_a_port_closes_its_connections_at_any_stage_of_their_accept(
    iterations: int, caplog: pytest.LogCaptureFixture
) -> None:
    """They stayed open, and got responses for a Service that no longer existed."""
    uvloop.run(close_port_after_connecting(iterations))  # The agent's event loop.
    assert not caplog.records
