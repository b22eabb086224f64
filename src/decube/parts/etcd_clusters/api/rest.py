"""The route of a server's REST API that shows etcd clusters. Managers have an API of their own."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from litestar import get
from litestar.types import ASGIApp, Scope

from decube.parts.etcd_clusters.types import (
    ClusterStatus,
    KnownCluster,
    KnownClusterList,
    MachineStatus,
)
from decube.serving.rest.operations import Operation, json_of
from decube.serving.rest.permissions import needs
from decube.serving.rest.queries import read_query
from decube.serving.rest.responses import json_response
from decube.serving.rest.routes import Description

if TYPE_CHECKING:
    from litestar.handlers import HTTPRouteHandler

    from decube.parts.etcd_clusters.known_clusters import KnownClusters

PATH: Final = "/api/v1/clusters"
_OK = 200


class ClusterRoutes:
    """The request handler."""

    def __init__(self, clusters: KnownClusters) -> None:
        self._clusters = clusters

    def handlers(self) -> list[HTTPRouteHandler]:
        """Return what the application routes to."""
        return [get(PATH, opt=needs("list", "clusters"))(self.list)]

    async def list(self, scope: Scope) -> ASGIApp:
        """Return the clusters with their members."""
        read_query(scope, ())
        return json_response(_OK, KnownClusterList(clusters=await self._clusters.look()))


CLUSTER_ROUTES: Final = Description(
    operations=(
        Operation(
            method="get",
            path=PATH,
            name="listClusters",
            summary="List the etcd clusters that DeCube manages, with their members and health",
            description=(
                "The cluster of this server with the backend `cluster`, and those of the managers "
                "in `api.rest.cluster_managers`."
            ),
            answers=json_of(KnownClusterList),
        ),
    ),
    types=(KnownClusterList, KnownCluster, ClusterStatus, MachineStatus),
)
