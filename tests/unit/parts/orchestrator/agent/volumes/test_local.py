"""Only a current, recorded request deletes the directory of a volume."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from decube.parts.orchestrator.agent.volumes.local import plan_volume
from decube.parts.orchestrator.model.local_volumes import (
    DELETED_CLAIM,
    DirectoryState,
    VolumeRecord,
    local_volume_metadata,
)

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.api import PersistentVolume, PersistentVolumeSpec

RECORD = VolumeRecord(generation=3, claim_uid="claim", pod_uid="pod")


def volume(
    phase: str,
    *,
    policy: str = "Delete",
    deleted: str = "",
    generation: int = 3,
    state: DirectoryState = DirectoryState.PRESENT,
) -> PersistentVolume:
    """Return a volume. `deleted` is "volume", or the uid of a claim."""
    metadata = local_volume_metadata("one", "data", state, generation)
    if deleted == "volume":
        metadata["deletionTimestamp"] = "2026-01-01T00:00:00Z"
    elif deleted:
        metadata["annotations"][DELETED_CLAIM] = deleted
    spec: PersistentVolumeSpec = {
        "persistentVolumeReclaimPolicy": policy,
        "claimRef": {"namespace": "default", "name": "data", "uid": "claim"},
        "capacity": {"storage": "1Mi"},
        "accessModes": ["ReadWriteOnce"],
    }
    return {"metadata": metadata, "spec": spec, "status": {"phase": phase}}


@pytest.mark.parametrize(
    ("item", "expected"),
    [
        (volume("Released", deleted="claim"), DirectoryState.DELETED),
        (volume("Released", deleted="volume"), DirectoryState.DELETED),
        (volume("Released"), DirectoryState.PRESENT),  # The store only lacks the claim.
        (volume("Released", deleted="a former claim"), DirectoryState.PRESENT),
        (volume("Released", deleted="claim", policy="Retain"), DirectoryState.PRESENT),
        (volume("Released", deleted="volume", policy="Retain"), DirectoryState.PRESENT),
        (volume("Bound", deleted="claim"), DirectoryState.PRESENT),
        (volume("Bound", deleted="volume"), DirectoryState.PRESENT),
        (volume("Pending", deleted="volume"), DirectoryState.PRESENT),
        (volume("Released", deleted="claim", generation=2), DirectoryState.KEPT),
    ],
)
def test_what_deletes_a_directory(item: PersistentVolume, expected: DirectoryState) -> None:
    assert plan_volume(item, RECORD, exists=True).state == expected


def test_only_a_pending_volume_gets_an_empty_directory() -> None:
    pending = volume("Bound", state=DirectoryState.PENDING)
    assert plan_volume(pending, None, exists=False).state == DirectoryState.PENDING
    assert plan_volume(pending, None, exists=False, pod_uid="pod").state == DirectoryState.PRESENT
    assert (
        plan_volume(volume("Bound"), None, exists=False, pod_uid="pod").state
        == DirectoryState.MISSING
    )


def test_a_restored_volume_catches_up_unless_it_was_retained_since() -> None:
    restored = volume("Bound", generation=1)
    record = plan_volume(restored, RECORD, exists=True).record
    assert record is not None
    assert record.generation == 3
    retained = VolumeRecord(generation=3, claim_uid="claim", policy="Retain")
    assert plan_volume(restored, retained, exists=True, pod_uid="next").record is None
