"""A CSI driver whose volumes are directories. It runs in a pod, like those of storage systems.

    python -m tests.support.nodes.csi_driver KUBELET NAME...

It registers under each name. Below `KUBELET/plugins/NAME`, `data` has the volumes, and `calls` a
line for each request. A call fails while `faults` has a file with its name, which may
contain the name of a status code.
"""

from __future__ import annotations

import json
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TYPE_CHECKING, Any

import grpc
from google.protobuf.json_format import MessageToDict
from tests.support.nodes.csi_controller import Controller, add_to
from tests.support.pb.csi import csi_pb2_grpc, registration_pb2_grpc

from decube.pb.csi import csi_pb2, registration_pb2

if TYPE_CHECKING:
    from google.protobuf.message import Message

_RPC = csi_pb2.NodeServiceCapability.RPC


class Driver(csi_pb2_grpc.NodeServicer):
    """The calls of a node."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        for name in ("data", "faults"):
            (directory / name).mkdir(parents=True, exist_ok=True)

    def note(self, request: Message, context: grpc.ServicerContext) -> None:
        """Write a request down, and reject it if the test wants that."""
        name = type(request).__name__.removesuffix("Request")
        with (self._directory / "calls").open("a") as file:
            print(json.dumps({"call": name, **MessageToDict(request)}), file=file)
        if (fault := self._directory / "faults" / name).exists():
            context.abort(grpc.StatusCode[fault.read_text() or "INTERNAL"], f"{name} has a fault")

    def NodeGetInfo(  # noqa: N802
        self,
        request: csi_pb2.NodeGetInfoRequest,  # noqa: ARG002
        context: Any,  # noqa: ANN401, ARG002
    ) -> csi_pb2.NodeGetInfoResponse:
        """Name the node."""
        topology = csi_pb2.Topology(segments={"example.com/rack": "r1"})
        return csi_pb2.NodeGetInfoResponse(
            node_id="machine-1", max_volumes_per_node=7, accessible_topology=topology
        )

    def NodeGetCapabilities(  # noqa: N802
        self,
        request: csi_pb2.NodeGetCapabilitiesRequest,  # noqa: ARG002
        context: Any,  # noqa: ANN401, ARG002
    ) -> csi_pb2.NodeGetCapabilitiesResponse:
        """Want each volume staged, and enlarged."""
        kinds = (_RPC.STAGE_UNSTAGE_VOLUME, _RPC.EXPAND_VOLUME)
        found = [csi_pb2.NodeServiceCapability(rpc=_RPC(type=kind)) for kind in kinds]
        return csi_pb2.NodeGetCapabilitiesResponse(capabilities=found)

    def NodeStageVolume(  # noqa: N802
        self,
        request: csi_pb2.NodeStageVolumeRequest,
        context: Any,  # noqa: ANN401
    ) -> csi_pb2.NodeStageVolumeResponse:
        """Mount the directory of a volume."""
        self.note(request, context)
        volume = self._directory / "data" / request.volume_id
        volume.mkdir(exist_ok=True)
        _mount(volume, Path(request.staging_target_path))
        return csi_pb2.NodeStageVolumeResponse()

    def NodeUnstageVolume(  # noqa: N802
        self,
        request: csi_pb2.NodeUnstageVolumeRequest,
        context: Any,  # noqa: ANN401
    ) -> csi_pb2.NodeUnstageVolumeResponse:
        """Unmount it."""
        self.note(request, context)
        _unmount(Path(request.staging_target_path))
        return csi_pb2.NodeUnstageVolumeResponse()

    def NodePublishVolume(  # noqa: N802
        self,
        request: csi_pb2.NodePublishVolumeRequest,
        context: Any,  # noqa: ANN401
    ) -> csi_pb2.NodePublishVolumeResponse:
        """Mount a staged volume, or a device, or a new directory for a single pod."""
        self.note(request, context)
        volume = Path(request.staging_target_path or self._directory / "data" / request.volume_id)
        target = Path(request.target_path)
        if request.volume_capability.HasField("block"):
            volume = Path("/dev/zero")
            target.touch()
        elif not request.staging_target_path:
            volume.mkdir(exist_ok=True)
        _mount(volume, target, is_read_only=request.readonly)
        return csi_pb2.NodePublishVolumeResponse()

    def NodeUnpublishVolume(  # noqa: N802
        self,
        request: csi_pb2.NodeUnpublishVolumeRequest,
        context: Any,  # noqa: ANN401
    ) -> csi_pb2.NodeUnpublishVolumeResponse:
        """Unmount it for one pod."""
        self.note(request, context)
        _unmount(Path(request.target_path))
        return csi_pb2.NodeUnpublishVolumeResponse()

    def NodeExpandVolume(  # noqa: N802
        self,
        request: csi_pb2.NodeExpandVolumeRequest,
        context: Any,  # noqa: ANN401
    ) -> csi_pb2.NodeExpandVolumeResponse:
        """Do nothing: a directory has no size."""
        self.note(request, context)
        return csi_pb2.NodeExpandVolumeResponse()


class Registrar(registration_pb2_grpc.RegistrationServicer):
    """What node-driver-registrar does."""

    def __init__(self, name: str, endpoint: Path) -> None:
        self._about = registration_pb2.PluginInfo(
            type="CSIPlugin", name=name, endpoint=str(endpoint), supported_versions=["1.0.0"]
        )

    def GetInfo(  # noqa: N802
        self,
        request: registration_pb2.InfoRequest,  # noqa: ARG002
        context: Any,  # noqa: ANN401, ARG002
    ) -> registration_pb2.PluginInfo:
        """Name the driver."""
        return self._about

    def NotifyRegistrationStatus(  # noqa: N802
        self,
        request: registration_pb2.RegistrationStatus,
        context: Any,  # noqa: ANN401, ARG002
    ) -> registration_pb2.RegistrationStatusResponse:
        """Accept a success."""
        assert request.plugin_registered, request.error
        return registration_pb2.RegistrationStatusResponse()


def _mount(source: Path, target: Path, *, is_read_only: bool = False) -> None:
    if source.is_dir():
        target.mkdir(exist_ok=True)
    if not _is_mounted(target):
        subprocess.run(["mount", "--bind", source, target], check=True)
        if is_read_only:
            subprocess.run(["mount", "-o", "remount,bind,ro", target], check=True)


def _unmount(target: Path) -> None:
    if _is_mounted(target):
        subprocess.run(["umount", target], check=True)
    if target.is_dir():
        target.rmdir()
    else:
        target.unlink(missing_ok=True)


def _is_mounted(target: Path) -> bool:
    return f" {target} " in Path("/proc/self/mountinfo").read_text()


def serve(kubelet: Path, name: str) -> list[grpc.Server]:
    """Start a driver and its registrar."""
    directory = kubelet / "plugins" / name
    endpoint = directory / "csi.sock"
    driver, registrar = (grpc.server(ThreadPoolExecutor(2)) for _ in range(2))
    node = Driver(directory)
    csi_pb2_grpc.add_NodeServicer_to_server(node, driver)
    add_to(driver, name, Controller(directory / "data", node.note))
    registration_pb2_grpc.add_RegistrationServicer_to_server(Registrar(name, endpoint), registrar)
    driver.add_insecure_port(f"unix:{endpoint}")
    driver.start()
    registrar.add_insecure_port(f"unix:{kubelet}/plugins_registry/{name}-reg.sock")
    registrar.start()
    return [driver, registrar]


if __name__ == "__main__":
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
    running = [server for name in sys.argv[2:] for server in serve(Path(sys.argv[1]), name)]
    signal.sigwait([signal.SIGTERM])
    for server in running:
        server.stop(None).wait()
