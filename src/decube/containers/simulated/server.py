"""Runs a simulated container runtime on a socket."""

from __future__ import annotations

import asyncio
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

import grpc

from decube.containers.simulated.faults import Answering, Faults
from decube.containers.simulated.images import Catalogue, ImageService
from decube.containers.simulated.network import CniNetwork
from decube.containers.simulated.runtime import Machine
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
    """Without `cni`, pods have the network of the machine."""

    socket: Path
    images: Path | None = None
    faults: Path | None = None
    cni: Path | None = None


async def serve(options: SimulatedRuntimeOptions, ready: Callable[[], None]) -> None:
    """Serve until cancelled, then remove all pods. Raises `DecubeError`."""
    catalogue, ids = Catalogue(options.images), RandomIds()
    networks = None if options.cni is None else CniNetwork(options.cni)
    with tempfile.TemporaryDirectory(prefix="decube-runtime-") as name:
        directory = Path(name)
        machine = Machine(catalogue, networks, directory, SystemClock(), ids)
        streaming = StreamingServer(machine, ids)
        await streaming.start()
        server = grpc.aio.server(interceptors=(Answering(Faults(options.faults)),))
        add_RuntimeServiceServicer_to_server(RuntimeService(machine, streaming), server)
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
            await machine.close()
            options.socket.unlink(missing_ok=True)
