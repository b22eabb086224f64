"""The proxy reports its own health and mode on kube-proxy's ports."""

from __future__ import annotations

import asyncio
import json
from contextlib import closing
from typing import TYPE_CHECKING

import pytest
from tests.support.network.loopback_only import LoopbackOnly
from tests.support.orchestrator.services import changes, endpoint, service, slice_of

from decube.agent.service_proxy.desired_state import DesiredProxyState
from decube.agent.service_proxy.health_checks import HealthCheckNodePortServer
from decube.agent.service_proxy.proxy_health import ProxyHealthServer
from decube.kit.clock import SystemClock
from decube.kit.net.ip_families import IPV4

if TYPE_CHECKING:
    from collections.abc import AsyncIterator


@pytest.fixture
async def health() -> AsyncIterator[ProxyHealthServer]:
    server = ProxyHealthServer("one", [IPV4], "nftables", SystemClock())
    with closing(LoopbackOnly()) as network, network.entered(), closing(server):
        await server.listen()
        assert not server.errors_by_port
        yield server


async def get(port: int, path: str) -> tuple[int, bytes]:
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    with closing(writer):
        writer.write(f"GET {path} HTTP/1.1\r\nhost: node\r\nconnection: close\r\n\r\n".encode())
        head, _, body = (await reader.read()).partition(b"\r\n\r\n")
    return int(head.split()[1]), body


async def test_livez_follows_the_rules_but_not_the_node(health: ProxyHealthServer) -> None:
    assert (await get(10256, "/livez"))[0] == 503
    health.record_sync_result(IPV4, has_succeeded=True)
    health.update_node([(("", "one"), None)])
    status, body = await get(10256, "/livez")
    assert (status, json.loads(body)["healthy"]) == (200, True)
    assert (await get(10256, "/healthz"))[0] == 503
    health.record_sync_result(IPV4, has_succeeded=False)
    assert (await get(10256, "/livez"))[0] == 503


@pytest.mark.usefixtures("health")
async def test_proxy_mode_names_the_mode() -> None:
    assert await get(10249, "/proxyMode") == (200, b"nftables")


async def test_a_health_check_node_port_fails_with_the_rules(health: ProxyHealthServer) -> None:
    """It attracted traffic for an endpoint that the rules did not have."""
    desired = DesiredProxyState("one")
    desired.update_services(changes(service(healthCheckNodePort=30000)))
    desired.update_endpoint_slices(changes(slice_of("web", endpoint("10.244.1.2", "one"))))
    with closing(HealthCheckNodePortServer(desired, health.is_healthy)) as server:
        await server.sync()
        for has_succeeded, status in ((True, 200), (False, 503)):
            health.record_sync_result(IPV4, has_succeeded=has_succeeded)
            assert (await get(30000, "/healthz"))[0] == status
