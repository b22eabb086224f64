"""A client of one CSI driver. All its calls can be repeated."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.containers.rpc import CALL_S_MAX, connect, response_of
from decube.pb.csi import csi_pb2 as pb
from decube.pb.csi.csi_pb2_grpc import NodeStub

if TYPE_CHECKING:
    from pathlib import Path

STAGES: Final = pb.NodeServiceCapability.RPC.STAGE_UNSTAGE_VOLUME
SETS_GROUP: Final = pb.NodeServiceCapability.RPC.VOLUME_MOUNT_GROUP
GROWS: Final = pb.NodeServiceCapability.RPC.EXPAND_VOLUME
KNOWS_WRITERS: Final = pb.NodeServiceCapability.RPC.SINGLE_NODE_MULTI_WRITER


class Driver:
    """A driver on this node. All methods raise `DecubeError` with the driver's reason."""

    def __init__(self, socket: Path) -> None:
        self._channel = connect(socket)
        self._node = NodeStub(self._channel)
        self._abilities: frozenset[int] | None = None

    async def close(self) -> None:
        """End the connection."""
        await self._channel.close()

    async def about_node(self, timeout_s: float = CALL_S_MAX) -> pb.NodeGetInfoResponse:
        """Return what the driver calls this node, and where that is."""
        return await response_of(self._node.NodeGetInfo(pb.NodeGetInfoRequest(), timeout=timeout_s))

    async def abilities(self) -> frozenset[int]:
        """Return what the driver can do besides mounting volumes."""
        if self._abilities is None:
            request = pb.NodeGetCapabilitiesRequest()
            answer = await response_of(self._node.NodeGetCapabilities(request, timeout=CALL_S_MAX))
            self._abilities = frozenset(one.rpc.type for one in answer.capabilities)
        return self._abilities

    async def stage(self, request: pb.NodeStageVolumeRequest) -> None:
        """Make a volume ready for the pods of this node."""
        await response_of(self._node.NodeStageVolume(request, timeout=CALL_S_MAX))

    async def unstage(self, volume: str, place: Path) -> None:
        """Undo `stage`."""
        request = pb.NodeUnstageVolumeRequest(volume_id=volume, staging_target_path=str(place))
        await response_of(self._node.NodeUnstageVolume(request, timeout=CALL_S_MAX))

    async def publish(self, request: pb.NodePublishVolumeRequest) -> None:
        """Mount a volume for one pod."""
        await response_of(self._node.NodePublishVolume(request, timeout=CALL_S_MAX))

    async def expand(self, request: pb.NodeExpandVolumeRequest) -> None:
        """Let a mounted volume use all of its storage."""
        await response_of(self._node.NodeExpandVolume(request, timeout=CALL_S_MAX))

    async def unpublish(self, volume: str, place: Path) -> None:
        """Undo `publish`."""
        request = pb.NodeUnpublishVolumeRequest(volume_id=volume, target_path=str(place))
        await response_of(self._node.NodeUnpublishVolume(request, timeout=CALL_S_MAX))
