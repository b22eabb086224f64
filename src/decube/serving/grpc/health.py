"""The standard `grpc.health.v1` service.

It reports NOT_SERVING when the store has stopped writing, and when the server stops. Alarms do not
count, as in etcd: reads and deletes still work while NOSPACE is raised, and load balancers would
stop them.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from decube.kit.clock import Clock, SystemClock
from decube.kit.grpc.status import StatusCode
from decube.kit.tasks import cancel_and_wait
from decube.pb.grpc.health_pb2 import HealthCheckRequest, HealthCheckResponse
from decube.serving.grpc.context import decode_request
from decube.serving.grpc.wire import CallError

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.serving.grpc.context import CallContext, Handler
    from decube.serving.node_info import NodeInfoSource

HEALTH_SERVICE: Final = "grpc.health.v1.Health"
CHECK_INTERVAL_S: Final = 1.0
_SYSTEM_CLOCK: Final = SystemClock()
_WHOLE_SERVER: Final = ""


class ServingHealth:
    """Polls the server's health every second, and publishes changes to watchers."""

    def __init__(
        self, node: NodeInfoSource, services: Iterable[str], clock: Clock = _SYSTEM_CLOCK
    ) -> None:
        self._node = node
        self._services = {_WHOLE_SERVER, *services}
        self._clock = clock
        self._polling: asyncio.Task[None] | None = None
        self._status = HealthCheckResponse.NOT_SERVING
        self._changed = asyncio.Event()
        self._is_stopped = False

    def handlers(self) -> dict[str, Handler]:
        """Return the handlers by path."""
        return {f"/{HEALTH_SERVICE}/Check": self._check, f"/{HEALTH_SERVICE}/Watch": self._watch}

    def start(self) -> None:
        """Publish the initial gRPC health status, and start polling the server's health."""
        self._publish(is_serving=not self._node.stopped())
        self._polling = asyncio.create_task(self._poll_health(), name="grpc-health")

    async def stop(self) -> None:
        """Stop polling the server's health, report NOT_SERVING, and end the watches."""
        if self._polling is not None:
            await cancel_and_wait(self._polling)
        self._status, self._is_stopped = HealthCheckResponse.NOT_SERVING, True
        self._changed.set()

    async def _poll_health(self) -> None:
        while True:
            await self._clock.sleep(CHECK_INTERVAL_S)
            self._publish(is_serving=not self._node.stopped())

    def _publish(self, *, is_serving: bool) -> None:
        status = HealthCheckResponse.SERVING if is_serving else HealthCheckResponse.NOT_SERVING
        if status != self._status:
            self._status = status
            self._changed.set()
            self._changed.clear()

    async def _check(self, context: CallContext) -> HealthCheckResponse:
        request = decode_request(HealthCheckRequest, await context.receive_request())
        if request.service not in self._services:
            raise CallError(StatusCode.NOT_FOUND, "there is no such service")
        return HealthCheckResponse(status=self._status)

    async def _watch(self, context: CallContext) -> None:
        request = decode_request(HealthCheckRequest, await context.receive_request())
        is_known, sent = request.service in self._services, None
        while True:
            status = self._status if is_known else HealthCheckResponse.SERVICE_UNKNOWN
            if status != sent:
                await context.send(HealthCheckResponse(status=status))
                sent = status
            elif self._is_stopped:
                raise CallError(StatusCode.UNAVAILABLE, "the server is stopping")
            else:
                await self._changed.wait()
