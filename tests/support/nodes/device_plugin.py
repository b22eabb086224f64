"""A device plugin in the test's process, on grpcio, with all optional calls and faults on demand.

Its devices are `/dev/zero` under other names. Kubernetes' sample plugin has neither health changes
nor the optional calls.
"""

# ruff: noqa: N802, ARG002 - the methods of the protocol
from __future__ import annotations

import queue
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Final

import grpc
from tests.support.pb.devices import plugin_pb2_grpc as stubs

from decube.pb.devices import plugin_pb2 as pb

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

RESOURCE: Final = "example.com/card"


class CardPlugin(stubs.DevicePluginServicer):
    """Offers the devices a, b and c, and prefers the last ones."""

    def __init__(self, kubelet: Path) -> None:
        self.directory = kubelet / "device-plugins"
        self.health = dict.fromkeys("abc", "Healthy")
        self.pre_started: list[list[str]] = []
        self.allocate_error = ""
        self.cdi_names: list[str] = []
        self._changes: queue.SimpleQueue[bool] = queue.SimpleQueue()
        self._server: grpc.Server | None = None

    def start(self) -> None:
        """Listen, and register with the agent."""
        self._changes = queue.SimpleQueue()
        self._server = grpc.server(ThreadPoolExecutor(4))
        stubs.add_DevicePluginServicer_to_server(self, self._server)
        self._server.add_insecure_port(f"unix:{self.directory}/card.sock")
        self._server.start()
        self.register()

    def register(self, **fields: str) -> None:
        """Call `Register`. Raises `grpc.RpcError`."""
        usual = {"version": "v1beta1", "endpoint": "card.sock", "resource_name": RESOURCE}
        with grpc.insecure_channel(f"unix:{self.directory}/kubelet.sock") as channel:
            request = pb.RegisterRequest(**usual | fields)
            stubs.RegistrationStub(channel).Register(request, timeout=60, wait_for_ready=True)

    def stop(self) -> None:
        """Close all connections."""
        if self._server is not None:
            self._server.stop(0).wait()
            self._changes.put(item=False)
            self._server = None

    def set_health(self, device: str, health: str) -> None:
        """Change the health of a device, and tell the agent."""
        self.health[device] = health
        self._changes.put(item=True)

    def GetDevicePluginOptions(self, request: pb.Empty, context: object) -> pb.DevicePluginOptions:
        return pb.DevicePluginOptions(
            pre_start_required=True, get_preferred_allocation_available=True
        )

    def ListAndWatch(self, request: pb.Empty, context: object) -> Iterator[pb.ListAndWatchResponse]:
        changes, is_running = self._changes, True
        while is_running:
            devices = [pb.Device(id=name, health=health) for name, health in self.health.items()]
            yield pb.ListAndWatchResponse(devices=devices)
            is_running = changes.get()

    def GetPreferredAllocation(
        self, request: pb.PreferredAllocationRequest, context: object
    ) -> pb.PreferredAllocationResponse:
        # More than was asked for, and also those that other pods have.
        response = pb.PreferredAllocationResponse()
        response.container_responses.add(device_ids=sorted(self.health, reverse=True))
        return response

    def Allocate(
        self, request: pb.AllocateRequest, context: grpc.ServicerContext
    ) -> pb.AllocateResponse:
        if self.allocate_error:
            context.abort(grpc.StatusCode.INTERNAL, self.allocate_error)
        ids = sorted(request.container_requests[0].device_ids)
        response = pb.AllocateResponse()
        response.container_responses.add(
            envs={"CARDS": "".join(ids)},
            mounts=[
                pb.Mount(container_path="/cards", host_path=str(self.directory), read_only=True)
            ],
            devices=[
                pb.DeviceSpec(
                    container_path=f"/dev/card-{id_}", host_path="/dev/zero", permissions="r"
                )
                for id_ in ids
            ],
            annotations={"example.com/cards": "".join(ids)},
            cdi_devices=[pb.CDIDevice(name=name) for name in self.cdi_names],
        )
        return response

    def PreStartContainer(
        self, request: pb.PreStartContainerRequest, context: object
    ) -> pb.PreStartContainerResponse:
        self.pre_started.append(sorted(request.device_ids))
        return pb.PreStartContainerResponse()
