"""A client of a CSI driver's node service. All calls are idempotent."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.cri.rpc import CALL_S_MAX, SocketClient
from decube.kit.grpc.status import RpcError, StatusCode
from decube.pb.csi import csi_pb2 as pb

if TYPE_CHECKING:
    from pathlib import Path

    from decube.kit.errors import DecubeError

STAGE_UNSTAGE_VOLUME: Final = pb.NodeServiceCapability.RPC.STAGE_UNSTAGE_VOLUME
VOLUME_MOUNT_GROUP: Final = pb.NodeServiceCapability.RPC.VOLUME_MOUNT_GROUP
EXPAND_VOLUME: Final = pb.NodeServiceCapability.RPC.EXPAND_VOLUME
SINGLE_NODE_MULTI_WRITER: Final = pb.NodeServiceCapability.RPC.SINGLE_NODE_MULTI_WRITER
_UNCERTAIN_CODES: Final = (
    StatusCode.CANCELLED,
    StatusCode.DEADLINE_EXCEEDED,
    StatusCode.UNAVAILABLE,
    StatusCode.RESOURCE_EXHAUSTED,
    StatusCode.ABORTED,
)


def is_final_error(error: DecubeError) -> bool:
    """Return whether a failed call is certainly not in progress any more, like `isFinalError`."""
    return isinstance(error.__cause__, RpcError) and error.__cause__.code not in _UNCERTAIN_CODES


class CsiDriverClient:
    """A gRPC client for a CSI driver's Node service. All methods raise `DecubeError`."""

    def __init__(self, socket: Path) -> None:
        self._client = SocketClient(socket)
        self._capabilities: frozenset[int] | None = None

    async def close(self) -> None:
        """Close the connection."""
        self._client.close()

    async def node_get_info(self, timeout_s: float = CALL_S_MAX) -> pb.NodeGetInfoResponse:
        """Call `NodeGetInfo`, which returns the driver's node id and topology."""
        return await self._client.call(pb.NodeGetInfoRequest(), pb.NodeGetInfoResponse, timeout_s)

    async def node_get_capabilities(self) -> frozenset[int]:
        """Return the driver's node capabilities, which are cached."""
        if self._capabilities is None:
            request = pb.NodeGetCapabilitiesRequest()
            response = await self._client.call(request, pb.NodeGetCapabilitiesResponse)
            self._capabilities = frozenset(
                volume_capability.rpc.type for volume_capability in response.capabilities
            )
        return self._capabilities

    async def node_stage_volume(self, request: pb.NodeStageVolumeRequest) -> None:
        """Call `NodeStageVolume`, which mounts a volume once for the whole node."""
        await self._client.call(request, pb.NodeStageVolumeResponse)

    async def node_unstage_volume(self, volume_id: str, path: Path) -> None:
        """Call `NodeUnstageVolume`."""
        request = pb.NodeUnstageVolumeRequest(volume_id=volume_id, staging_target_path=str(path))
        await self._client.call(request, pb.NodeUnstageVolumeResponse)

    async def node_publish_volume(self, request: pb.NodePublishVolumeRequest) -> None:
        """Call `NodePublishVolume`, which mounts a volume for one pod."""
        await self._client.call(request, pb.NodePublishVolumeResponse)

    async def node_expand_volume(self, request: pb.NodeExpandVolumeRequest) -> None:
        """Call `NodeExpandVolume`, which grows the filesystem of a volume."""
        await self._client.call(request, pb.NodeExpandVolumeResponse)

    async def node_unpublish_volume(self, volume_id: str, path: Path) -> None:
        """Call `NodeUnpublishVolume`."""
        request = pb.NodeUnpublishVolumeRequest(volume_id=volume_id, target_path=str(path))
        await self._client.call(request, pb.NodeUnpublishVolumeResponse)
