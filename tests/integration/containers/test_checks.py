"""The checks of containers ask real servers."""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

import grpc
import pytest
from grpc_health.v1 import health, health_pb2, health_pb2_grpc
from tools.ports import free_port

from decube.agent.runtime.handlers import ProbeOrHookTarget, run_probe_or_hook

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.cri.client import ContainerRuntime

SERVICES = {
    "": health_pb2.HealthCheckResponse.SERVING,
    "orders": health_pb2.HealthCheckResponse.NOT_SERVING,
}


@pytest.fixture
async def port() -> AsyncIterator[int]:
    """Run a gRPC server that reports its health."""
    servicer = health.aio.HealthServicer()
    for name, status in SERVICES.items():
        await servicer.set(name, status)
    server = grpc.aio.server()
    health_pb2_grpc.add_HealthServicer_to_server(servicer, server)
    found = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    yield found
    await server.stop(None)


async def ask(port: int, service: str = "", timeout_s: float = 10.0) -> str:
    # A request needs no container.
    target = ProbeOrHookTarget(cast("ContainerRuntime", None), "", "127.0.0.1", {})
    return await run_probe_or_hook({"grpc": {"port": port, "service": service}}, target, timeout_s)


async def test_a_grpc_check_asks_the_health_service(port: int) -> None:
    assert await ask(port) == ""
    assert await ask(port, "orders") == "the service is not serving"
    assert await ask(port, "other") == "NOT_FOUND"


async def test_a_grpc_check_fails_without_a_server() -> None:
    assert await ask(free_port(), timeout_s=2.0)
