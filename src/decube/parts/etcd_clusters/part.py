"""Etcd clusters as a part of a server, which only shows them."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.parts.etcd_clusters.api.rest import ClusterRoutes
from decube.serving.part import Part
from decube.serving.rest.routes import RestRoutes, RestStreams

if TYPE_CHECKING:
    from decube.parts.etcd_clusters.known_clusters import KnownClusters


class EtcdClustersPart(Part):
    """The route `/api/v1/clusters`."""

    def __init__(self, clusters: KnownClusters) -> None:
        self._clusters = clusters

    def rest(self, streams: RestStreams) -> RestRoutes:  # noqa: ARG002
        """Return the route."""
        return RestRoutes(ClusterRoutes(self._clusters))
