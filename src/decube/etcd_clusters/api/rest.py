"""The route of a DeCube server's REST API that lists etcd clusters. Managers have their own API."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.etcd_clusters.types import KnownClusterList
from decube.serving.rest.permissions import needs
from decube.serving.rest.routing import get

if TYPE_CHECKING:
    from decube.etcd_clusters.known_clusters import ClusterStatusCache


class ClusterRoutes:
    """The handler of `/api/v1/clusters`."""

    def __init__(self, clusters: ClusterStatusCache) -> None:
        self._clusters = clusters

    @get("/api/v1/clusters", needs("list", "clusters"))
    async def list_clusters(self) -> KnownClusterList:
        """List the etcd clusters that DeCube manages, with their members and health.

        The cluster of this server with the backend `cluster`, and those of the managers in
        `api.rest.cluster_managers`.
        """
        return KnownClusterList(clusters=await self._clusters.statuses())
