"""What to do with the directory of a local volume, as a function of its object and its record."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from decube.parts.orchestrator.model.local_volumes import (
    DirectoryState,
    VolumeRecord,
    generation_of,
    is_deletion_requested,
    record_of,
    state_of,
)

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.metadata import Object


class VolumePlan(NamedTuple):
    """The state that the directory must have, and its new record if it gets one."""

    state: DirectoryState
    record: VolumeRecord | None = None


def plan_volume(
    volume: Object, record: VolumeRecord | None, *, exists: bool, pod_uid: str = ""
) -> VolumePlan:
    """Return the plan for a directory. `pod_uid` is that of a pod that is about to use it."""
    generation = generation_of(volume)
    current = record_of(volume)
    last = record or replace(current, policy="Delete")
    is_restored = generation < last.generation
    if is_deletion_requested(volume):
        return VolumePlan(DirectoryState.KEPT if exists and is_restored else DirectoryState.DELETED)
    if not exists and state_of(volume) != DirectoryState.PENDING:
        return VolumePlan(DirectoryState.MISSING)
    if not exists and not pod_uid:
        return VolumePlan(DirectoryState.PENDING)
    is_same = (current.claim_uid, current.policy) == (last.claim_uid, last.policy)
    if is_restored and not is_same and current.policy == "Delete":
        # A restore has undone a Retain or an adoption. The old generation keeps the files safe.
        return VolumePlan(DirectoryState.PRESENT)
    pod_uid = pod_uid or last.pod_uid
    is_changed = not is_same or pod_uid != last.pod_uid
    generation = max(generation, last.generation) + is_changed
    return VolumePlan(
        DirectoryState.PRESENT, replace(current, generation=generation, pod_uid=pod_uid)
    )
