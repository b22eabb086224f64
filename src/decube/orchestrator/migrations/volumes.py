"""Gives local volumes the reclaim policy of their class. Release a9347073 always gave `Delete`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from decube.kube.kinds import STORAGE_CLASSES
from decube.kube.local_volumes import is_local_path_volume
from decube.kube.volumes import storage_class_of
from decube.orchestrator.migrations.origin import user_writes
from decube.orchestrator.migrations.planning import Change

if TYPE_CHECKING:
    from decube.kube.api import PersistentVolume
    from decube.kube.kinds import ResourceKind
    from decube.orchestrator.migrations.planning import MigrationContext


def plan_reclaim_policy(
    _: ResourceKind, volume: PersistentVolume, context: MigrationContext
) -> Change | None:
    """Retain a local volume whose class says so, unless a user has chosen its policy."""
    class_name, spec = storage_class_of(volume), volume["spec"]
    storage_class = context.related.get((STORAGE_CLASSES, ("", class_name)), {})
    if (
        not is_local_path_volume(volume)
        or storage_class.get("reclaimPolicy") != "Retain"
        or spec.get("persistentVolumeReclaimPolicy") != "Delete"
        or _has_user_set_policy(volume)
    ):
        return None
    migrated: PersistentVolume = {
        **volume,
        "spec": {**spec, "persistentVolumeReclaimPolicy": "Retain"},
    }
    return Change(migrated, f"gets the reclaim policy Retain of its class {class_name}")


def _has_user_set_policy(volume: PersistentVolume) -> bool:
    field_sets: list[Any] = [entry.get("fieldsV1", {}) for entry in user_writes(volume)]
    owned = (fields.get("f:spec", {}) for fields in field_sets)
    # Whoever also owns the capacity has only created the volume again, as from a backup.
    return any(
        "f:persistentVolumeReclaimPolicy" in fields and "f:capacity" not in fields
        for fields in owned
    )
