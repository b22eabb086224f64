"""DeCube's plugin `ImageVersion`: the replacement of a lost pod prefers its version of the image.

A tag such as `latest` can name another image on a node that has pulled it at another time. The
plugin applies only to the pods that are replaced quickly, while their ReplicaSet has a pod on an
unreachable node. It is no filter, because a pod that must leave is better off with any version.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.cri.image_names import stored_name
from decube.kube.lost_nodes.replacement import has_opted_in
from decube.kube.placement.images import versions_of
from decube.kube.taints import TAINT_UNREACHABLE
from decube.scheduler.plugins.interface import MAX_NODE_SCORE, PerPodResultCache

if TYPE_CHECKING:
    from decube.scheduler.cache.cache import SchedulerCache
    from decube.scheduler.cache.node_arrays import NodeMask, NodeValues
    from decube.scheduler.pod_info import PodInfo

_UNREACHABLE: Final = (TAINT_UNREACHABLE, "", "NoSchedule")
_SCORE_WITHOUT_IMAGE: Final = MAX_NODE_SCORE // 2
"""A pull may get the same version."""


class ImageVersionPlugin:
    """Ranks nodes: the same version, then no image, then another version."""

    def __init__(self, cache: SchedulerCache) -> None:
        self._cache, self._nodes = cache, cache.nodes
        self._scores = PerPodResultCache(self._compute_scores)

    def should_score(self, pod: PodInfo) -> bool:
        """Return whether a pod may replace one of an unreachable node."""
        if _UNREACHABLE not in self._nodes.rows_by_taint or pod.workload[0] != "ReplicaSet":
            return False
        namespace_labels = self._cache.pod_counts.namespace_labels.get(pod.namespace, {})
        return has_opted_in(pod.labels, namespace_labels) and bool(self._rows_of_lost_pods(pod))

    def score(self, pod: PodInfo, _feasible: NodeMask) -> NodeValues:
        """Score each node by the worst of its versions of the pod's images."""
        return self._scores.get_or_compute(pod, self._nodes.version_with_images)

    def _rows_of_lost_pods(self, pod: PodInfo) -> list[int]:
        return [
            row
            for row in self._nodes.rows_by_taint.get(_UNREACHABLE, ())
            if any(
                (other.info.namespace, other.info.workload) == (pod.namespace, pod.workload)
                for other in self._cache.pods_by_node.get(self._nodes.names[row], {}).values()
            )
        ]

    def _compute_scores(self, pod: PodInfo) -> NodeValues:
        scores, lost_rows = (
            self._nodes.new_node_values(MAX_NODE_SCORE),
            self._rows_of_lost_pods(pod),
        )
        for container in (*pod.spec.init_containers, *pod.spec.containers):
            if container.image_pull_policy == "Always" or "@" in container.image:
                continue  # Every node runs the same version.
            running = set[str]().union(*(self._versions(row, container.image) for row in lost_rows))
            for row in self._nodes.exists.rows() if running else ():
                if running.isdisjoint(found := self._versions(row, container.image)):
                    scores[row] = min(scores[row], 0 if found else _SCORE_WITHOUT_IMAGE)
        return scores

    def _versions(self, row: int, image: str) -> set[str]:
        name = stored_name(image)
        for entry in self._nodes.nodes[row].status.images:
            if name in entry.names:
                return versions_of(image, entry.names, entry.size_bytes)
        return set()
