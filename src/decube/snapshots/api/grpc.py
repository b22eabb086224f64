"""The gRPC calls about snapshots: they translate messages for the snapshot service."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.kit.errors import Damaged, Denied
from decube.pb.decube import decube_pb2 as pb
from decube.serving.grpc.errors import EXPECTED
from decube.snapshots.service import SnapshotDraft, Snapshots

if TYPE_CHECKING:
    from decube.serving.part import Caller
    from decube.snapshots.types import SnapshotView

NOT_RESTORED = (*EXPECTED, Damaged, Denied)
"""Errors that the response to a restore contains. Nothing has changed after them."""


class SnapshotCalls:
    """The gRPC handlers of snapshots."""

    def __init__(self, snapshots: Snapshots) -> None:
        self._snapshots = snapshots

    async def create_snapshot(
        self, request: pb.CreateSnapshotRequest, caller: Caller
    ) -> pb.CreateSnapshotResponse:
        """Create a snapshot, and wait for it unless `no_wait` is set."""
        draft = SnapshotDraft(
            name=request.name, metadata=dict(request.metadata), user=caller.user.name
        )
        try:
            if request.no_wait:
                snapshot, _ = await self._snapshots.admit(draft)
            else:
                snapshot = await self._snapshots.create(draft)
        except EXPECTED as error:
            return pb.CreateSnapshotResponse(error=error.message, error_code=error.code)
        return pb.CreateSnapshotResponse(snapshot=message_of(snapshot), success=True)

    async def get_snapshot(self, request: pb.GetSnapshotRequest) -> pb.GetSnapshotResponse:
        """Read a snapshot. The response contains the error for a missing one."""
        try:
            snapshot = await self._snapshots.get(request.id)
        except EXPECTED as error:
            return pb.GetSnapshotResponse(error=error.message, error_code=error.code)
        return pb.GetSnapshotResponse(snapshot=message_of(snapshot), found=True)

    async def list_snapshots(self, request: pb.ListSnapshotsRequest) -> pb.ListSnapshotsResponse:
        """Read a page of snapshots. The response has no error field: every error fails the call."""
        page = await self._snapshots.list(request.limit, request.continuation_token)
        return pb.ListSnapshotsResponse(
            snapshots=[message_of(snapshot) for snapshot in page.snapshots],
            count=len(page.snapshots),
            next_continuation_token=page.continue_token,
            unreadable=page.unreadable,
        )

    async def restore_snapshot(
        self, request: pb.RestoreSnapshotRequest, caller: Caller
    ) -> pb.RestoreSnapshotResponse:
        """Restore a snapshot into the running store. The response contains expected errors."""
        try:
            revision = await self._snapshots.restore(
                request.snapshot_id, skip_hash_check=request.skip_hash_check, user=caller.user.name
            )
        except NOT_RESTORED as error:
            return pb.RestoreSnapshotResponse(error=error.message, error_code=error.code)
        return pb.RestoreSnapshotResponse(success=True, restored_revision=str(revision))

    async def delete_snapshot(self, request: pb.DeleteSnapshotRequest) -> pb.DeleteSnapshotResponse:
        """Delete a snapshot. A missing one is not an error."""
        try:
            deleted = await self._snapshots.delete(request.id)
        except EXPECTED as error:
            return pb.DeleteSnapshotResponse(error=error.message, error_code=error.code)
        return pb.DeleteSnapshotResponse(deleted=deleted)


def message_of(snapshot: SnapshotView) -> pb.Snapshot:
    """Convert a snapshot to its protobuf message."""
    return pb.Snapshot(
        id=snapshot.id,
        name=snapshot.name,
        status=snapshot.status,
        created_at=snapshot.created_at,
        size_bytes=snapshot.size_bytes,
        etcd_revision=snapshot.etcd_revision,
        checksum=snapshot.checksum,
        metadata=snapshot.metadata,
        kind=snapshot.kind,
        stored_bytes=snapshot.stored_bytes,
        chunk_count=snapshot.chunk_count,
        compression=snapshot.compression,
        encryption=snapshot.encryption,
        format_version=snapshot.format_version,
        tool_version=snapshot.tool_version,
        cluster_id=snapshot.cluster_id,
        progress=snapshot.progress,
        error=snapshot.error,
    )
