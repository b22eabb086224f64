"""The pods part: REST routes and gRPC calls."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.access.permissions import Permission, Verb
from decube.api.pods.rest import PodRoutes, refine_schemas
from decube.api.pods.service import Pods
from decube.serving.part import GrpcCall, Part
from decube.serving.rest.routing import RestRoutes, RestStreams

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.api.pods.real_pods import RealPods
    from decube.objects.codec import UnreadableRows
    from decube.serving.part import Call, CallWithCaller
    from decube.store.protocol import Store


class PodsPart(Part):
    """The part that serves pods over REST and gRPC."""

    def __init__(
        self, store: Store, unreadable: UnreadableRows, real_pods: RealPods | None = None
    ) -> None:
        self._pods = Pods(store, unreadable, real_pods)

    def rest_routes(self, streams: RestStreams) -> RestRoutes:
        """Return the routes below `/api/v1/pods`."""
        return RestRoutes(PodRoutes(self._pods, streams), refine_schemas=refine_schemas)

    def grpc_methods(self) -> Mapping[str, GrpcCall]:
        """Return the gRPC methods for pods, by name."""
        from decube.api.pods.grpc import PodCalls  # noqa: PLC0415 - optional

        pods = PodCalls(self._pods)

        def call(run: Call | CallWithCaller, verb: Verb, fields: str = "") -> GrpcCall:
            return GrpcCall(
                run=run,
                permission=Permission(verb, "pods", ""),
                namespace=f"{fields}namespace",
                name="" if verb == "list" else f"{fields}name",
                gets_caller=verb in ("update", "delete"),
            )

        return {
            "CreatePod": call(pods.create_pod, "create", "pod."),
            "GetPod": call(pods.get_pod, "get"),
            "ListPods": call(pods.list_pods, "list"),
            "UpdatePod": call(pods.update_pod, "update", "pod."),
            "DeletePod": call(pods.delete_pod, "delete"),
        }
