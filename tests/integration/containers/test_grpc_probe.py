"""A gRPC probe, with grpcio as the container's server."""

from __future__ import annotations

import grpc
import pytest
from grpc_health.v1.health_pb2 import HealthCheckResponse

from decube.agent.runtime.handlers import ProbeOrHookTarget, run_probe_or_hook

SERVING = HealthCheckResponse(status=HealthCheckResponse.SERVING).SerializeToString()


@pytest.mark.parametrize(("repeats", "is_too_large"), [(1, False), (3 << 20, True)])
async def test_a_probe_limits_the_size_of_its_response(repeats: int, *, is_too_large: bool) -> None:
    """Without a limit, a container could make the agent buffer gigabytes."""

    async def check(*_: object) -> bytes:
        return SERVING * repeats  # Protobuf merges the repetitions.

    methods = {"Check": grpc.unary_unary_rpc_method_handler(check)}
    service = grpc.method_handlers_generic_handler("grpc.health.v1.Health", methods)
    server = grpc.aio.server(handlers=[service])
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    try:
        target = ProbeOrHookTarget(None, "", "127.0.0.1", {"name": "web"})
        failure = await run_probe_or_hook({"grpc": {"port": port}}, target, 30)
    finally:
        await server.stop(None)
    assert "too large" in failure if is_too_large else not failure
