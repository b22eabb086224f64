"""Only a current, recorded request deletes the directory of a volume."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

import pytest

from decube.agent.volumes.directories import LocalVolumeDirectoryStore
from decube.agent.volumes.local import compute_desired_directory_state
from decube.kube.local_volumes import (
    DELETED_CLAIM,
    OnDiskVolumeRecord,
    VolumeDirectoryState,
    new_local_volume_metadata,
)

if TYPE_CHECKING:
    from pathlib import Path

    from decube.kube.api import PersistentVolume, PersistentVolumeSpec

RECORD = OnDiskVolumeRecord(generation=3, claim_uid="claim", pod_uid="pod")


def volume(
    phase: str,
    *,
    policy: str = "Delete",
    deleted: str = "",
    generation: int = 3,
    state: VolumeDirectoryState = VolumeDirectoryState.PRESENT,
) -> PersistentVolume:
    """Return a volume. `deleted` is "volume", or the uid of a claim."""
    metadata = new_local_volume_metadata("one", "data", state, generation)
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
        (volume("Released", deleted="claim"), VolumeDirectoryState.DELETED),
        (volume("Released", deleted="volume"), VolumeDirectoryState.DELETED),
        (volume("Released"), VolumeDirectoryState.PRESENT),  # The store only lacks the claim.
        (volume("Released", deleted="a former claim"), VolumeDirectoryState.PRESENT),
        (volume("Released", deleted="claim", policy="Retain"), VolumeDirectoryState.PRESENT),
        (volume("Released", deleted="volume", policy="Retain"), VolumeDirectoryState.PRESENT),
        (volume("Bound", deleted="claim"), VolumeDirectoryState.PRESENT),
        (volume("Bound", deleted="volume"), VolumeDirectoryState.PRESENT),
        (volume("Pending", deleted="volume"), VolumeDirectoryState.PRESENT),
        (volume("Released", deleted="claim", generation=2), VolumeDirectoryState.KEPT),
    ],
)
def test_what_deletes_a_directory(item: PersistentVolume, expected: VolumeDirectoryState) -> None:
    assert compute_desired_directory_state(item, RECORD, exists=True).state == expected


def test_only_a_pending_volume_gets_an_empty_directory() -> None:
    pending = volume("Bound", state=VolumeDirectoryState.PENDING)
    assert (
        compute_desired_directory_state(pending, None, exists=False).state
        == VolumeDirectoryState.PENDING
    )
    assert (
        compute_desired_directory_state(pending, None, exists=False, pod_uid="pod").state
        == VolumeDirectoryState.PRESENT
    )
    assert (
        compute_desired_directory_state(volume("Bound"), None, exists=False, pod_uid="pod").state
        == VolumeDirectoryState.MISSING
    )


@pytest.mark.parametrize(("policy", "generation"), [("Delete", 3), ("Retain", 2)])
def test_a_restored_pending_volume_whose_files_are_lost_waits_for_a_request(
    policy: str, generation: int
) -> None:
    """Its pod silently got an empty directory. An undone `Retain` must still protect the files."""
    record = OnDiskVolumeRecord(generation=3, claim_uid="claim", policy=policy)
    restored = volume("Bound", generation=0, state=VolumeDirectoryState.PENDING)
    plan = compute_desired_directory_state(restored, record, exists=False, pod_uid="pod")
    assert plan == (VolumeDirectoryState.MISSING, None, generation)
    recreated = volume("Bound", generation=generation, state=VolumeDirectoryState.PENDING)
    plan = compute_desired_directory_state(recreated, record, exists=False, pod_uid="pod")
    assert plan.state == VolumeDirectoryState.PRESENT


def test_lost_files_are_reported_if_the_volume_was_retained_before_its_first_use() -> None:
    """The restored volume looked like one that was recreated, and got an empty directory."""
    retained = volume("Bound", policy="Retain", generation=0, state=VolumeDirectoryState.PENDING)
    record = compute_desired_directory_state(retained, None, exists=False, pod_uid="pod").record
    restored = volume("Bound", generation=0, state=VolumeDirectoryState.PENDING)
    plan = compute_desired_directory_state(restored, record, exists=False, pod_uid="next")
    assert plan.state == VolumeDirectoryState.MISSING
    recreated = volume("Bound", generation=plan.generation, state=VolumeDirectoryState.PENDING)
    plan = compute_desired_directory_state(recreated, record, exists=False, pod_uid="next")
    assert plan.state == VolumeDirectoryState.PRESENT


def test_a_restored_volume_catches_up_unless_it_was_retained_since() -> None:
    restored = volume("Bound", generation=1)
    record = compute_desired_directory_state(restored, RECORD, exists=True).record
    assert record is not None
    assert record.generation == 3
    retained = OnDiskVolumeRecord(generation=3, claim_uid="claim", policy="Retain")
    assert (
        compute_desired_directory_state(restored, retained, exists=True, pod_uid="next").record
        is None
    )


@pytest.mark.parametrize(
    ("directories", "changed_s"),
    [
        ({"storage/other": 50, "storage": 100, "pods": 200}, 100),
        ({"storage": 100, "pods": 200}, 200),  # The disk of `storage` may not be mounted.
    ],
)
def test_the_last_change_of_the_storage_is_known(
    tmp_path: Path, directories: dict[str, int], changed_s: int
) -> None:
    for name, modified_s in directories.items():
        (tmp_path / name).mkdir(parents=True, exist_ok=True)
        os.utime(tmp_path / name, (modified_s, modified_s))
    assert LocalVolumeDirectoryStore(tmp_path).changed_before_start_s == changed_s


def test_a_new_disk_proves_nothing_about_existing_volumes(tmp_path: Path) -> None:
    replaced_s = tmp_path.stat().st_mtime
    assert LocalVolumeDirectoryStore(tmp_path).changed_before_start_s >= replaced_s
