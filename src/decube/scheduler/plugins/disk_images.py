"""DeCube's plugin `DiskImages`: a new local volume with a limit prefers a node that can enforce it.

It is no filter. If no such node can take the pod, it starts with a directory, and its claim and its
node report that.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kube.volume_kinds import DISK_IMAGES_LABEL, KIND, KIND_PARAMETER, VolumeKind
from decube.kube.volumes import LOCAL_PROVISIONER
from decube.scheduler.plugins.interface import MAX_NODE_SCORE
from decube.scheduler.structs import storage_class_of

if TYPE_CHECKING:
    from decube.scheduler.cache.cache import SchedulerCache
    from decube.scheduler.cache.node_arrays import NodeMask, NodeValues
    from decube.scheduler.pod_info import PodInfo

_KINDS: Final = (VolumeKind.SIZED, VolumeKind.GROWING)


class DiskImagesPlugin:
    """Scores the nodes with `DISK_IMAGES_LABEL` for pods with a claim that awaits a disk image."""

    def __init__(self, cache: SchedulerCache) -> None:
        self._nodes, self._storage = cache.nodes, cache.storage

    def score(self, pod: PodInfo, _feasible: NodeMask) -> NodeValues | None:
        """Return None unless the pod has such a claim."""
        if not any(self._awaits_disk_image(pod.namespace, name) for name in pod.claims):
            return None
        names = self._nodes.node_names_with_label(DISK_IMAGES_LABEL, "true")
        capable = self._nodes.mask_of_matching_nodes(lambda _: True, names)
        return self._nodes.new_node_values(MAX_NODE_SCORE).only_on(capable)

    def _awaits_disk_image(self, namespace: str, name: str) -> bool:
        claim = self._storage.claims.get((namespace, name))
        if claim is None or claim.spec.volume_name:
            return False
        storage_class = self._storage.classes.get(storage_class_of(claim))
        if storage_class is None or storage_class.provisioner != LOCAL_PROVISIONER:
            return False
        kind = storage_class.parameters.get(KIND_PARAMETER) or claim.metadata.annotations.get(KIND)
        return kind in _KINDS
