"""The `ImageLocality` plugin: prefers nodes that already have a pod's images."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.scheduler.plugins.interface import MAX_NODE_SCORE, PerPodResultCache

if TYPE_CHECKING:
    from decube.scheduler.cache.node_arrays import NodeMask, NodeValues
    from decube.scheduler.cache.node_table import NodeTable
    from decube.scheduler.pod_info import PodInfo

_MIB: Final = 1024 * 1024
_MIN_THRESHOLD: Final = 23 * _MIB
_MAX_THRESHOLD_PER_CONTAINER: Final = 1000 * _MIB


class ImageLocalityPlugin:
    """Scores nodes by the size of the pod's images that they have already pulled."""

    def __init__(self, nodes: NodeTable) -> None:
        self._nodes = nodes
        self._scores = PerPodResultCache(self._compute_image_locality_scores)

    def should_score(self, pod: PodInfo) -> bool:
        """Return whether any node has one of a pod's images."""
        return any(name in self._nodes.image_sizes for name in _image_names(pod))

    def score(self, pod: PodInfo, _feasible: NodeMask) -> NodeValues:
        """Score each node by the pod's images that it has."""
        return self._scores.get_or_compute(pod, self._nodes.version_with_images)

    def _image_sizes_scaled_by_spread(self, name: str) -> NodeValues:
        """Return an image's size times the share of nodes with it, like `scaledImageScore`."""
        sizes = self._nodes.new_node_values()
        for row, size_bytes in self._nodes.image_sizes[name].items():
            sizes[row] = size_bytes
        spread = (sizes > 0).count() / self._nodes.node_count
        return (sizes * spread).floor()

    def _compute_image_locality_scores(self, pod: PodInfo) -> NodeValues:
        names = _image_names(pod)
        total = self._nodes.new_node_values()
        for name in names:
            if name in self._nodes.image_sizes:
                total += self._image_sizes_scaled_by_spread(name)
        low, high = _MIN_THRESHOLD, _MAX_THRESHOLD_PER_CONTAINER * len(names)
        return (total.at_least(low).at_most(high) - low) * MAX_NODE_SCORE // (high - low)


def _image_names(pod: PodInfo) -> list[str]:
    containers = (*pod.spec.init_containers, *pod.spec.containers)
    images = [container.image for container in containers]
    images += [volume.image.reference for volume in pod.spec.volumes if volume.image is not None]
    return list(map(_normalized_image_name, images))


def _normalized_image_name(image: str) -> str:
    """Append `:latest` to an image name that has no tag."""
    return image if image.rfind(":") > image.rfind("/") else f"{image}:latest"
