"""The `ImageLocality` plugin: prefers nodes that already have a pod's container images."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import numpy as np

from decube.parts.orchestrator.scheduler.plugins.interface import MAX_NODE_SCORE, PerPodResultCache

if TYPE_CHECKING:
    from decube.parts.orchestrator.scheduler.cache.node_table import NodeMask, NodeTable, NodeValues
    from decube.parts.orchestrator.scheduler.pod_info import PodInfo

_MIB: Final = 1024 * 1024
_MIN_THRESHOLD: Final = 23 * _MIB
_MAX_THRESHOLD_PER_CONTAINER: Final = 1000 * _MIB


class ImageLocalityPlugin:
    """Scores nodes by the size of the pod's images that they have already pulled."""

    def __init__(self, nodes: NodeTable) -> None:
        self._nodes = nodes
        self._version = -1
        self._scaled_sizes: dict[str, NodeValues] = {}
        self._scores = PerPodResultCache(self._compute_image_locality_scores)

    def should_score(self, pod: PodInfo) -> bool:
        """Return whether any node has one of a pod's images."""
        self._index_image_sizes()
        return any(name in self._scaled_sizes for name in _image_names(pod))

    def score(self, pod: PodInfo, _feasible: NodeMask) -> NodeValues:
        """Score each node by the pod's images that it has."""
        return self._scores.get_or_compute(pod, self._nodes.version)

    def _index_image_sizes(self) -> None:
        """Index each image's size times the share of nodes with it, like `scaledImageScore`."""
        nodes = self._nodes
        if self._version == nodes.version:
            return
        self._version, self._scaled_sizes = nodes.version, {}
        for row in np.flatnonzero(nodes.exists):
            for image in nodes.nodes[row].status.images:
                for name in image.names:
                    sizes = self._scaled_sizes.setdefault(
                        name, np.zeros(nodes.node_array_length, np.int64)
                    )
                    sizes[row] = image.size_bytes
        for sizes in self._scaled_sizes.values():
            spread = np.count_nonzero(sizes) / nodes.node_count
            sizes[:] = (sizes * spread).astype(np.int64)

    def _compute_image_locality_scores(self, pod: PodInfo) -> NodeValues:
        self._index_image_sizes()
        names = _image_names(pod)
        total = np.zeros(self._nodes.node_array_length, np.int64)
        for name in names:
            total += self._scaled_sizes.get(name, 0)
        low, high = _MIN_THRESHOLD, _MAX_THRESHOLD_PER_CONTAINER * len(names)
        return MAX_NODE_SCORE * (np.clip(total, low, high) - low) // (high - low)


def _image_names(pod: PodInfo) -> list[str]:
    containers = (*pod.spec.init_containers, *pod.spec.containers)
    return [_normalized_image_name(container.image) for container in containers]


def _normalized_image_name(image: str) -> str:
    """Append `:latest` to an image name that has no tag."""
    return image if image.rfind(":") > image.rfind("/") else f"{image}:latest"
