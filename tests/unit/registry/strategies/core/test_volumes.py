"""DeCube's own rule for PersistentVolumes."""

from __future__ import annotations

import pytest

from decube.kube.field_errors import FieldErrorList
from decube.kube.local_volumes import OnDiskVolumeRecord, VolumeDirectoryState, to_persistent_volume
from decube.kube.metadata import with_annotations
from decube.kube.replicated_volumes import COPY_NODE
from decube.registry.strategies.core.volumes import PersistentVolumeStrategy

State = VolumeDirectoryState


@pytest.mark.parametrize(
    ("state", "marks", "is_rejected"),
    [
        (State.PENDING, {COPY_NODE: "b"}, True),
        (State.PRESENT, {COPY_NODE: "b"}, False),
        (State.PENDING, {}, False),
    ],
)
def test_a_missing_volume_with_a_copy_cannot_start_empty(
    state: State, marks: dict[str, str], *, is_rejected: bool
) -> None:
    """Only the command checked it, so an older client or kubectl erased the last copy."""
    old, new = (
        with_annotations(to_persistent_volume("v", "a", OnDiskVolumeRecord(), "Delete", s), marks)
        for s in (State.MISSING, state)
    )
    old["spec"]["volumeMode"] = new["spec"]["volumeMode"] = "Filesystem"
    errors = FieldErrorList()
    PersistentVolumeStrategy().validate_against_old_object(new, old, errors)
    assert bool(errors) == is_rejected
