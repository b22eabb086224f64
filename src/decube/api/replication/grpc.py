"""The RPCs about replication."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.api.replication.service import Roles, SentRevision, SentWrite
from decube.kit.errors import Invalid
from decube.kit.http.messages import bearer_token
from decube.pb.decube import decube_pb2 as pb
from decube.serving.grpc.errors import EXPECTED

if TYPE_CHECKING:
    from decube.model.replication import Peer, ReplicationState
    from decube.serving.node_info import NodeInfoSource
    from decube.serving.part import Caller


class ReplicationCalls:
    """The gRPC handlers of replication."""

    def __init__(self, replication: Roles, node: NodeInfoSource) -> None:
        self._replication = replication
        self._node = node

    async def get_replication_status(
        self, _request: pb.GetReplicationStatusRequest
    ) -> pb.GetReplicationStatusResponse:
        """Return the state of this server and its peers. Every error fails the call."""
        return self._response(await self._replication.state())

    async def promote_standby(
        self, request: pb.PromoteStandbyRequest
    ) -> pb.GetReplicationStatusResponse:
        """Make this standby the primary. Every error fails the call."""
        return self._response(await self._replication.promote(force=request.force))

    async def demote_primary(
        self, _request: pb.DemotePrimaryRequest
    ) -> pb.GetReplicationStatusResponse:
        """Make this primary a standby. Every error fails the call."""
        return self._response(await self._replication.demote())

    def _response(self, state: ReplicationState) -> pb.GetReplicationStatusResponse:
        node = self._node.node_info()
        return pb.GetReplicationStatusResponse(
            peers=[_message_of(peer) for peer in state.peers],
            is_leader=node.is_leader,
            leader_address=node.leader_addr,
            current_revision=state.revision,
            role=state.role,
            term=state.term,
            lag_seconds=state.lag_seconds,
            tails=state.tails,
            has_copy=state.has_copy,
            missing=state.missing,
            copied_at=state.copied_at,
            conflict=state.conflict,
        )

    async def replicate_state(
        self, request: pb.ReplicateStateRequest, caller: Caller
    ) -> pb.ReplicateStateResponse:
        """Apply revisions of a primary. The response has the reason of a rejection."""
        try:
            state = await self._replication.apply(
                _revisions_of(request),
                token=request.token or bearer_token(caller.authorization) or caller.authorization,
                term=request.term,
            )
        except EXPECTED as error:
            state = await self._replication.state()
            return pb.ReplicateStateResponse(
                error=error.message,
                error_code=error.code,
                applied_revision=state.revision,
                wanted_revision=int(str(error.details.get("wanted", 0))),
                term=state.term,
            )
        return pb.ReplicateStateResponse(
            success=True, applied_revision=state.revision, term=state.term
        )


def _revisions_of(request: pb.ReplicateStateRequest) -> list[SentRevision]:
    """Group entries by revision. Raises `Invalid`."""
    writes: dict[int, list[SentWrite]] = {}
    for index, entry in enumerate(request.entries):
        field = f"entries[{index}]"
        if entry.revision < 1:
            raise Invalid(f"{field}.revision must be above 0", field=f"{field}.revision")
        if not entry.key:
            raise Invalid(f"{field}.key is required", field=f"{field}.key")
        if writes and entry.revision < next(reversed(writes)):
            raise Invalid(f"{field}.revision goes back", field=f"{field}.revision")
        value = None if entry.deleted else entry.value
        write = SentWrite(entry.key.encode(), value, entry.lease)
        writes.setdefault(entry.revision, []).append(write)
    return [SentRevision(revision, tuple(sent)) for revision, sent in writes.items()]


def _message_of(peer: Peer) -> pb.PeerStatus:
    return pb.PeerStatus(
        address=peer.address,
        connected=peer.connected,
        last_heartbeat=peer.last_heartbeat,
        revision=peer.revision,
        node_id=peer.node_id,
        role=peer.role,
        term=peer.term,
        lag_seconds=peer.lag_seconds,
        error=peer.error,
    )
