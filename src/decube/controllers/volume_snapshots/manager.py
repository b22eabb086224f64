"""The list of the controllers of snapshots."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.controllers.volume_snapshots.clones import CloneProvisionerController
from decube.controllers.volume_snapshots.contents import (
    NodeSnapshotInventoryController,
    SnapshotContentController,
)
from decube.controllers.volume_snapshots.snapshots import (
    SnapshotSourceProtectionController,
    VolumeSnapshotController,
)

if TYPE_CHECKING:
    from decube.controllers.runtime.controller import AnyController
    from decube.controllers.volume_snapshots.kinds import SnapshotKinds
    from decube.kube.volume_snapshots.messages import AskNode


def new_snapshot_controllers(kinds: SnapshotKinds, ask_node: AskNode) -> list[AnyController]:
    """Return a new instance of each."""
    return [
        CloneProvisionerController(kinds, ask_node),
        NodeSnapshotInventoryController(kinds, ask_node),
        SnapshotContentController(kinds, ask_node),
        SnapshotSourceProtectionController(kinds),
        VolumeSnapshotController(kinds),
    ]
