"""Finds the local volume of which a snapshot or a clone is to be made. Pure."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.kit.errors import Conflict
from decube.kube.kinds import PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES
from decube.kube.local_volumes import (
    MOVING,
    is_local_path_volume,
    node_name_of_local_volume,
)
from decube.kube.metadata import annotations_of, name_of, namespace_of
from decube.kube.quantities import Quantity, parse_quantity
from decube.kube.volume_kinds import is_disk_image
from decube.kube.volume_snapshots.objects import Handle
from decube.kube.volumes import is_volume_bound_to_claim

if TYPE_CHECKING:
    from decube.controllers.runtime.snapshot import CacheSnapshot
    from decube.kube.api import PersistentVolume, PersistentVolumeClaim


def find_bound_volume(
    namespace: str, name: str, caches: CacheSnapshot
) -> tuple[PersistentVolumeClaim, PersistentVolume]:
    """Return a claim and its volume. Raises `Conflict`."""
    claim = caches.get(PERSISTENT_VOLUME_CLAIMS, namespace, name)
    if claim is None:
        raise Conflict(f"the claim {name} does not exist")
    volume = caches.get(PERSISTENT_VOLUMES, "", claim["spec"].get("volumeName") or "-")
    # Anybody can name any volume in a claim. Only the volume's reference proves that it is bound.
    if volume is None or not is_volume_bound_to_claim(volume, claim):
        raise Conflict(f"the claim {name} has no volume yet")
    return claim, volume


def require_snapshot_source(claim: PersistentVolumeClaim, volume: PersistentVolume) -> None:
    """Raise `Conflict` unless the node of a claim's volume can take a snapshot of it now."""
    name = name_of(claim)
    if not is_local_path_volume(volume):
        raise Conflict(f"the claim {name} has no built-in local volume")
    if not is_disk_image(volume):
        raise Conflict(
            f"the claim {name} is a plain directory, which has no snapshots: convert it with "
            f"`decube volumes convert {name} -n {namespace_of(claim)}`"
        )
    if MOVING in annotations_of(claim):
        raise Conflict(f"the claim {name} is being moved")


def handle_of_volume(volume: PersistentVolume) -> Handle:
    """Return the node and the name of a local volume."""
    return Handle(node_name_of_local_volume(volume), name_of(volume))


def capacity_bytes(volume: PersistentVolume) -> int:
    """Return the size that a claim needs for a copy of a volume."""
    return parse_quantity(str(volume["spec"]["capacity"]["storage"])).value


def size_quantity(size_bytes: int) -> str:
    """Return a size as upstream writes `restoreSize`, such as `2Gi`."""
    return str(Quantity(size_bytes * 10**9, "binary"))
