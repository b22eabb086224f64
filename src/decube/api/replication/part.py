"""The replication part: REST routes, gRPC calls, metrics, and the task that follows the role."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from decube.access.permissions import PUBLIC, Permission, Verb
from decube.api.replication.metrics import ReplicationMetrics
from decube.api.replication.problems import find_replication_problems
from decube.api.replication.rest import ReplicationRoutes
from decube.api.replication.service import Roles
from decube.serving.part import GrpcCall, Part, Task
from decube.serving.problem_source import ProblemSource
from decube.serving.rest.routing import RestRoutes, RestStreams

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from prometheus_client import CollectorRegistry

    from decube.api.replication.membership import Membership
    from decube.model.problems import Problem
    from decube.serving.node_info import NodeInfoSource
    from decube.serving.part import Call
    from decube.store.protocol import Store


class ReplicationPart(Part):
    """Replication of a store. `membership` is None for a server without a role."""

    def __init__(
        self,
        store: Store,
        membership: Membership | None,
        node: NodeInfoSource,
        metrics: CollectorRegistry,
    ) -> None:
        self._service = Roles(store, membership)
        self._membership = membership
        self._node = node
        if membership is not None:
            metrics.register(ReplicationMetrics(membership))

    def rest_routes(self, streams: RestStreams) -> RestRoutes:  # noqa: ARG002
        """Return the routes below `/api/v1/replication`."""
        return RestRoutes(ReplicationRoutes(self._service))

    def grpc_methods(self) -> Mapping[str, GrpcCall]:
        """Return the calls about replication."""
        from decube.api.replication.grpc import ReplicationCalls  # noqa: PLC0415 - optional

        replication = ReplicationCalls(self._service, self._node)

        def call(run: Call, verb: Verb) -> GrpcCall:
            return GrpcCall(run=run, permission=Permission(verb, "replication"))

        return {
            "GetReplicationStatus": call(replication.get_replication_status, "get"),
            "PromoteStandby": call(replication.promote_standby, "update"),
            "DemotePrimary": call(replication.demote_primary, "update"),
            # Its sender authenticates by the token of replication, or as a peer.
            "ReplicateState": GrpcCall(
                run=replication.replicate_state, permission=PUBLIC, gets_caller=True
            ),
        }

    def problem_sources(self) -> Sequence[ProblemSource]:
        """Return the source `replication`, if this server has a role."""
        if (membership := self._membership) is None:
            return ()

        async def find() -> Iterator[Problem]:
            server = self._node.node_info().node_id
            return find_replication_problems(await asyncio.to_thread(membership.state), server)

        permission = Permission("get", "replication")
        return (ProblemSource(name="replication", find=find, permission=permission, is_local=True),)

    def background_tasks(self) -> Sequence[Task]:
        """Return the task that forwards to the current primary."""
        return () if self._membership is None else (Task("replication", self._membership.run),)
