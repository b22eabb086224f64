"""Only a current, recorded request deletes the directory of a volume."""

from __future__ import annotations

from typing import Any

import pytest

from decube.parts.orchestrator.agent.volumes.local_plan import plan_volume
from decube.parts.orchestrator.model.local_volumes import (
    DELETED_CLAIM,
    State,
    VolumeRecord,
    metadata_on,
)

RECORD = VolumeRecord(generation=3, claim_uid="claim", pod_uid="pod")


def volume(
    phase: str,
    *,
    policy: str = "Delete",
    deleted: str = "",
    generation: int = 3,
    state: State = State.PRESENT,
) -> dict[str, Any]:
    """Return a volume. `deleted` is "volume", or the uid of a claim."""
    metadata = metadata_on("one", "data", state, generation)
    if deleted == "volume":
        metadata["deletionTimestamp"] = "2026-01-01T00:00:00Z"
    elif deleted:
        metadata["annotations"][DELETED_CLAIM] = deleted
    spec = {
        "persistentVolumeReclaimPolicy": policy,
        "claimRef": {"namespace": "default", "name": "data", "uid": "claim"},
        "capacity": {"storage": "1Mi"},
        "accessModes": ["ReadWriteOnce"],
    }
    return {"metadata": metadata, "spec": spec, "status": {"phase": phase}}


@pytest.mark.parametrize(
    ("item", "expected"),
    [
        (volume("Released", deleted="claim"), State.DELETED),
        (volume("Released", deleted="volume"), State.DELETED),
        (volume("Released"), State.PRESENT),  # The store only lacks the claim.
        (volume("Released", deleted="a former claim"), State.PRESENT),
        (volume("Released", deleted="claim", policy="Retain"), State.PRESENT),
        (volume("Released", deleted="volume", policy="Retain"), State.PRESENT),
        (volume("Bound", deleted="claim"), State.PRESENT),
        (volume("Bound", deleted="volume"), State.PRESENT),
        (volume("Pending", deleted="volume"), State.PRESENT),
        (volume("Released", deleted="claim", generation=2), State.KEPT),
    ],
)
def test_what_deletes_a_directory(item: dict[str, Any], expected: State) -> None:
    assert plan_volume(item, RECORD, exists=True).state == expected


def test_only_a_pending_volume_gets_an_empty_directory() -> None:
    pending = volume("Bound", state=State.PENDING)
    assert plan_volume(pending, None, exists=False).state == State.PENDING
    assert plan_volume(pending, None, exists=False, pod_uid="pod").state == State.PRESENT
    assert plan_volume(volume("Bound"), None, exists=False, pod_uid="pod").state == State.MISSING


def test_a_restored_volume_catches_up_unless_it_was_retained_since() -> None:
    restored = volume("Bound", generation=1)
    record = plan_volume(restored, RECORD, exists=True).record
    assert record is not None
    assert record.generation == 3
    retained = VolumeRecord(generation=3, claim_uid="claim", policy="Retain")
    assert plan_volume(restored, retained, exists=True, pod_uid="next").record is None
