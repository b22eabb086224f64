"""Runs a simulated container runtime on a socket."""

from __future__ import annotations

import asyncio
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

import grpc

from decube.containers.simulated.faults import FaultInterceptor, Faults
from decube.containers.simulated.images import ImageCatalogue, ImageService
from decube.containers.simulated.network import CniNetwork
from decube.containers.simulated.runtime import SimulatedRuntime
from decube.containers.simulated.runtime_service import RuntimeService
from decube.containers.simulated.streaming import StreamingServer
from decube.kit.clock import SystemClock
from decube.kit.ids import RandomIds
from decube.pb.cri.runtime_pb2_grpc import (
    add_ImageServiceServicer_to_server,
    add_RuntimeServiceServicer_to_server,
)

if TYPE_CHECKING:
    from collections.abc import Callable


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
        server = grpc.aio.server(interceptors=(FaultInterceptor(Faults(options.faults)),))
        add_RuntimeServiceServicer_to_server(RuntimeService(runtime, streaming), server)
        add_ImageServiceServicer_to_server(ImageService(catalogue, directory), server)
        options.socket.unlink(missing_ok=True)
        server.add_insecure_port(f"unix://{options.socket.absolute()}")
        await server.start()
        ready()
        try:
            await asyncio.Event().wait()
        finally:
            await server.stop(None)
            streaming.close()
            await runtime.close()
            options.socket.unlink(missing_ok=True)
