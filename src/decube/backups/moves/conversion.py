"""Plans the conversion of a volume to another kind: a move that stays on its node. Pure."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.backups.moves.plan import MovePlan, pods_using, require_local_volume, require_movable
from decube.kit.errors import Conflict
from decube.kube.local_volumes import (
    VolumeDirectoryState,
    node_name_of_local_volume,
    volume_directory_state,
)
from decube.kube.metadata import annotations_of, name_of
from decube.kube.pods import is_active
from decube.kube.volume_kinds import (
    KIND_PARAMETER,
    KNOWS_DISK_IMAGES,
    VolumeKind,
    kind_of,
    kind_on_node,
)
from decube.kube.volumes import storage_class_of

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.backups.moves.plan import ClusterState
    from decube.kube.api import StorageClass


def plan_conversion(
    state: ClusterState, classes: Sequence[StorageClass], claim: str, requested: str
) -> tuple[MovePlan, VolumeKind]:
    """Return the plan, and the kind that `requested` means. Raises `DecubeError`."""
    volume = require_local_volume(state, claim)
    class_name, node = storage_class_of(volume), node_name_of_local_volume(volume)
    parameters = next((c.get("parameters") for c in classes if name_of(c) == class_name), None)
    prescribed = (parameters or {}).get(KIND_PARAMETER, "")
    if requested in VolumeKind:
        kind = VolumeKind(requested)
    elif prescribed in VolumeKind:
        kind = VolumeKind(prescribed)
    else:
        wants_limit = VolumeKind.SIZED in (kind_of(state.claims[claim]), kind_of(volume))
        kind = VolumeKind.SIZED if wants_limit else VolumeKind.GROWING
    if prescribed and kind != prescribed:  # A team must not shed the limit that it was given.
        raise Conflict(f"the StorageClass {class_name} allows only the kind {prescribed}")
    if volume_directory_state(volume) == VolumeDirectoryState.PENDING:
        raise Conflict(f"the volume {claim} has no files yet: start its pod first")
    pods = list(filter(is_active, pods_using(state.pods, state.namespace, [claim])))
    require_movable(state, node, {claim: volume}, pods)
    if kind == kind_on_node(volume) == kind_of(volume):
        raise Conflict(f"the volume {claim} is of the kind {kind} already")
    if KNOWS_DISK_IMAGES not in annotations_of(state.nodes[node]):
        raise Conflict(f"the agent of node {node} cannot convert volumes: upgrade it first")
    return MovePlan({claim: volume}, node, node, pods), kind
