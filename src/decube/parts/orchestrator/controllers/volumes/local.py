"""Makes persistent volumes on the disks of nodes that run containers.

The StorageClass `local` waits until a pod has a node. Its volume then belongs to this node, whose
agent creates the directory with the first pod, and deletes it only on request: see
`resources/local_volumes.py`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.controllers.runtime.controller import OwnChanges
from decube.parts.orchestrator.controllers.runtime.plan import (
    Create,
    Plan,
    PlanNote,
    Remove,
    change_of,
)
from decube.parts.orchestrator.model.kinds import (
    NODES,
    PERSISTENT_VOLUME_CLAIMS,
    PERSISTENT_VOLUMES,
    STORAGE_CLASSES,
)
from decube.parts.orchestrator.model.local_volumes import (
    FINALIZER,
    NODE_LABEL,
    DirectoryState,
    is_deletion_requested,
    is_local,
    local_volume_metadata,
    local_volume_source,
    node_of_volume,
    state_of,
)
from decube.parts.orchestrator.model.metadata import name_of, uid_of
from decube.parts.orchestrator.model.volumes import (
    LOCAL_PROVISIONER,
    SELECTED_NODE,
    SUPPORTS_LOCAL_VOLUMES,
    awaits_provisioner,
    provisioned_volume,
    provisioned_volume_name,
    should_delete_volume,
)

if TYPE_CHECKING:
    from decube.parts.orchestrator.controllers.runtime.plan import Step
    from decube.parts.orchestrator.controllers.runtime.snapshot import Snapshot
    from decube.parts.orchestrator.model.metadata import Object

_NODE_CHECK_S: Final = 30.0
_NOT_REQUESTED: Final = PlanNote(
    "VolumeKept",
    "The claim is gone, but no request to delete it was recorded, so the files stay. "
    "Use `decube volumes adopt` or `decube volumes remove`.",
    is_warning=True,
)
_CLASS: Final = {
    "metadata": {
        "name": "local",
        "annotations": {"storageclass.kubernetes.io/is-default-class": "true"},
    },
    "provisioner": LOCAL_PROVISIONER,
    "volumeBindingMode": "WaitForFirstConsumer",
}


class LocalStorageClass(OwnChanges):
    """Creates the class with the first node that offers volumes, if there is no other class."""

    kind = NODES
    uses = (STORAGE_CLASSES,)
    specs_only = (NODES,)

    def plan(self, item: Object, world: Snapshot) -> Plan:
        """Return the creation of the class."""
        offers = SUPPORTS_LOCAL_VOLUMES in item["metadata"].get("annotations", {})
        if not offers or any(True for _ in world.entries(STORAGE_CLASSES)):
            return Plan()
        return Plan([Create(STORAGE_CLASSES, _CLASS)])


class LocalVolumes(OwnChanges):
    """Creates the volumes of claims."""

    kind = PERSISTENT_VOLUME_CLAIMS

    def plan(self, item: Object, world: Snapshot) -> Plan:  # noqa: ARG002 - the same for all
        """Return the creation of a volume, once a node was chosen."""
        node = item["metadata"].get("annotations", {}).get(SELECTED_NODE)
        if not node or not awaits_provisioner(item, LOCAL_PROVISIONER):
            return Plan()
        name = provisioned_volume_name(item)
        volume = provisioned_volume(item, LOCAL_PROVISIONER, local_volume_source(node, name))
        metadata = local_volume_metadata(node, name, DirectoryState.PENDING)
        return Plan([Create(PERSISTENT_VOLUMES, {**volume, "metadata": metadata})])


class ReleasedLocalVolumes(OwnChanges):
    """Removes the objects of volumes after their agents have dealt with the files."""

    kind = PERSISTENT_VOLUMES
    uses = (NODES,)
    specs_only = (NODES,)

    def plan(self, item: Object, world: Snapshot) -> Plan:
        """Return the removal of a volume, or what a volume of an earlier release lacks."""
        if not is_local(item):
            return Plan()
        if _is_finished(item, world):
            return Plan(
                [Remove(PERSISTENT_VOLUMES, "", name_of(item), uid_of(item), finalizer=FINALIZER)]
            )
        steps: list[Step] = [] if _managed(item) == item else [change_of(item, _managed)]
        if is_deletion_requested(item):
            return Plan(steps, _NODE_CHECK_S)
        return Plan(
            steps, notes=[_NOT_REQUESTED] if should_delete_volume(item, LOCAL_PROVISIONER) else []
        )


def _is_finished(volume: Object, world: Snapshot) -> bool:
    """Return whether the object of a volume can go. That never deletes files."""
    metadata, state = volume["metadata"], state_of(volume)
    if "deletionTimestamp" in metadata and FINALIZER not in metadata.get("finalizers", ()):
        return False  # It is going already.
    if is_deletion_requested(volume):
        has_node = world.get(NODES, "", node_of_volume(volume)) is not None
        return not has_node or state in (
            DirectoryState.PENDING,
            DirectoryState.DELETED,
            DirectoryState.KEPT,
        )
    if "deletionTimestamp" in metadata:
        is_retained = volume["spec"]["persistentVolumeReclaimPolicy"] != "Delete"
        return bool(is_retained and volume["status"].get("phase") != "Bound")
    return should_delete_volume(volume, LOCAL_PROVISIONER) and state == DirectoryState.PENDING


def _managed(volume: Object) -> Object:
    """Return a volume with the label for its agent, and the finalizer that waits for that."""
    metadata = {**volume["metadata"]}
    metadata["labels"] = {**metadata.get("labels", {}), NODE_LABEL: node_of_volume(volume)}
    finalizers = metadata.get("finalizers", [])
    if FINALIZER not in finalizers and "deletionTimestamp" not in metadata:
        metadata["finalizers"] = [*finalizers, FINALIZER]
    return {**volume, "metadata": metadata}
