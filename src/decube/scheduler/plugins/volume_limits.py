"""The `VolumeRestrictions` and `NodeVolumeLimits` plugins: conflicts with other pods' volumes."""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING, Final

from decube.scheduler.plugins.interface import FilterRejection, Rejections
from decube.scheduler.structs import storage_class_of

if TYPE_CHECKING:
    from collections.abc import Container

    from decube.scheduler.cache.cache import SchedulerCache
    from decube.scheduler.cache.node_arrays import NodeMask
    from decube.scheduler.pod_info import PodInfo

_READ_WRITE_ONCE_POD_CONFLICT: Final = (
    "node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode "
    "already in-use by another pod"
)


class VolumeRestrictionsPlugin:
    """Enforces the access mode `ReadWriteOncePod`."""

    def __init__(self, cache: SchedulerCache) -> None:
        self._cache = cache

    def filter(self, pod: PodInfo) -> Rejections:
        """Reject all nodes if another pod uses one of this pod's `ReadWriteOncePod` claims."""
        cache = self._cache
        for name in pod.claims:
            key = pod.namespace, name
            access_modes = cache.storage.claims[key].spec.access_modes
            if key in cache.claim_users and "ReadWriteOncePod" in access_modes:
                return (FilterRejection(_READ_WRITE_ONCE_POD_CONFLICT, cache.nodes.exists),)
        return ()


class NodeVolumeLimitsPlugin:
    """Enforces each CSI driver's maximum number of volumes on a node."""

    def __init__(self, cache: SchedulerCache) -> None:
        self._nodes = cache.nodes
        self._storage = cache.storage
        self._claims_by_row = cache.claim_users_by_row

    def filter(self, pod: PodInfo) -> Rejections:
        """Reject the nodes where the pod's volumes would exceed a limit in the CSINode object."""
        return (
            FilterRejection("node(s) exceed max volume count", self._nodes_over_volume_limit(pod)),
        )

    def _nodes_over_volume_limit(self, pod: PodInfo) -> NodeMask:
        rejected = self._nodes.new_node_mask(value=False)
        needed: defaultdict[str, set[str]] = defaultdict(set)
        for name in pod.claims:
            driver, handle = self._csi_driver_and_handle_of_claim(pod.namespace, name)
            needed[driver].add(handle)
        for (driver, row), limit in self._csi_volume_limits(needed.keys()).items():
            claims = self._claims_by_row[row]
            if len(claims) + len(needed[driver]) > limit:  # Most nodes are far from their limit.
                volumes = (self._csi_driver_and_handle_of_claim(*key) for key in claims)
                attached = {handle for name, handle in volumes if name == driver}
                new = needed[driver] - attached
                rejected[row] |= bool(new) and len(new) + len(attached) > limit
        return rejected

    def _csi_volume_limits(self, drivers: Container[str]) -> dict[tuple[str, int], int]:
        """Return the maximum number of volumes for each of the given CSI drivers on each node."""
        return {
            (driver.name, self._nodes.rows[node]): driver.allocatable.count
            for node, csi_node in self._storage.csi_nodes.items()
            for driver in csi_node.spec.drivers or ()
            if driver.name in drivers
            and driver.allocatable.count is not None
            and node in self._nodes.rows
        }

    def _csi_driver_and_handle_of_claim(self, namespace: str, name: str) -> tuple[str, str]:
        """Return the CSI driver and volume handle of a PVC, both "" if it has no CSI volume.

        For an unbound PVC, returns its StorageClass's provisioner and its own `namespace/name`.
        """
        claim = self._storage.claims.get((namespace, name))
        if claim is None:
            return "", ""
        if not claim.spec.volume_name:
            storage_class = self._storage.classes.get(storage_class_of(claim))
            return (storage_class.provisioner if storage_class else ""), f"{namespace}/{name}"
        volume = self._storage.volumes.get(claim.spec.volume_name)
        source = None if volume is None else volume.spec.csi
        return ("", "") if source is None else (source.driver, source.volume_handle)
