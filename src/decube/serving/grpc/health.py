"""The standard `grpc.health.v1` service.

It reports NOT_SERVING when the store has stopped writing, and when the server stops. Alarms do not
count, as in etcd: reads and deletes still work while NOSPACE is raised, and load balancers would
stop them.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from grpc_health.v1 import health, health_pb2, health_pb2_grpc

from decube.kit.clock import Clock, SystemClock
from decube.kit.tasks import cancel_and_wait

if TYPE_CHECKING:
    from collections.abc import Sequence

    import grpc

    from decube.serving.node_info import NodeInfoSource

CHECK_INTERVAL_S: Final = 1.0
_SYSTEM_CLOCK: Final = SystemClock()
_SERVING: Final = health_pb2.HealthCheckResponse.SERVING
_NOT_SERVING: Final = health_pb2.HealthCheckResponse.NOT_SERVING


class ServingHealth:
    """Polls the server's health every second, and publishes changes to watchers."""

    def __init__(
        self, node: NodeInfoSource, services: Sequence[str], clock: Clock = _SYSTEM_CLOCK
    ) -> None:
        self._node = node
        self._services = services
        self._clock = clock
        self._servicer = health.aio.HealthServicer()
        self._polling: asyncio.Task[None] | None = None
        self._reported: bool | None = None

    def add_to(self, server: grpc.aio.Server) -> None:
        """Add the service to a server."""
        health_pb2_grpc.add_HealthServicer_to_server(self._servicer, server)

    async def start(self) -> None:
        """Publish the initial gRPC health status, and start polling the server's health."""
        await self._publish_health()
        self._polling = asyncio.create_task(self._poll_health(), name="grpc-health")

    async def stop(self) -> None:
        """Stop polling the server's health, and report NOT_SERVING."""
        if self._polling is not None:
            await cancel_and_wait(self._polling)
        await self._servicer.enter_graceful_shutdown()

    async def _poll_health(self) -> None:
        while True:
            await self._clock.sleep(CHECK_INTERVAL_S)
            await self._publish_health()

    async def _publish_health(self) -> None:
        is_serving = not self._node.stopped()
        if is_serving == self._reported:
            return
        self._reported = is_serving
        for service in self._services:
            await self._servicer.set(service, _SERVING if is_serving else _NOT_SERVING)
