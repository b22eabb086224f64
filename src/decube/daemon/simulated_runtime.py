"""The process of `decube simulate runtime`: serves the simulated container runtime on a socket."""

from __future__ import annotations

import asyncio
import tempfile
from contextlib import aclosing
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from google.protobuf.message_factory import GetMessageClass

from decube.cri.simulated.faults import Faults
from decube.cri.simulated.images import ImageCatalogue, ImageService
from decube.cri.simulated.network import CniNetwork
from decube.cri.simulated.runtime import SimulatedRuntime
from decube.cri.simulated.runtime_service import RuntimeService
from decube.cri.simulated.streaming import StreamingServer
from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError, Unavailable, status_codes_for_error, system_reason
from decube.kit.grpc.status import StatusCode
from decube.kit.ids import RandomIds
from decube.pb.cri.runtime_pb2 import DESCRIPTOR
from decube.serving.grpc.context import decode_request
from decube.serving.grpc.errors import to_call_error
from decube.serving.grpc.server import serve_on_socket
from decube.serving.grpc.wire import CallError

if TYPE_CHECKING:
    from collections.abc import Callable

    from google.protobuf.descriptor import MethodDescriptor

    from decube.serving.grpc.context import CallContext

_MESSAGE_BYTES_MAX: Final = 16 << 20
"""As in containerd."""


@dataclass(frozen=True, kw_only=True)
class SimulatedRuntimeOptions:
    """The socket and input files of the runtime. Without `cni`, pods use the host network."""

    socket: Path
    images: Path | None = None
    faults: Path | None = None
    cni: Path | None = None


async def serve(options: SimulatedRuntimeOptions, ready: Callable[[], None]) -> None:
    """Serve the CRI until cancelled, then remove all sandboxes. Raises `DecubeError`."""
    catalogue, ids = ImageCatalogue(options.images), RandomIds()
    networks = None if options.cni is None else CniNetwork(options.cni)
    with tempfile.TemporaryDirectory(prefix="decube-runtime-") as name:
        directory = Path(name)
        runtime = SimulatedRuntime(catalogue, networks, directory, SystemClock(), ids)
        streaming = StreamingServer(runtime, ids)
        await streaming.start()
        services = (RuntimeService(runtime, streaming), ImageService(catalogue, directory))
        router = FaultInterceptor(services, Faults(options.faults))
        try:
            await _serve_until_cancelled(options, router, ready)
        finally:
            streaming.close()
            await runtime.close()


async def _serve_until_cancelled(
    options: SimulatedRuntimeOptions, router: FaultInterceptor, ready: Callable[[], None]
) -> None:
    try:
        listener = serve_on_socket(options.socket, router, _MESSAGE_BYTES_MAX)
    except OSError as error:
        raise Unavailable(
            f"cannot listen on {options.socket}: {system_reason(error)}",
            hint="choose another --socket",
        ) from error
    try:
        ready()
        await asyncio.Event().wait()
    finally:
        await listener.stop(0)
        options.socket.unlink(missing_ok=True)


class FaultInterceptor:
    """Passes each call of the CRI to the method with its name, unless a fault makes it fail."""

    def __init__(self, services: tuple[RuntimeService, ImageService], faults: Faults) -> None:
        self._faults = faults
        self._methods: dict[str, tuple[MethodDescriptor, Callable[..., Any]]] = {}
        for service in services:
            described = DESCRIPTOR.services_by_name[type(service).__name__]
            for method in described.methods:
                if run := getattr(service, method.name, None):
                    self._methods[f"/{described.full_name}/{method.name}"] = method, run

    async def serve(self, path: str, context: CallContext) -> None:
        """Serve one call; see `CallRouter`."""
        try:
            await self._call_method(path, context)
        except DecubeError as error:
            # Like a real runtime, it tells the client why a container failed.
            code = StatusCode[status_codes_for_error(error).grpc_code]
            raise CallError(code, error.message) from error
        except Exception as error:  # noqa: BLE001 - every error ends the call
            raise to_call_error(error) from None

    async def _call_method(self, path: str, context: CallContext) -> None:
        if path not in self._methods:
            raise CallError(StatusCode.UNIMPLEMENTED, f"the simulated runtime has no call {path}")
        method, run = self._methods[path]
        request = decode_request(
            GetMessageClass(method.input_type), await context.receive_request()
        )
        if method.server_streaming:
            async with aclosing(run(request)) as responses:
                async for response in responses:
                    await context.send(response)
            await context.succeed(None)
        else:
            await self._inject_fault(method.name)
            await context.succeed(await run(request))

    async def _inject_fault(self, name: str) -> None:
        if (fault := self._faults.next_fault(name)) is not None:
            await asyncio.sleep(fault.seconds)
            if fault.code or fault.message:
                code = StatusCode[fault.code or "UNKNOWN"]
                raise CallError(code, fault.message or f"{name} fails on request")
