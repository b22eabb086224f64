"""Routes a call to the handler of its path, such as `/proto.DeCubeService/GetPod`.

This module and the parts' methods import protobuf, so `server` loads them at the first call.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.kit.errors import Unimplemented
from decube.kit.text import closest_match
from decube.model.names import quoted
from decube.serving.grpc.access import GrpcAccess
from decube.serving.grpc.errors import to_call_error
from decube.serving.grpc.health import HEALTH_SERVICE, ServingHealth
from decube.serving.grpc.reflection import Reflection
from decube.serving.grpc.service import Services, services_of

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Collection

    from decube.serving.grpc.context import CallContext, Handler
    from decube.serving.grpc.dependencies import GrpcDependencies
    from decube.serving.grpc.metrics import GrpcMetrics
    from decube.serving.open_streams import OpenStreams


class GrpcRouter:
    """The handlers of all parts, of health and of reflection. Create it in a thread."""

    def __init__(
        self,
        dependencies: GrpcDependencies,
        metrics: GrpcMetrics,
        streams: OpenStreams,
        stopping: asyncio.Event,
    ) -> None:
        access = GrpcAccess(dependencies.guard, dependencies.guarded_mode, stopping)
        services = Services(metrics, access, streams, stopping)
        calls = services_of(
            {
                name: call
                for part in dependencies.parts
                for name, call in part.grpc_methods().items()
            }
        )
        self.health = ServingHealth(dependencies.node, calls)
        self._handlers = self.health.handlers() | Reflection((*calls, HEALTH_SERVICE)).handlers()
        for name in calls:
            self._handlers |= services.handlers(name, calls[name])

    async def serve(self, path: str, context: CallContext) -> None:
        """Run the handler of a call, and end the call with OK. Raises only `CallError`."""
        try:
            await context.succeed(await self._find_handler(path)(context))
        except Exception as error:  # noqa: BLE001 - every error ends the call
            raise to_call_error(error) from None

    def _find_handler(self, path: str) -> Handler:
        if (handler := self._handlers.get(path)) is None:
            raise Unimplemented(_unknown_call_message(path, self._handlers))
        return handler


def _unknown_call_message(path: str, paths: Collection[str]) -> str:
    # Without the package first: a frequent cause is a client that was generated for another one.
    name = path.rpartition("/")[2]
    same_name = [valid_path for valid_path in paths if valid_path.endswith(f"/{name}")]
    closest = same_name[0] if same_name else closest_match(path, paths)
    hint = f"did you mean {closest}?" if closest else "reflection lists all calls"
    return f"there is no call {quoted(path)}: {hint}"
