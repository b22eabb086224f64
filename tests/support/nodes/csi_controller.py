"""The part of the test's CSI driver that makes, attaches and enlarges volumes.

The programs of Kubernetes call it on the driver's own socket. A volume is a directory.
"""

from __future__ import annotations

import shutil
from typing import TYPE_CHECKING, Any, Final

import grpc

from decube.pb.csi import csi_pb2

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    Note = Callable[[Any, grpc.ServicerContext], None]

_PB, _GRPC = grpc.protos_and_services("tests/support/nodes/csi_controller.proto")
_ABILITIES: Final = (1, 2, 9)


class Controller(_GRPC.ControllerServicer):  # type: ignore[misc, name-defined]
    """The calls. `note` sees each request, and can reject it."""

    def __init__(self, data: Path, note: Note) -> None:
        self._data = data
        self._note = note

    def ControllerGetCapabilities(self, request: Any, context: Any) -> Any:  # noqa: N802, ANN401, ARG002
        """Create, attach and enlarge."""
        kind = _PB.ControllerServiceCapability
        found = [kind(rpc=kind.RPC(type=number)) for number in _ABILITIES]
        return _PB.ControllerGetCapabilitiesResponse(capabilities=found)

    def CreateVolume(self, request: Any, context: Any) -> Any:  # noqa: N802, ANN401
        """Create a directory."""
        self._note(request, context)
        (self._data / request.name).mkdir(exist_ok=True)
        volume = _PB.Volume(
            volume_id=request.name,
            capacity_bytes=request.capacity_range.required_bytes,
            volume_context=request.parameters,
        )
        return _PB.CreateVolumeResponse(volume=volume)

    def DeleteVolume(self, request: Any, context: Any) -> Any:  # noqa: N802, ANN401
        """Remove it."""
        self._note(request, context)
        shutil.rmtree(self._data / request.volume_id, ignore_errors=True)
        return _PB.DeleteVolumeResponse()

    def ControllerPublishVolume(self, request: Any, context: Any) -> Any:  # noqa: N802, ANN401
        """Name a device."""
        self._note(request, context)
        found = {"device": f"disk-of-{request.node_id}"}
        return _PB.ControllerPublishVolumeResponse(publish_context=found)

    def ControllerUnpublishVolume(self, request: Any, context: Any) -> Any:  # noqa: N802, ANN401
        """Do nothing."""
        self._note(request, context)
        return _PB.ControllerUnpublishVolumeResponse()

    def ControllerExpandVolume(self, request: Any, context: Any) -> Any:  # noqa: N802, ANN401
        """Leave the rest to the node."""
        self._note(request, context)
        return _PB.ControllerExpandVolumeResponse(
            capacity_bytes=request.capacity_range.required_bytes, node_expansion_required=True
        )


def identity(name: str) -> grpc.GenericRpcHandler:
    """Return the service that names a driver, and says that it has a controller."""
    kind = _PB.PluginCapability
    abilities = [
        kind(service=kind.Service(type=1)),
        kind(volume_expansion=kind.VolumeExpansion(type=1)),
    ]
    responses = {
        "Probe": (_PB.ProbeRequest, _PB.ProbeResponse()),
        "GetPluginInfo": (
            csi_pb2.GetPluginInfoRequest,
            csi_pb2.GetPluginInfoResponse(name=name, vendor_version="1"),
        ),
        "GetPluginCapabilities": (
            _PB.GetPluginCapabilitiesRequest,
            _PB.GetPluginCapabilitiesResponse(capabilities=abilities),
        ),
    }
    handlers = {
        method: grpc.unary_unary_rpc_method_handler(
            lambda _, __, response=response: response,
            request_deserializer=request.FromString,
            response_serializer=type(response).SerializeToString,
        )
        for method, (request, response) in responses.items()
    }
    return grpc.method_handlers_generic_handler("csi.v1.Identity", handlers)


def add_to(server: grpc.Server, name: str, controller: Controller) -> None:
    """Serve both next to the calls of a node."""
    server.add_generic_rpc_handlers((identity(name),))
    _GRPC.add_ControllerServicer_to_server(controller, server)
