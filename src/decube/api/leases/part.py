"""The leases part: REST routes and gRPC calls."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.access.permissions import Permission, Verb
from decube.api.leases.rest import LeaseRoutes, refine_schemas
from decube.api.leases.service import Leases
from decube.serving.part import GrpcCall, Part
from decube.serving.rest.routing import RestRoutes, RestStreams

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.objects.codec import UnreadableRows
    from decube.serving.part import Call
    from decube.store.protocol import Store


class LeasesPart(Part):
    """The part that serves named leases over REST and gRPC."""

    def __init__(self, store: Store, unreadable: UnreadableRows) -> None:
        self._leases = Leases(store, unreadable)

    def rest_routes(self, streams: RestStreams) -> RestRoutes:  # noqa: ARG002
        """Return the REST routes below `/api/v1/leases`."""
        return RestRoutes(LeaseRoutes(self._leases), refine_schemas=refine_schemas)

    def grpc_methods(self) -> Mapping[str, GrpcCall]:
        """Return the gRPC methods for leases, by name."""
        from decube.api.leases.grpc import LeaseCalls  # noqa: PLC0415 - optional

        leases = LeaseCalls(self._leases)

        def call(run: Call, verb: Verb, name: str = "") -> GrpcCall:
            return GrpcCall(run=run, permission=Permission(verb, "leases"), name=name)

        return {
            "CreateLease": call(leases.create_lease, "create"),
            "GetLease": call(leases.get_lease, "get", "id"),
            "ListLeases": call(leases.list_leases, "list"),
            "RenewLease": call(leases.renew_lease, "update", "id"),
            "DeleteLease": call(leases.delete_lease, "delete", "id"),
        }
