"""The part that lets a DeCube server report the status of etcd clusters. It changes nothing."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.access.permissions import Permission
from decube.etcd_clusters.api.rest import ClusterRoutes
from decube.etcd_clusters.problems import find_cluster_problems
from decube.serving.part import Part
from decube.serving.problem_source import ProblemSource
from decube.serving.rest.routing import RestRoutes, RestStreams

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.etcd_clusters.known_clusters import ClusterStatusCache
    from decube.model.problems import Problem


class EtcdClustersPart(Part):
    """Serves `/api/v1/clusters`."""

    def __init__(self, clusters: ClusterStatusCache) -> None:
        self._clusters = clusters

    def rest_routes(self, streams: RestStreams) -> RestRoutes:  # noqa: ARG002
        """Return the REST route that lists clusters."""
        return RestRoutes(ClusterRoutes(self._clusters))

    def problem_sources(self) -> Sequence[ProblemSource]:
        """Return the source `clusters`."""
        permission = Permission("list", "clusters")
        return (ProblemSource(name="clusters", find=self._find_problems, permission=permission),)

    async def _find_problems(self) -> list[Problem]:
        clusters = await self._clusters.statuses()
        return [problem for cluster in clusters for problem in find_cluster_problems(cluster)]
